import { CalendarClock, Camera } from "lucide-react";

import { post, useGet } from "../api/client";
import type { Schedule, Snapshot } from "../api/types";
import { Action } from "../components/Action";
import { Field } from "../components/Fields";
import { Card } from "../components/Layout";
import { Name } from "../components/Name";
import { Empty, Loaded } from "../components/States";
import { noValue, numberColumn, Table } from "../components/Table";
import { bytes, count, dateTime, duration } from "../lib/format";
import { parseInterval } from "../lib/parse";

export function Snapshots() {
  const snapshots = useGet("snapshots");
  return (
    <Card title="Snapshots" aside={<CreateSnapshot />}>
      <Loaded resource={snapshots}>
        {(data) => (
          <Table<Snapshot>
            label="Snapshots"
            rows={data.snapshots.toSorted((a, b) => Date.parse(b.created) - Date.parse(a.created))}
            rowKey={(s) => s.id}
            pageSize={10}
            empty={
              <Empty icon={Camera} title="No snapshots">
                A snapshot is a read-only copy of a directory, at PATH/.snapshots/NAME.
              </Empty>
            }
            columns={[
              { title: "Path", layout: "wrap", width: "25%", cell: (s) => <Name>{s.path}</Name> },
              { title: "Name", layout: "wrap", width: "25%", cell: (s) => <Name>{s.name}</Name> },
              {
                title: "Schedule",
                cell: (s) => (s.schedule ? <Name>{s.schedule}</Name> : noValue),
              },
              { title: "Created", cell: (s) => dateTime(s.created) },
              numberColumn("Held", (s) => s.held_bytes, bytes),
              numberColumn("Mounts", (s) => s.mounts.count, count),
              {
                title: "Actions",
                unsorted: true,
                layout: "end",
                cell: (s) => <DeleteSnapshot snapshot={s} />,
              },
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}

function CreateSnapshot() {
  async function run(field: (name: string) => string) {
    const [path, name] = [field("path"), field("name")];
    await post("snapshots/create", { path, name });
    return `Took snapshot ${name} of ${path}.`;
  }
  return (
    <Action label="Take snapshot" title="Take snapshot" run={run}>
      <Field label="Path" name="path" placeholder="/projects" required />
      <Field label="Name" name="name" placeholder="before-cleanup" required />
    </Action>
  );
}

function DeleteSnapshot({ snapshot: { path, name, mounts } }: { snapshot: Snapshot }) {
  async function run() {
    await post("snapshots/delete", { path, name });
    return `Deleted snapshot ${name} of ${path}.`;
  }
  return (
    <Action label="Delete" title={`Delete snapshot ${name} of ${path}`} destructive run={run}>
      <p>The file versions that only this snapshot holds are lost. This cannot be undone.</p>
      {mounts.count > 0 && (
        <p>
          Reads will fail on its mounts, such as <Name>{mounts.clients.join(", ")}</Name>.
        </p>
      )}
    </Action>
  );
}

export function Schedules() {
  const schedules = useGet("schedules");
  return (
    <Card title="Snapshot schedules" aside={<SetSchedule />}>
      <Loaded resource={schedules}>
        {(data) => (
          <Table
            label="Snapshot schedules"
            rows={data.schedules}
            rowKey={(s) => `${s.path}/${s.name}`}
            pageSize={10}
            empty={
              <Empty icon={CalendarClock} title="No schedules">
                A schedule takes snapshots at an interval, and deletes its oldest ones.
              </Empty>
            }
            columns={[
              { title: "Path", layout: "wrap", width: "25%", cell: (s) => <Name>{s.path}</Name> },
              { title: "Name", layout: "wrap", width: "25%", cell: (s) => <Name>{s.name}</Name> },
              { title: "Every", value: (s) => s.every_ns, cell: (s) => duration(s.every_ns) },
              { title: "Keep", layout: "end", cell: (s) => s.keep },
              {
                title: "Actions",
                unsorted: true,
                layout: "end",
                cell: (s) => <RemoveSchedule schedule={s} />,
              },
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}

function SetSchedule() {
  async function run(field: (name: string) => string) {
    const [path, name] = [field("path"), field("name")];
    await post("schedules/set", {
      path,
      name,
      every_ns: parseInterval(field("every")),
      keep: Number(field("keep")),
    });
    return `Set schedule ${name} of ${path}.`;
  }
  return (
    <Action label="Set schedule" title="Set schedule" confirm="Save" run={run}>
      <Field label="Path" name="path" placeholder="/projects" required />
      <Field
        label="Name"
        name="name"
        placeholder="hourly"
        required
        hint="An existing schedule of this name is replaced."
      />
      <Field label="Interval" name="every" required hint="Such as 30m, 1h or 7d." />
      <Field
        label="Snapshots to keep"
        name="keep"
        type="number"
        min={1}
        required
        hint="The schedule deletes its older snapshots."
      />
    </Action>
  );
}

function RemoveSchedule({ schedule: { path, name } }: { schedule: Schedule }) {
  async function run() {
    await post("schedules/remove", { path, name });
    return `Removed schedule ${name} of ${path}.`;
  }
  return (
    <Action label="Remove" title={`Remove schedule ${name} of ${path}`} destructive run={run}>
      <p>The schedule takes no further snapshots. Its existing snapshots stay.</p>
    </Action>
  );
}
