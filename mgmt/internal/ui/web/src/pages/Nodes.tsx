import { post, useStatus } from "../api/client";
import type { Node, Status } from "../api/types";
import { Action } from "../components/Action";
import { Badge, Meter, StateBadge } from "../components/Indicators";
import { Card, PageHeader } from "../components/Layout";
import { Name } from "../components/Name";
import { Loaded } from "../components/States";
import { noValue, numberColumn, Table, unknownValue } from "../components/Table";
import { bytes } from "../lib/format";
import { AddDevice, Devices, isRemoved } from "./Devices";
import { Jobs } from "./Jobs";

export function NodesPage() {
  const status = useStatus();
  return (
    <>
      <PageHeader title="Nodes and devices" />
      <Loaded resource={status}>
        {(data) => (
          <>
            <Nodes status={data} />
            {data.jobs.length > 0 && <Jobs jobs={data.jobs} />}
            <Devices devices={data.devices} />
          </>
        )}
      </Loaded>
    </>
  );
}

function Nodes({ status }: { status: Status }) {
  const rows = status.nodes.map((node) => {
    const devices = status.devices.filter((d) => d.node === node.id && !isRemoved(d));
    return {
      ...node,
      devices,
      used: devices.some((d) => d.used_unknown)
        ? undefined
        : devices.reduce((sum, d) => sum + d.used_bytes, 0),
      capacity: devices.reduce((sum, d) => sum + d.capacity_bytes, 0),
    };
  });
  return (
    <Card title="Nodes">
      <Table<(typeof rows)[number]>
        label="Nodes"
        rows={rows}
        rowKey={(n) => n.id}
        columns={[
          { title: "Node", width: "72px", cell: (n) => <strong>{n.id}</strong> },
          {
            title: "State",
            value: (n) => nodeState(n),
            width: "100px",
            cell: (n) => <NodeState node={n} />,
          },
          { title: "Address", cell: (n) => <Name>{n.addr}</Name> },
          { title: "Role", cell: role },
          { title: "Version", cell: (n) => (n.version ? <Name>{n.version}</Name> : noValue) },
          { title: "Devices", layout: "end", cell: (n) => n.devices.length },
          numberColumn("Used", (n) => n.used, bytes, "90px"),
          numberColumn("Capacity", (n) => n.capacity, bytes, "90px"),
          {
            title: "Usage",
            value: (n) => n.used && n.used / n.capacity,
            width: "15%",
            cell: (n) =>
              n.used === undefined ? (
                unknownValue
              ) : (
                <Meter
                  kind="usage"
                  label={`Usage of node ${n.id}`}
                  value={n.used}
                  max={n.capacity}
                />
              ),
          },
          {
            title: "Actions",
            unsorted: true,
            layout: "end",
            width: "176px",
            cell: (n) => (
              <div className="row">
                <AddDevice node={n.id} />
                {n.devices.length > 0 && <DrainNode node={n.id} />}
              </div>
            ),
          },
        ]}
      />
    </Card>
  );
}

function nodeState(node: Node): string {
  return node.state === "up" && node.error ? "unreachable" : node.state;
}

function NodeState({ node }: { node: Node }) {
  return (
    <span className="row" title={node.error}>
      <StateBadge state={nodeState(node)} />
      {!!node.maintenance_until_ns && <Badge tone="info">maintenance</Badge>}
    </span>
  );
}

function role(node: Node) {
  if (node.leader) return <Badge tone="info">leader</Badge>;
  return <Badge>{node.voter ? "voter" : node.learner ? "learner" : "storage"}</Badge>;
}

function DrainNode({ node }: { node: number }) {
  return (
    <Action
      label="Drain"
      title={`Drain node ${node}`}
      destructive
      run={async () => {
        await post("nodes/drain", { node });
        return `Draining node ${node}.`;
      }}
    >
      <p>
        All devices of node {node} stop taking writes, and their data moves to the other nodes. The
        devices then leave the cluster.
      </p>
    </Action>
  );
}
