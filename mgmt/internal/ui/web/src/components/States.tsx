// The loading, empty and error states.

import {
  Hourglass,
  Inbox,
  LoaderCircle,
  Lock,
  PackageOpen,
  TriangleAlert,
  Unplug,
  type LucideIcon,
} from "lucide-react";
import type { ReactNode } from "react";

import { ApiError, type Resource } from "../api/client";
import { Notice, type Tone } from "./Indicators";
import { Name } from "./Name";

export function Loading({ text = "Loading…" }: { text?: string }) {
  return (
    <div className="placeholder" role="status" aria-busy>
      <LoaderCircle className="spin" />
      {text}
    </div>
  );
}

export function Empty(props: { icon?: LucideIcon; title: string; children?: ReactNode }) {
  const Icon = props.icon ?? Inbox;
  return (
    <div className="placeholder">
      <Icon />
      <strong>{props.title}</strong>
      {props.children && <p>{props.children}</p>}
    </div>
  );
}

interface Explanation {
  icon: LucideIcon;
  tone: Tone;
  title: string;
  advice?: string;
}

const explanations: Partial<Record<ApiError["code"], Explanation>> = {
  offline: {
    icon: Unplug,
    tone: "bad",
    title: "No connection to the management server",
    advice: "Check that it is running. The file system does not depend on it.",
  },
  cluster_unavailable: {
    icon: Unplug,
    tone: "bad",
    title: "The cluster is unavailable",
    advice: "Check that the servers are running.",
  },
  index_unavailable: { icon: Hourglass, tone: "info", title: "The index is not ready yet" },
  sql_unavailable: { icon: PackageOpen, tone: "warn", title: "Queries are not available" },
  forbidden: { icon: Lock, tone: "neutral", title: "This token does not have access" },
  not_found: { icon: Inbox, tone: "neutral", title: "Not found" },
};

function explain(error: Error): Explanation {
  const known = error instanceof ApiError ? explanations[error.code] : undefined;
  return known ?? { icon: TriangleAlert, tone: "bad", title: "The request failed" };
}

export function Failure({ error, retry }: { error: Error; retry?: () => void }) {
  const { icon: Icon, tone, title, advice } = explain(error);
  return (
    <div className={`placeholder ${tone}`} role="alert">
      <Icon />
      <strong>{title}</strong>
      <p>
        <Name>{error.message}</Name>
      </p>
      {advice && <p>{advice}</p>}
      {retry && <button onClick={retry}>Try again</button>}
    </div>
  );
}

/** Renders a resource's data once it has arrived, with a warning if the data is stale. */
export function Loaded<T>(props: { resource: Resource<T>; children: (data: T) => ReactNode }) {
  const { data, error, mutate } = props.resource;
  if (data === undefined) {
    return error ? <Failure error={error} retry={() => void mutate()} /> : <Loading />;
  }
  return (
    <>
      {error && (
        <Notice tone="warn">
          <strong>This data is out of date.</strong> <Name>{error.message}</Name>
        </Notice>
      )}
      {props.children(data)}
    </>
  );
}

export function asError(thrown: unknown): Error {
  return thrown instanceof Error ? thrown : new Error(String(thrown));
}

/** Replaces a page that only the leader can fill. */
export function NoLeader({ what }: { what: string }) {
  return (
    <Empty icon={Unplug} title={`${what} unknown`}>
      This page needs the leader, and the cluster has none.
    </Empty>
  );
}
