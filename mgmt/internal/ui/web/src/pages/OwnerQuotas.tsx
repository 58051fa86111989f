import { useState } from "react";

import { post, useGet } from "../api/client";
import type { OwnerUsage } from "../api/types";
import { Action } from "../components/Action";
import { Field, Select } from "../components/Fields";
import { Card } from "../components/Layout";
import { Empty, Loaded } from "../components/States";
import { noValue, numberColumn, Table } from "../components/Table";
import { bytes, count } from "../lib/format";
import { parseByteLimit, parseCountLimit } from "../lib/parse";

/** The usage and the quotas of the users and groups in one volume. */
export function OwnerQuotas() {
  const paths = useGet("volumes").data?.volumes.map((v) => v.path) ?? ["/"];
  const [selected, select] = useState("/");
  const path = paths.includes(selected) ? selected : "/";
  const owners = useGet("quotas", { path });
  const controls = (
    <div className="row">
      <Select label="Volume" value={path} options={paths.map((p) => [p, p])} onChange={select} />
      <SetQuota path={path} kind="user" />
      <SetQuota path={path} kind="group" />
    </div>
  );
  return (
    <Card title="User and group quotas" aside={controls}>
      <Loaded resource={owners}>{(data) => <Owners path={path} owners={data.owners} />}</Loaded>
    </Card>
  );
}

function Owners({ path, owners }: { path: string; owners: OwnerUsage[] }) {
  return (
    <Table<OwnerUsage>
      label="User and group quotas"
      rows={owners}
      rowKey={(o) => `${o.kind} ${o.owner}`}
      pageSize={20}
      empty={
        <Empty title="No quotas in this volume">The first one makes it count usage by owner.</Empty>
      }
      columns={[
        { title: "Kind", cell: (o) => o.kind },
        { title: "Owner", cell: (o) => o.owner },
        numberColumn("Used", (o) => o.used_bytes, bytes),
        numberColumn(
          "Byte quota",
          (o) => o.quota_bytes,
          (n) => (n ? bytes(n) : noValue),
        ),
        numberColumn("Inodes", (o) => o.used_inodes, count),
        numberColumn(
          "Inode quota",
          (o) => o.quota_inodes,
          (n) => (n ? count(n) : noValue),
        ),
        {
          title: "Actions",
          unsorted: true,
          layout: "end",
          cell: ({ kind, owner, own_quota }) => (
            <div className="row">
              {own_quota && <RemoveQuota path={path} kind={kind} owner={owner} />}
              <SetQuota path={path} kind={kind} owner={owner} />
            </div>
          ),
        },
      ]}
    />
  );
}

interface Target {
  path: string;
  kind: OwnerUsage["kind"];
  owner?: string;
}

function SetQuota({ path, kind, owner }: Target) {
  async function run(field: (name: string) => string) {
    const id = owner ?? field("owner").trim();
    await post("quotas/set", {
      path,
      kind,
      owner: id,
      quota_bytes: field("bytes").trim() ? parseByteLimit(field("bytes")) : undefined,
      quota_inodes: field("inodes").trim() ? parseCountLimit(field("inodes")) : undefined,
    });
    return `Set the quota of ${kind} ${id} in ${path}.`;
  }
  const title = owner ? `Change quota of ${kind} ${owner}` : `Set ${kind} quota`;
  return (
    <Action label={owner ? "Change" : title} title={title} confirm="Save" run={run}>
      {!owner && (
        <Field
          label="Owner"
          name="owner"
          required
          hint={`A numeric ID, or "default" for each ${kind} without a quota.`}
        />
      )}
      <Field
        label="Byte quota"
        name="bytes"
        placeholder="unchanged"
        hint="Such as 50GiB, or 0 for no limit."
      />
      <Field
        label="Inode quota"
        name="inodes"
        placeholder="unchanged"
        hint="Such as 2M, or 0 for no limit."
      />
    </Action>
  );
}

function RemoveQuota({ path, kind, owner }: Required<Target>) {
  async function run() {
    await post("quotas/remove", { path, kind, owner });
    return `Removed the quota of ${kind} ${owner} in ${path}.`;
  }
  return (
    <Action label="Remove" title={`Remove quota of ${kind} ${owner}`} destructive run={run}>
      <p>
        {owner === "default"
          ? `A ${kind} without a quota will have no limit.`
          : "The default will apply, if the volume has one."}
      </p>
    </Action>
  );
}
