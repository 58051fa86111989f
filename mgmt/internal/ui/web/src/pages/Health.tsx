import { useState } from "react";

import { useGet, useStatus } from "../api/client";
import type { Health, LoadHistory, OpStats, Status } from "../api/types";
import { Advice } from "../components/Advice";
import { Chart } from "../components/Chart";
import { Select } from "../components/Fields";
import { stateTone, toneIcons } from "../components/Indicators";
import { Card, Facts, PageHeader, Stat } from "../components/Layout";
import { Name } from "../components/Name";
import { Empty, Failure, Loaded, Loading } from "../components/States";
import { numberColumn, Table } from "../components/Table";
import {
  ago,
  byteRate,
  bytes,
  byteUnit,
  capitalize,
  count,
  duration,
  percent,
  plural,
} from "../lib/format";
import { isRemoved } from "./Devices";
import { Jobs } from "./Jobs";
import { MuteAction, Mutes } from "./Mutes";

const windows: [seconds: string, text: string][] = [
  ["60", "1 minute"],
  ["300", "5 minutes"],
  ["600", "10 minutes"],
];

export function HealthPage() {
  const [health, status, load] = [useGet("health"), useStatus(), useGet("load")];
  const [seconds, setSeconds] = useState("300");
  const header = (
    <PageHeader title="Health">
      <Select label="Charts" value={seconds} options={windows} onChange={setSeconds} />
    </PageHeader>
  );
  // An old assessment would mislead, so a failure replaces the whole page.
  if (health.error || !health.data) {
    return (
      <>
        {header}
        {health.error ? <Failure error={health.error} /> : <Loading />}
      </>
    );
  }
  const current = status.error ? undefined : status.data;
  const jobs = current?.jobs.filter(({ state }) => state === "running" || state === "paused") ?? [];
  return (
    <>
      {header}
      <Assessment health={health.data} status={current} />
      {current && <Figures status={current} />}
      <Loaded resource={load}>
        {(data) => <Charts history={data} seconds={Number(seconds)} />}
      </Loaded>
      {health.data.mutes.length > 0 && <Mutes health={health.data} />}
      {jobs.length > 0 && <Jobs jobs={jobs} />}
      {current && (
        <div className="split">
          <Card title="Most frequent operations">
            <Loaded resource={load}>{(data) => <Operations history={data} />}</Loaded>
          </Card>
          <Configuration status={current} />
        </div>
      )}
    </>
  );
}

function describeLayout({ layout }: Status): string {
  if (layout.survives_nodes > 0)
    return `survives the loss of ${plural(layout.survives_nodes, "node")}`;
  if (layout.survives_devices > 0)
    return `survives the loss of ${plural(layout.survives_devices, "device")}`;
  return "has no redundancy";
}

const maxLines = 6;

/** Replaces the end of a long list with a count. */
function firstFew(lines: string[]): string[] {
  if (lines.length <= maxLines) return lines;
  return [...lines.slice(0, maxLines - 1), `and ${count(lines.length - maxLines + 1)} more`];
}

