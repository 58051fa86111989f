// Requests to the admin API. Their types come from the OpenAPI file; see build.ts.

import useSWR, { type SWRConfiguration, type SWRResponse } from "swr";

import type { components, paths } from "./schema";

const base = "/api/v1";

type Operation<
  Route extends string,
  Method extends "get" | "post",
> = `${typeof base}/${Route}` extends infer Path extends keyof paths ? paths[Path][Method] : never;

type Routes<Method extends "get" | "post"> = {
  [Path in keyof paths]: paths[Path] extends Record<Method, object>
    ? Path extends `${typeof base}/${infer Route}`
      ? Route
      : never
    : never;
}[keyof paths];

interface Json<T> {
  content: { "application/json": T };
}
type Reply<Op> = Op extends { responses: { 200: Json<infer T> } } ? T : never;
type Query<Op> = Op extends { parameters: { query?: infer T } } ? T : never;
type Body<Op> = Op extends { requestBody?: Json<infer T> } ? T : never;

export type GetReply<R extends Routes<"get">> = Reply<Operation<R, "get">>;
export type PostReply<R extends Routes<"post">> = Reply<Operation<R, "post">>;

type Failure = components["schemas"]["Error"];

export class ApiError extends Error {
  /** "offline" means that the request did not reach the API. */
  readonly code: Failure["code"] | "offline";

  constructor(code: ApiError["code"], message: string) {
    super(message);
    this.code = code;
  }
}

/** Dispatches "unauthenticated" when the server rejects the session's cookie. */
export const sessionEvents = new EventTarget();

async function request<T>(route: string, init: RequestInit = {}): Promise<T> {
  const response = await fetch(`${base}/${route}`, init).catch((error: unknown) => {
    throw init.signal?.aborted ? error : new ApiError("offline", "cfs mgmt does not respond");
  });
  if (response.ok) return (await response.json()) as T;
  // A proxy may respond in place of the API, and not in JSON.
  const failure = (await response.json().catch(() => ({}))) as Partial<Failure>;
  if (failure.code === "unauthenticated") sessionEvents.dispatchEvent(new Event(failure.code));
  throw new ApiError(failure.code ?? "offline", failure.message ?? `HTTP ${response.status}`);
}

function withQuery(route: string, query: unknown): string {
  const entries = Object.entries(query ?? {}).filter(([, value]) => value !== "");
  const text = new URLSearchParams(entries.map(([key, value]) => [key, String(value)])).toString();
  return text ? `${route}?${text}` : route;
}

export function get<R extends Routes<"get">>(route: R): Promise<GetReply<R>> {
  return request(route);
}

export function post<R extends Routes<"post">>(
  route: R,
  body: Body<Operation<R, "post">>,
  signal?: AbortSignal,
): Promise<PostReply<R>> {
  const headers = { "Content-Type": "application/json" };
  return request(route, { method: "POST", headers, body: JSON.stringify(body), signal });
}

/** A document that is being fetched. It keeps its last data if a refresh fails. */
export type Resource<T> = SWRResponse<T, Error>;

/** Fetches a document, and by default refreshes it every two seconds while the page is visible. */
export function useGet<R extends Routes<"get">>(
  route: R,
  query?: Query<Operation<R, "get">>,
  options?: Pick<SWRConfiguration, "refreshInterval" | "revalidateOnFocus">,
): Resource<GetReply<R>> {
  return useSWR(withQuery(route, query), (url: string) => request<GetReply<R>>(url), options);
}

/** Fetches the cluster's status without the placement groups, which no page shows. */
export function useStatus(): Resource<GetReply<"status">> {
  return useGet("status", { omit_groups: true });
}

const refreshMS = 2000;

/** Returns the settings of one session's cache. */
export function cacheConfig(): SWRConfiguration {
  return {
    provider: () => new Map(),
    refreshInterval: refreshMS,
    dedupingInterval: refreshMS / 4,
    // A cluster on a closed network is reachable even if the browser considers itself offline.
    isOnline: () => true,
    // Retry without backoff, so that a page recovers as soon as the cluster does.
    onErrorRetry(error, _key, config, revalidate, options) {
      const outages = ["offline", "cluster_unavailable", "index_unavailable"];
      const isOutage = error instanceof ApiError && outages.includes(error.code);
      if (config.refreshInterval === 0 && !isOutage) return;
      setTimeout(() => void revalidate(options), refreshMS);
    },
  };
}

/** The options of useGet for a document that is refreshed only at the user's request. */
export const onDemand = { refreshInterval: 0, revalidateOnFocus: false };
