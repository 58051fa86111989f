import { ArrowLeftRight, ArrowRight, CircleCheck } from "lucide-react";
import { useState } from "react";

import { post, useGet, useStatus } from "../api/client";
import type { Conflict, Replication, ReplicationFlow } from "../api/types";
import { Action } from "../components/Action";
import { Advice } from "../components/Advice";
import { Select } from "../components/Fields";
import { Badge, Meter, Notice, StateBadge, stateTone } from "../components/Indicators";
import { Card, Facts, PageHeader, Stat } from "../components/Layout";
import { Name } from "../components/Name";
import { Empty, Loaded, NoLeader } from "../components/States";
import { noValue, Table } from "../components/Table";
import { byteRate, bytes, capitalize, count, dateTime, duration, plural } from "../lib/format";
import { href } from "../lib/route";

export function ReplicationPage() {
  const replication = useGet("replication");
  const leaderless = useStatus().data?.leader === 0;
  const paired = !leaderless && replication.data?.peer ? replication.data : undefined;
  return (
    <>
      <PageHeader title="Replication">
        {paired && (
          <>
            <a className="button" href={href("slow", { kind: "replication" })}>
              Slowest changes
            </a>
            <PauseOrResume paused={paired.paused} />
          </>
        )}
      </PageHeader>
      {leaderless ? (
        <NoLeader what="The state of replication is" />
      ) : (
        <Loaded resource={replication}>
          {(data) => (data.peer ? <Sites status={data} /> : <Unpaired status={data} />)}
        </Loaded>
      )}
    </>
  );
}

function Trouble({ status: { alarm, last_error, next_step } }: { status: Replication }) {
  if (!alarm && !last_error) return null;
  return (
    <Notice tone={alarm ? "bad" : "warn"}>
      <strong>
        <Name>{capitalize(alarm || last_error)}</Name>
      </strong>
      {next_step && <Advice>{`Next step: ${next_step}.`}</Advice>}
    </Notice>
  );
}

function Unpaired({ status }: { status: Replication }) {
  const title =
    status.state === "unpaired" ? "This cluster has one site" : "Pairing is not complete";
  return (
    <>
      <Trouble status={status} />
      <Empty icon={ArrowLeftRight} title={title}>
        Two sites can share one namespace, and both take writes. Run{" "}
        <code>cfs admin replication pair</code> at each of them.
      </Empty>
    </>
  );
}

function Sites({ status }: { status: Replication }) {
  const { site, peer, limits } = status;
  const tone = stateTone(status.state);
  const access = (readOnly: boolean, paused: boolean) =>
    `${readOnly ? "read-only" : "takes writes"}${paused ? ", paused here" : ""}`;
  const peerKnown = status.incoming.state !== "unknown";
  return (
    <>
      <Trouble status={status} />
      <dl className="stats">
        <Stat
          label="State"
          value={capitalize(status.state)}
          detail={<Name>{`through ${status.conduit}`}</Name>}
          tone={tone}
        />
        <Stat
          label="This site"
          value={<Name>{site}</Name>}
          detail={access(status.read_only, status.paused)}
        />
        <Stat
          label="Other site"
          value={<Name>{peer}</Name>}
          detail={peerKnown ? access(status.peer_read_only, status.peer_paused) : "not connected"}
        />
        <Stat
          label="Bandwidth limit"
          value={limits.bandwidth ? byteRate(limits.bandwidth) : "None"}
          detail={`journal up to ${bytes(limits.journal_size)}`}
        />
      </dl>
      <div className="split">
        <Flow from={site} to={peer} flow={status.outgoing} />
        <Flow from={peer} to={site} flow={status.incoming} />
      </div>
      {status.policies && <Policies status={status} />}
      <Conflicts counts={status.conflicts} />
    </>
  );
}