/** The state, the root cause with its next step and effects, and then the other reasons. */
function Assessment({ health, status }: { health: Health; status?: Status }) {
  const tone = stateTone(health.state);
  const Icon = toneIcons[tone];
  const first = health.reasons.find(({ severity }) => severity !== "warning");
  const others = health.reasons.filter((r) => r !== first && !r.consequence && !r.muted);
  const details = {
    Effects: health.reasons.filter((r) => r.consequence).map((r) => r.text),
    Rebuild: firstFew(status?.rebuilds.map((r) => r.text) ?? []),
    Notes: status?.notes ?? [],
  };
  const calm =
    others.length > 0
      ? `Review the ${others.length > 1 ? "warnings" : "warning"} below.`
      : "Nothing needs your attention.";

  return (
    <section className={`card health ${tone}`} aria-label="State">
      <div>
        <Icon />
        <div role={tone === "good" ? "status" : "alert"}>
          <h2>{capitalize(health.state)}</h2>
          <Advice>{first ? capitalize(first.text) : "All nodes and devices are up."}</Advice>
        </div>
        <div>
          <h3>Next step</h3>
          {first ? <NextStep reason={first} /> : <Advice>{calm}</Advice>}
        </div>
      </div>
      {Object.entries(details).map(
        ([title, lines]) =>
          lines.length > 0 && (
            <div key={title} className="details">
              <h3>{title}</h3>
              <div>
                {lines.map((line) => (
                  <Advice key={line}>{capitalize(line)}</Advice>
                ))}
              </div>
            </div>
          ),
      )}
      {others.map((reason, i) => {
        const { severity, text } = reason;
        const Icon = toneIcons[stateTone(severity)];
        return (
          <div key={i} className={stateTone(severity)}>
            <Icon role="img" aria-label={severity} />
            <Advice>{capitalize(text)}</Advice>
            <NextStep reason={reason} />
          </div>
        );
      })}
    </section>
  );
}

function NextStep({ reason }: { reason: Health["reasons"][number] }) {
  return (
    <div className="step">
      <Advice>{reason.next_step}</Advice>
      <a href={reason.runbook} target="_blank" rel="noreferrer" title="Open the runbook">
        {reason.code}
      </a>
      {reason.mutable && <MuteAction code={reason.code} />}
    </div>
  );
}

function Figures({ status }: { status: Status }) {
  const { space, nodes, health, margin } = status;
  const unknown = status.unknown.metadata && {
    value: "Unknown",
    detail: "no voter responds",
    tone: undefined,
  };
  const devices = status.devices.filter((device) => !isRemoved(device));
  const nodesUp = nodes.filter(({ state, error }) => state === "up" && !error).length;
  const devicesUp = devices.filter(({ state, own }) => state === "up" && own && !own.failed).length;
  const atRisk = health.reduced_bytes + health.doubtful_bytes + health.unreadable_bytes;
  const unreadable = health.unreadable_bytes > 0;
  return (
    <dl className="stats">
      <Stat
        label="Used"
        value={bytes(space.used_bytes)}
        detail={`${percent(space.used_bytes / Math.max(1, space.total_bytes))} of ${bytes(space.total_bytes)}`}
        {...unknown}
      />
      <Stat
        label="Inodes"
        value={count(space.inodes)}
        detail="files and directories"
        {...unknown}
      />
      <Stat
        label="Nodes up"
        value={`${nodesUp} of ${nodes.length}`}
        detail={status.leader ? `node ${status.leader} is the leader` : "no leader"}
        tone={nodesUp < nodes.length ? "warn" : undefined}
      />
      <Stat
        label="Devices up"
        value={`${devicesUp} of ${devices.length}`}
        detail={`${bytes(space.raw_capacity_bytes)} raw capacity`}
        tone={devicesUp < devices.length ? "warn" : undefined}
      />
      <Stat
        label="Degraded data"
        value={bytes(atRisk)}
        detail={
          unreadable ? `${bytes(health.unreadable_bytes)} is unreadable` : "none is unreadable"
        }
        tone={unreadable ? "bad" : atRisk > 0 ? "warn" : undefined}
        {...unknown}
      />
      <Stat
        label="Margin"
        value={
          margin.nodes > 0
            ? plural(margin.nodes, "node")
            : margin.devices > 0
              ? plural(margin.devices, "device")
              : "None"
        }
        detail={margin.nodes + margin.devices > 0 ? "can fail now" : "no failure is tolerated"}
        tone={margin.nodes < status.layout.survives_nodes ? "warn" : undefined}
      />
    </dl>
  );
}

type Sample = LoadHistory["samples"][number];

