import { post } from "../api/client";
import type { Health } from "../api/types";
import { Action } from "../components/Action";
import { Field } from "../components/Fields";
import { Card } from "../components/Layout";
import { Name } from "../components/Name";
import { noValue, Table } from "../components/Table";
import { capitalize } from "../lib/format";

const hourNS = 3600e9;

export function MuteAction({ code }: { code: string }) {
  return (
    <Action
      label="Mute"
      title={`Mute ${code}`}
      run={async (field) => {
        const for_ns = Math.round(Number(field("hours")) * hourNS);
        return (await post("health/mute", { code, for_ns, note: field("note") })).text;
      }}
    >
      <p>Every warning with this code is hidden, and its alert does not fire.</p>
      <Field
        label="Hours"
        name="hours"
        type="number"
        min={1}
        defaultValue={24}
        hint="Leave it empty for a permanent mute."
      />
      <Field label="Note" name="note" />
    </Action>
  );
}

export function Mutes({ health }: { health: Health }) {
  const hidden = (code: string) => health.reasons.find((reason) => reason.code === code)?.text;
  const text = (value?: string) => (value ? <Name>{value}</Name> : noValue);
  return (
    <Card title="Muted warnings">
      <Table
        label="Muted warnings"
        rows={health.mutes}
        rowKey={(mute) => mute.code}
        columns={[
          { title: "Check", cell: (mute) => <strong>{mute.code}</strong> },
          { title: "Hides", cell: (mute) => text(capitalize(hidden(mute.code) ?? "")) },
          {
            title: "Expires",
            value: (mute) => mute.until_ns || Infinity,
            cell: (mute) =>
              mute.until_ns ? new Date(mute.until_ns / 1e6).toLocaleString() : "never",
          },
          { title: "Note", cell: (mute) => text(mute.note) },
          {
            title: "Actions",
            unsorted: true,
            layout: "end",
            cell: ({ code }) => (
              <Action
                label="Unmute"
                title={`Unmute ${code}`}
                run={async () => (await post("health/unmute", { code })).text}
              >
                <p>Its warnings are shown again, and its alert can fire.</p>
              </Action>
            ),
          },
        ]}
      />
    </Card>
  );
}