function Flow({ from, to, flow }: { from: string; to: string; flow: ReplicationFlow }) {
  const title = (
    <span className="row">
      <Name>{from}</Name>
      <ArrowRight className="muted" role="img" aria-label="to" />
      <Name>{to}</Name>
    </span>
  );
  return (
    <Card title={title} aside={<StateBadge state={flow.state} />}>
      {flow.state === "unknown" ? (
        <Empty title="The other site is not connected" />
      ) : (
        <Facts
          facts={{
            Lag: flow.lag_ns
              ? duration(flow.lag_ns)
              : flow.state === "unknown"
                ? "unknown"
                : "none",
            Backlog:
              flow.state === "unknown"
                ? "unknown"
                : `${plural(flow.lag_entries, "change")}, ${bytes(flow.lag_bytes)}`,
            "Current in": flow.eta_ns > 0 && duration(flow.eta_ns),
            Sync: flow.sync && (
              <Meter kind="progress" label="Sync" value={flow.sync.done} max={flow.sync.total} />
            ),
            Rate: byteRate(flow.bytes_per_second),
            Transferred: bytes(flow.transferred_bytes),
            "Set aside": flow.set_aside > 0 && plural(flow.set_aside, "inode"),
          }}
        />
      )}
    </Card>
  );
}

function Policies({ status }: { status: Replication }) {
  const { policy_differences: listed, policy_difference_count: total, policy_note: note } = status;
  const shared = status.policies === "shared";
  return (
    <Card title="Policies" aside={<Badge>{status.policies}</Badge>}>
      <Facts
        facts={{
          "Quotas and grants": shared ? "apply to both sites" : "are set at each site",
          [shared ? "Pending changes" : "Differences"]: total > 0 && (
            <>
              <div>{count(total)}</div>
              {listed.map((line, i) => (
                <div key={i}>
                  <Name>{line}</Name>
                </div>
              ))}
              {listed.length > 0 && total > listed.length && (
                <div>{`and ${count(total - listed.length)} more`}</div>
              )}
            </>
          ),
          Note: note !== "" && <Advice>{capitalize(note)}</Advice>,
          "To merge them": !shared && total > 0 && (
            <code>cfs admin replication set --policies shared</code>
          ),
        }}
      />
    </Card>
  );
}

// The server keeps this many conflicts, so the list can be large.
const maxConflicts = 10_000;
const conflictRefreshMS = 15_000;

function Conflicts({ counts }: { counts: Replication["conflicts"] }) {
  const conflicts = useGet(
    "replication/conflicts",
    { limit: maxConflicts },
    {
      refreshInterval: conflictRefreshMS,
    },
  );
  const [kind, setKind] = useState("");
  const kinds = Object.entries(counts)
    .filter(([, n]) => n > 0)
    .map(([kind, n]): [string, string] => [kind, `${kind} (${count(n)})`]);
  return (
    <Card
      title="Conflicts"
      aside={
        <Select label="Kind" value={kind} options={[["", "all"], ...kinds]} onChange={setKind} />
      }
    >
      <Loaded resource={conflicts}>
        {(data) => (
          <Table
            label="Conflicts"
            rows={data.conflicts.filter((c) => kind === "" || c.kind === kind).reverse()}
            pageSize={20}
            empty={
              <Empty icon={CircleCheck} title="No conflicts">
                If both sites change a file at once, the later change wins and the other is kept as
                a copy.
              </Empty>
            }
            columns={[
              { title: "Time", cell: (c) => dateTime(c.time) },
              { title: "Kind", cell: (c) => <Badge>{c.kind}</Badge> },
              { title: "Path", layout: "wrap", cell: (c) => <Name>{c.path}</Name> },
              { title: "Losing site", cell: (c) => <Name>{c.site}</Name> },
              { title: "Losing version", layout: "wrap", cell: outcome },
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}

function outcome({ kept, detail }: Conflict) {
  const text = kept ?? detail;
  return text ? <Name>{text}</Name> : noValue;
}

function PauseOrResume({ paused }: { paused: boolean }) {
  async function run() {
    await post(paused ? "replication/resume" : "replication/pause", {});
    return paused ? "Resumed replication." : "Paused replication.";
  }
  return paused ? (
    <Action key="resume" label="Resume" title="Resume replication" run={run}>
      <p>The sites exchange the changes that they made in the meantime.</p>
    </Action>
  ) : (
    <Action key="pause" label="Pause" title="Pause replication" destructive run={run}>
      <p>
        Both directions stop until you resume. Clients keep writing, and their changes can conflict.
      </p>
    </Action>
  );
}
