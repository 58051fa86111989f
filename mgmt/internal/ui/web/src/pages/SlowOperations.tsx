import { Timer } from "lucide-react";
import { useState } from "react";

import { onDemand, useGet, type GetReply } from "../api/client";
import type { Trace } from "../api/types";
import { formValues, Select } from "../components/Fields";
import { Badge, Notice } from "../components/Indicators";
import { Card, Facts, PageHeader } from "../components/Layout";
import { Name } from "../components/Name";
import { RefreshButton } from "../components/RefreshButton";
import { Empty, Loaded } from "../components/States";
import { numberColumn, Table } from "../components/Table";
import { Waterfall } from "../components/Waterfall";
import { clock, dateTime, duration } from "../lib/format";
import { href, useRoute } from "../lib/route";

const ages: [string, string][] = [
  ["1m", "1 minute"],
  ["10m", "10 minutes"],
  ["1h", "1 hour"],
];

/** Explains the kinds that are not named after a system call. */
const meanings = new Map([
  ["put_shard", "a write of file data or parity to a device"],
  ["get_shard", "a read of file data or parity from a device"],
  ["extents", "a lookup of where a file's data is stored"],
  ["surrender", "the return of a client's exclusive lease"],
  ["windows", "a background scan for data to restripe"],
  ["feed", "a background listing of deleted data to reclaim"],
]);

export function SlowOperationsPage() {
  const kind = useRoute().params.get("kind") ?? "";
  const [since, setSince] = useState("1h");
  // The list holds still while the user examines it.
  const traces = useGet("traces", { kind, since }, onDemand);
  return (
    <>
      <PageHeader title="Slow operations">
        <form
          onSubmit={(event) => {
            event.preventDefault();
            location.hash = href("slow", { kind: formValues(event.currentTarget)("kind").trim() });
          }}
        >
          <label className="select">
            <span>Kind</span>
            <input
              key={kind}
              name="kind"
              defaultValue={kind}
              placeholder="all; or create, fsync, …"
            />
          </label>
        </form>
        <Select label="Last" value={since} options={ages} onChange={setSince} />
        <RefreshButton resources={[traces]} />
      </PageHeader>
      <Loaded resource={traces}>{(data) => <Traces traces={data} />}</Loaded>
    </>
  );
}

function Traces({ traces: { operations, silent, peer_error } }: { traces: GetReply<"traces"> }) {
  const [selectedID, select] = useState("");
  const selected = operations.find(({ id }) => id === selectedID) ?? operations[0];
  const missing = silent
    .map(({ node, error }) => `node ${node}: ${error}`)
    .concat(peer_error ?? []);
  return (
    <>
      {missing.length > 0 && (
        <Notice tone="warn">
          <strong>The list may be incomplete.</strong> <Name>{missing.join("; ")}</Name>
        </Notice>
      )}
      {selected ? (
        <div className="master-detail">
          <Card title="Slowest operations">
            <Table<Trace>
              label="Slow operations"
              rows={operations}
              rowKey={(op) => op.id}
              selected={selected}
              columns={[
                {
                  title: "Operation",
                  cell: (op) => (
                    <div className="row">
                      <button
                        className="link"
                        aria-pressed={op === selected}
                        onClick={() => select(op.id)}
                      >
                        <Name>{op.kind}</Name>
                      </button>
                      {op.outcome !== "ok" && <Badge tone="bad">{op.outcome}</Badge>}
                    </div>
                  ),
                },
                numberColumn("Time", (op) => op.took_ns, duration),
                { title: "Mostly in", cell: (op) => <Name>{op.most.name}</Name> },
                {
                  title: "Started",
                  value: (op) => Date.parse(op.start),
                  layout: "end",
                  cell: (op) => clock(op.start),
                },
              ]}
            />
          </Card>
          <Details trace={selected} />
        </div>
      ) : (
        <Empty icon={Timer} title="No operations match">
          The servers keep the slowest operations of about the last hour.
        </Empty>
      )}
    </>
  );
}

function Details({ trace }: { trace: Trace }) {
  const { most, change } = trace;
  return (
    <Card
      title={<Name>{`${trace.kind}, ${duration(trace.took_ns)}`}</Name>}
      aside={<code className="muted">{trace.id}</code>}
    >
      <Facts
        facts={{
          Started: dateTime(trace.start),
          Client: trace.mount && <Name>{trace.mount}</Name>,
          Path: change?.path ? <Name>{change.path}</Name> : undefined,
          Inode: trace.ino ?? change?.inode,
          Meaning: meanings.get(trace.kind),
          Outcome: trace.outcome,
          "Longest stage": (
            <Name>{`${most.name}${most.node ? ` on node ${most.node}` : ""}, ${duration(most.took_ns)}`}</Name>
          ),
        }}
      />
      <Waterfall trace={trace} />
    </Card>
  );
}
