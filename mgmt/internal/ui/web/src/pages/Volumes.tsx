import { post, useGet, useStatus } from "../api/client";
import type { Volume } from "../api/types";
import { Action } from "../components/Action";
import { Field } from "../components/Fields";
import { Meter, StateBadge } from "../components/Indicators";
import { Card, PageHeader } from "../components/Layout";
import { Name } from "../components/Name";
import { Loaded, NoLeader } from "../components/States";
import { noValue, numberColumn, Table } from "../components/Table";
import { bytes, count } from "../lib/format";
import { formatByteLimit, parseByteLimit, parseCountLimit } from "../lib/parse";
import { href } from "../lib/route";
import { Schedules, Snapshots } from "./Snapshots";

export function VolumesPage() {
  const volumes = useGet("volumes");
  const leaderless = useStatus().data?.leader === 0;
  return (
    <>
      <PageHeader title="Volumes" />
      {leaderless ? (
        <NoLeader what="The volumes and snapshots are" />
      ) : (
        <>
          <Card title="Volumes and quotas" aside={<CreateVolume />}>
            <Loaded resource={volumes}>{(data) => <Volumes volumes={data.volumes} />}</Loaded>
          </Card>
          <Snapshots />
          <Schedules />
        </>
      )}
    </>
  );
}

function Quota(props: { label: string; used: number; limit: number }) {
  if (props.limit === 0) return null;
  return <Meter kind="usage" label={props.label} value={props.used} max={props.limit} />;
}

function Volumes({ volumes }: { volumes: Volume[] }) {
  return (
    <Table<Volume>
      label="Volumes"
      rows={volumes}
      rowKey={(v) => v.id}
      pageSize={20}
      columns={[
        {
          title: "Path",
          layout: "wrap",
          cell: ({ path }) => (
            <a href={href("capacity", { path })}>
              <Name>{path}</Name>
            </a>
          ),
        },
        {
          title: "State",
          value: (v) => v.state,
          cell: (v) => (
            <StateBadge state={v.state === "ready" && v.scratch ? "scratch" : v.state} />
          ),
        },
        numberColumn("Used", (v) => v.used_bytes, bytes),
        {
          title: "Quota",
          layout: "end",
          value: (v) => v.quota_bytes,
          cell: (v) => (v.quota_bytes ? bytes(v.quota_bytes) : noValue),
        },
        {
          title: "Byte usage",
          value: (v) => (v.quota_bytes ? v.used_bytes / v.quota_bytes : undefined),
          width: "14%",
          cell: (v) => <Quota label="Byte quota" used={v.used_bytes} limit={v.quota_bytes} />,
        },
        numberColumn("Inodes", (v) => v.used_inodes, count),
        {
          title: "Quota",
          layout: "end",
          value: (v) => v.quota_inodes,
          cell: (v) => (v.quota_inodes ? count(v.quota_inodes) : noValue),
        },
        {
          title: "Inode usage",
          value: (v) => (v.quota_inodes ? v.used_inodes / v.quota_inodes : undefined),
          width: "14%",
          cell: (v) => <Quota label="Inode quota" used={v.used_inodes} limit={v.quota_inodes} />,
        },
        {
          title: "Actions",
          unsorted: true,
          layout: "end",
          cell: (v) => (
            <div className="row">
              {v.path !== "/" && <RemoveVolume path={v.path} />}
              <SetQuota volume={v} />
            </div>
          ),
        },
      ]}
    />
  );
}

function QuotaFields({ volume }: { volume?: Volume }) {
  return (
    <>
      <Field
        label="Byte quota"
        name="bytes"
        defaultValue={formatByteLimit(volume?.quota_bytes ?? 0)}
        hint="Such as 500GiB. Leave it empty for no limit."
      />
      <Field
        label="Inode quota"
        name="inodes"
        defaultValue={volume?.quota_inodes ? volume.quota_inodes : ""}
        hint="Such as 2M. Leave it empty for no limit."
      />
    </>
  );
}

function quotaOf(field: (name: string) => string) {
  return {
    quota_bytes: parseByteLimit(field("bytes")),
    quota_inodes: parseCountLimit(field("inodes")),
  };
}

function CreateVolume() {
  async function run(field: (name: string) => string) {
    const { path } = await post("volumes/create", { path: field("path"), ...quotaOf(field) });
    return `Created volume ${path}.`;
  }
  return (
    <Action label="Create volume" title="Create volume" run={run}>
      <Field
        label="Path"
        name="path"
        placeholder="/projects"
        required
        hint="A missing directory is created. An existing one is converted in the background."
      />
      <QuotaFields />
    </Action>
  );
}

function SetQuota({ volume }: { volume: Volume }) {
  async function run(field: (name: string) => string) {
    await post("volumes/set", { path: volume.path, ...quotaOf(field) });
    return `Set the quota of ${volume.path}.`;
  }
  return (
    <Action label="Set quota" title={`Set quota of ${volume.path}`} confirm="Save" run={run}>
      <QuotaFields volume={volume} />
    </Action>
  );
}

function RemoveVolume({ path }: { path: string }) {
  async function run() {
    await post("volumes/remove", { path });
    return `${path} becomes an ordinary directory.`;
  }
  return (
    <Action label="Remove" title={`Remove volume ${path}`} destructive run={run}>
      <p>The volume becomes an ordinary directory, and loses its quota. Its files stay.</p>
    </Action>
  );
}