function Charts({ history, seconds }: { history: LoadHistory; seconds: number }) {
  const start = Date.parse(history.samples.at(-1)?.time ?? "") - seconds * 1000;
  const points: { time: number; sample?: Sample }[] = [];
  for (const sample of history.samples) {
    const [time, last] = [Date.parse(sample.time), points.at(-1)?.time];
    if (time < start) continue;
    // The server records nothing during an outage. A point without a sample breaks the lines.
    if (last && time - last > 1500 * sample.seconds) points.push({ time: (last + time) / 2 });
    points.push({ time, sample });
  }
  if (points.length === 0) {
    return <Empty title="No measurements yet">The charts start when the cluster responds.</Empty>;
  }
  // During an outage, the legends must not present the last sample as current.
  if (!history.latest) points.push({ time: start + seconds * 1000 + 1 });
  const times = points.map(({ time }) => time);
  const series = (name: string, value: (sample: Sample) => number | undefined) => ({
    name,
    values: points.map(({ sample }) => sample && value(sample)),
  });
  const throughput = [
    series("Read", (s) => s.read_bytes_per_second),
    series("Write", (s) => s.write_bytes_per_second),
  ];
  const operations = [series("Requests per second", (s) => s.ops_per_second)];
  const latency = [
    series("p99", (s) => (s.ops_per_second > 0 ? s.p99_ns : undefined)),
    series("p50", (s) => (s.ops_per_second > 0 ? s.p50_ns : undefined)),
  ];
  return (
    <div className="columns">
      <Chart
        title="Throughput"
        times={times}
        series={throughput}
        format={byteRate}
        minTop={2 ** 20}
        tickUnit={byteUnit}
      />
      <Chart title="Operations" times={times} series={operations} format={count} minTop={10} />
      <Chart title="Latency" times={times} series={latency} format={duration} minTop={1e6} />
    </div>
  );
}

const maxOperations = 5;

function Operations({ history }: { history: LoadHistory }) {
  return (
    <Table<OpStats>
      label="Most frequent operations"
      rows={history.latest?.ops.filter((op) => !op.background).slice(0, maxOperations) ?? []}
      empty={
        <Empty
          title={
            !history.latest
              ? "No server responds"
              : history.latest.leader
                ? "The cluster is idle"
                : "Requests are waiting for a leader"
          }
        />
      }
      columns={[
        { title: "Request", cell: (op) => <Name>{op.name}</Name> },
        numberColumn("Per second", (op) => op.per_second, count, "20%"),
        numberColumn("p50", (op) => op.p50_ns, duration, "20%"),
        numberColumn("p99", (op) => op.p99_ns, duration, "20%"),
      ]}
    />
  );
}

function Configuration({ status }: { status: Status }) {
  const { layout, backups, replication, gateways, unknown, file_backup: files } = status;
  const versions = new Set(status.nodes.flatMap(({ version }) => version ?? []));
  return (
    <Card title="Cluster">
      <Facts
        facts={{
          Layout: layout.geometry
            ? `${layout.geometry}, ${describeLayout(status)} when all are up`
            : "too few devices",
          Sessions: unknown.metadata
            ? "unknown"
            : `${count(status.sessions)}, including the servers' own`,
          Gateways: unknown.gateways ? (
            "unknown"
          ) : (
            <Name>{gateways.map((g) => `${g.protocol} at ${g.addr}`).join(", ") || "none"}</Name>
          ),
          Replication: unknown.replication ? (
            "unknown"
          ) : (
            <Name>
              {replication?.peer ? `${replication.state}, with ${replication.peer}` : "one site"}
            </Name>
          ),
          "File backup": !files ? "unknown" : files.last_ns ? ago(files.last_ns / 1e6) : "none",
          "Metadata backup": unknown.metadata
            ? "unknown"
            : backups.last_ns
              ? ago(backups.last_ns / 1e6)
              : "none",
          Security: (
            <span title={status.security}>
              <Name>{status.security.replace(/,.*/, "")}</Name>
            </span>
          ),
          Version: (
            <Name>{`${[...versions].join(", ")}, feature level ${status.feature_level}`}</Name>
          ),
        }}
      />
    </Card>
  );
}
