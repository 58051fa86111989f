import { ChevronRight, File, Folder } from "lucide-react";
import { Fragment } from "react";

import { onDemand, useGet, useStatus } from "../api/client";
import type { QueryResult } from "../api/types";
import { IndexState } from "../components/IndexState";
import { Meter } from "../components/Indicators";
import { Card, PageHeader } from "../components/Layout";
import { Name } from "../components/Name";
import { RefreshButton } from "../components/RefreshButton";
import { Empty, Loaded } from "../components/States";
import { numberColumn, Table, type Column } from "../components/Table";
import { Treemap } from "../components/Treemap";
import { bytes, count, plural } from "../lib/format";
import { href, useRoute } from "../lib/route";
import { seriesColor } from "../lib/theme";
import { SpaceAccount } from "./SpaceAccount";

/** A row of the children report or the top-users report. */
interface Usage {
  name: string;
  /** Set for a directory. */
  href?: string;
  isRest: boolean;
  files: number;
  size: number;
  allocated: number;
}

const maxRows = 100;
const pageSize = 10;
const accountRefreshMS = 10_000;

/** Returns a report's rows, largest first, except that the sum of the rest is last. */
function usageOf({ columns, rows }: QueryResult): Usage[] {
  const usage = rows.map((row) => {
    const value = (name: string) => row[columns.findIndex((c) => c.name === name)];
    const text = (name: string) => {
      const v = value(name);
      return typeof v === "string" && v !== "" ? v : undefined;
    };
    const [type, path] = [text("type"), text("path")];
    const isRest = type === "other";
    return {
      name: isRest ? "all others" : (text("name") ?? text("user") ?? `uid ${Number(value("uid"))}`),
      href: type === "dir" && path ? href("capacity", { path }) : undefined,
      isRest,
      files: Number(value("files")),
      size: Number(value("size")),
      allocated: Number(value("allocated")),
    };
  });
  return usage.sort((a, b) => Number(a.isRest) - Number(b.isRest) || b.allocated - a.allocated);
}

export function CapacityPage() {
  const path = useRoute().params.get("path") ?? "/";
  // A report can scan the whole index, which is too costly to repeat unasked.
  const children = useGet("report", { name: "children", path, limit: maxRows }, onDemand);
  const users = useGet("report", { name: "top-users", path, limit: maxRows }, onDemand);
  const account = useGet("space", undefined, { refreshInterval: accountRefreshMS });
  return (
    <>
      <PageHeader title="Capacity">
        <FreeSpace />
        <IndexState />
        <RefreshButton resources={[children, users, account]} />
      </PageHeader>
      <Card
        title={<Breadcrumbs path={path} />}
        aside={children.data && <Total usage={usageOf(children.data)} />}
      >
        <Loaded resource={children}>{(data) => <DirectoryMap usage={usageOf(data)} />}</Loaded>
      </Card>
      {children.data && (
        <div className="split" key={path}>
          <Card title="By directory">
            <UsageTable label="By directory" usage={usageOf(children.data)} first={entryColumn} />
          </Card>
          <Card title="By user">
            <Loaded resource={users}>
              {(data) => <UsageTable label="By user" usage={usageOf(data)} first={userColumn} />}
            </Loaded>
          </Card>
        </div>
      )}
      {path === "/" && <SpaceAccount account={account} />}
    </>
  );
}

function FreeSpace() {
  const { data, error } = useStatus();
  if (!data || error || data.unknown.metadata) return null;
  return (
    <strong>
      {bytes(data.space.free_bytes)} free of {bytes(data.space.total_bytes)}
    </strong>
  );
}

function Breadcrumbs({ path }: { path: string }) {
  const names = path.split("/").filter(Boolean);
  return (
    <span className="breadcrumbs">
      {["All files", ...names].map((name, depth) => (
        <Fragment key={depth}>
          {depth > 0 && <ChevronRight />}
          <a
            href={href("capacity", { path: `/${names.slice(0, depth).join("/")}` })}
            aria-current={depth === names.length ? "location" : undefined}
          >
            <Name>{name}</Name>
          </a>
        </Fragment>
      ))}
    </span>
  );
}

function sum(usage: Usage[], key: "files" | "allocated"): number {
  return usage.reduce((total, row) => total + row[key], 0);
}

function Total({ usage }: { usage: Usage[] }) {
  return (
    <span className="muted">
      {bytes(sum(usage, "allocated"))} in {plural(sum(usage, "files"), "file")}
    </span>
  );
}

function DirectoryMap({ usage }: { usage: Usage[] }) {
  if (sum(usage, "allocated") === 0) {
    return (
      <Empty icon={Folder} title="Nothing here uses space">
        Only the files that your token can list are counted.
      </Empty>
    );
  }
  const tiles = usage.map(({ name, href, allocated }, i) => ({
    name,
    href,
    bytes: allocated,
    color: href ? seriesColor(i) : "var(--muted)",
  }));
  return (
    <div className="card-body">
      <Treemap label="Treemap of the directory" tiles={tiles} />
    </div>
  );
}

const entryColumn: Column<Usage> = {
  title: "Name",
  layout: "wrap",
  cell: ({ name, href, isRest }) =>
    isRest ? (
      <span className="muted">{name}</span>
    ) : (
      <div className="row">
        {href ? <Folder className="muted" /> : <File className="muted" />}
        {href ? (
          <a href={href}>
            <Name>{name}</Name>
          </a>
        ) : (
          <Name>{name}</Name>
        )}
      </div>
    ),
};

const userColumn: Column<Usage> = {
  title: "User",
  layout: "wrap",
  cell: ({ name }) => <Name>{name}</Name>,
};

function UsageTable({
  label,
  usage,
  first,
}: {
  label: string;
  usage: Usage[];
  first: Column<Usage>;
}) {
  const total = sum(usage, "allocated");
  return (
    <Table<Usage>
      label={label}
      rows={usage}
      pageSize={pageSize}
      empty={<Empty title="No files" />}
      columns={[
        first,
        numberColumn("Files", (row) => row.files, count),
        numberColumn("Size", (row) => row.size, bytes),
        numberColumn("Allocated", (row) => row.allocated, bytes),
        {
          title: "Share",
          value: (row) => row.allocated,
          width: "24%",
          cell: (row) => <Meter kind="share" label="Share" value={row.allocated} max={total} />,
        },
      ]}
    />
  );
}
