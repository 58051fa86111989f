import { post } from "../api/client";
import type { Device } from "../api/types";
import { Action } from "../components/Action";
import { Field } from "../components/Fields";
import { Badge, Meter, StateBadge } from "../components/Indicators";
import { Card } from "../components/Layout";
import { Name } from "../components/Name";
import { Empty } from "../components/States";
import { noValue, numberColumn, Table, unknownValue } from "../components/Table";
import { ago, bytes, plural } from "../lib/format";

/** Reports whether an administrator removed the device. A device that is only out may return. */
export function isRemoved(device: Device): boolean {
  return device.state === "out" && device.draining;
}

export function Devices({ devices }: { devices: Device[] }) {
  return (
    <Card title="Devices" aside={<Scrub />}>
      <Table<Device>
        label="Devices"
        rows={devices}
        rowKey={(d) => d.id}
        empty={<Empty title="No devices">Add one to a node.</Empty>}
        columns={[
          { title: "Device", width: "72px", cell: (d) => <strong>{d.id}</strong> },
          {
            title: "State",
            value: (d) => states(d).join(" "),
            width: "100px",
            cell: (d) => <DeviceState device={d} />,
          },
          {
            title: "Path",
            layout: "wrap",
            cell: (d) => (d.own ? <Name>{d.own.path}</Name> : noValue),
          },
          { title: "Last scrub", value: (d) => d.own?.last_scrub_ns, cell: lastScrub },
          numberColumn("Used", (d) => (d.used_unknown ? undefined : d.used_bytes), bytes, "90px"),
          numberColumn("Capacity", (d) => d.capacity_bytes, bytes, "90px"),
          {
            title: "Usage",
            value: (d) => (d.used_unknown ? undefined : d.used_bytes / d.capacity_bytes),
            width: "15%",
            cell: (d) =>
              d.used_unknown ? (
                unknownValue
              ) : (
                <Meter
                  kind="usage"
                  label={`Usage of device ${d.id}`}
                  value={d.used_bytes}
                  max={d.capacity_bytes}
                />
              ),
          },
          {
            title: "Actions",
            unsorted: true,
            layout: "end",
            width: "176px",
            cell: (d) => (
              <div className="row">
                {!isRemoved(d) && <ReplaceDevice device={d} />}
                {(!isRemoved(d) || d.used_bytes > 0 || d.used_unknown) && (
                  <DrainDevice device={d} />
                )}
              </div>
            ),
          },
        ]}
      />
    </Card>
  );
}

function states(device: Device): string[] {
  if (isRemoved(device)) return ["removed"];
  const flags = (["draining", "full"] as const).filter((flag) => device[flag]);
  return [device.own?.failed ? "failed" : device.state, ...flags];
}

function DeviceState({ device }: { device: Device }) {
  const unrepaired = isRemoved(device) ? 0 : (device.own?.unrepaired ?? 0);
  return (
    <div className="row">
      {states(device).map((state) => (
        <StateBadge key={state} state={state} />
      ))}
      {unrepaired > 0 && <Badge tone="bad">{plural(unrepaired, "damaged shard")}</Badge>}
    </div>
  );
}

function lastScrub({ own }: Device) {
  if (!own || own.failed) return noValue;
  if (own.scrubbing) return "running";
  return own.last_scrub_ns ? ago(own.last_scrub_ns / 1e6) : "never";
}

function DevicePath({ node }: { node: number }) {
  return (
    <Field
      label="Path of the new device"
      name="path"
      placeholder="/dev/nvme2n1"
      required
      hint={`An absolute path on node ${node}. A device that holds other data is refused.`}
    />
  );
}

export function AddDevice({ node }: { node: number }) {
  return (
    <Action
      label="Add device"
      title={`Add a device to node ${node}`}
      run={async (field) => {
        const { device } = await post("devices/add", { node, path: field("path") });
        return `Added device ${device}.`;
      }}
    >
      <p>The node formats the device, which takes writes at once.</p>
      <DevicePath node={node} />
    </Action>
  );
}

function ReplaceDevice({ device }: { device: Device }) {
  return (
    <Action
      label="Replace"
      title={`Replace device ${device.id}`}
      destructive
      run={async (field) => {
        await post("devices/replace", { device: device.id, path: field("path") });
        return `Added the new device. Draining device ${device.id}.`;
      }}
    >
      <p>
        Node {device.node} formats the new device. When it is up, device {device.id} is drained and
        leaves the cluster.
      </p>
      <DevicePath node={device.node} />
    </Action>
  );
}

function DrainDevice({ device }: { device: Device }) {
  return (
    <Action
      label="Drain"
      title={`Drain device ${device.id}`}
      destructive
      run={async () => {
        await post("devices/remove", { device: device.id });
        return `Draining device ${device.id}.`;
      }}
    >
      <p>
        Device {device.id} stops taking writes. Its{" "}
        {device.used_unknown ? "shards" : bytes(device.used_bytes)} are{" "}
        {device.state === "up" ? "moved to" : "rebuilt on"} other devices, and it then leaves the
        cluster.
      </p>
    </Action>
  );
}

function Scrub() {
  async function run() {
    const { devices, silent } = await post("scrub", {});
    const missed = silent.length > 0 ? ` ${plural(silent.length, "node")} did not respond.` : "";
    return `Scrubbing ${plural(devices.length, "device")}.${missed}`;
  }
  return (
    <Action label="Scrub all" title="Scrub all devices" run={run}>
      <p>Each node reads its devices in the background, and repairs the shards that are damaged.</p>
    </Action>
  );
}
