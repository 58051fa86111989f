import { post, useGet, useStatus } from "../api/client";
import type { ClientLimit, Grant, RateLimit } from "../api/types";
import { Action } from "../components/Action";
import { Field, LinesField } from "../components/Fields";
import { Card, PageHeader } from "../components/Layout";
import { Name } from "../components/Name";
import { Empty, Loaded, NoLeader } from "../components/States";
import { noValue, numberColumn, Table, type Column } from "../components/Table";
import { byteRate, capitalize, count } from "../lib/format";
import { formatByteLimit, parseByteLimit, parseCountLimit } from "../lib/parse";
import { OwnerQuotas } from "./OwnerQuotas";

export function TeamsPage() {
  const leaderless = useStatus().data?.leader === 0;
  return (
    <>
      <PageHeader title="Teams" />
      {leaderless ? (
        <NoLeader what="The grants, limits and quotas are" />
      ) : (
        <>
          <Grants />
          <OwnerQuotas />
          <ClientLimits />
        </>
      )}
    </>
  );
}

function sentence(report: { message: string }): string {
  return `${capitalize(report.message)}.`;
}

function rateColumns<Row extends { limit: RateLimit }>(): Column<Row>[] {
  return [
    numberColumn(
      "Operation limit",
      (row) => row.limit.ops_per_second,
      (n) => (n ? `${count(n)}/s` : noValue),
    ),
    numberColumn(
      "Byte limit",
      (row) => row.limit.bytes_per_second,
      (n) => (n ? byteRate(n) : noValue),
    ),
  ];
}

function RateFields({ limit }: { limit?: RateLimit }) {
  return (
    <>
      <Field
        label="Operations per second"
        name="ops"
        defaultValue={limit?.ops_per_second ? limit.ops_per_second : ""}
        hint="Such as 20k. Leave it empty for no limit."
      />
      <Field
        label="Bytes per second"
        name="bytes"
        defaultValue={formatByteLimit(limit?.bytes_per_second ?? 0)}
        hint="Such as 2GiB. Leave it empty for no limit."
      />
    </>
  );
}

function rateOf(field: (name: string) => string): RateLimit {
  return {
    ops_per_second: parseCountLimit(field("ops")),
    bytes_per_second: parseByteLimit(field("bytes")),
  };
}

function pathColumn(title: string, mode: "rw" | "ro"): Column<Grant> {
  return {
    title,
    layout: "wrap",
    cell: (g) =>
      g[mode].length === 0
        ? noValue
        : g[mode].map((path) => (
            <div key={path}>
              <Name>{path}</Name>
            </div>
          )),
  };
}

function Grants() {
  const grants = useGet("grants");
  return (
    <Card title="Grants" aside={<CreateGrant />}>
      <Loaded resource={grants}>
        {(data) => (
          <Table<Grant>
            label="Grants"
            rows={data.grants}
            rowKey={(g) => g.name}
            pageSize={20}
            empty={<Empty title="No grants">A grant confines machines to some volumes.</Empty>}
            columns={[
              { title: "Name", cell: (g) => g.name },
              pathColumn("Writable", "rw"),
              pathColumn("Read-only", "ro"),
              ...rateColumns<Grant>(),
              {
                title: "Actions",
                unsorted: true,
                layout: "end",
                cell: (g) => (
                  <div className="row">
                    <RemoveGrant name={g.name} />
                    <ChangeGrant grant={g} />
                  </div>
                ),
              },
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}

function GrantFields({ grant }: { grant?: Grant }) {
  return (
    <>
      <LinesField label="Writable paths, one per line" name="rw" lines={grant?.rw} />
      <LinesField label="Read-only paths, one per line" name="ro" lines={grant?.ro} />
      <RateFields limit={grant?.limit} />
    </>
  );
}

/** Omits a list that was not edited, so that a new limit leaves the clients' paths alone. */
function grantOf(field: (name: string) => string, old?: Grant) {
  function paths(mode: "rw" | "ro") {
    const text = field(mode);
    // A line of such a name could be the path of another team.
    if (old?.[mode].some((path) => /[\r\n]/.test(path))) {
      throw new Error(`a path contains a line break: use "cfs admin grant set"`);
    }
    return text === old?.[mode].join("\n")
      ? undefined
      : text.split("\n").filter((line) => line.trim());
  }
  return { rw: paths("rw"), ro: paths("ro"), ...rateOf(field) };
}

function CreateGrant() {
  async function run(field: (name: string) => string) {
    return sentence(await post("grants/create", { name: field("name"), ...grantOf(field) }));
  }
  return (
    <Action label="Create grant" title="Create grant" run={run}>
      <Field
        label="Name"
        name="name"
        required
        hint={
          <>
            Machines enrol with a token from <code>cfs admin token create --grant NAME</code>.
          </>
        }
      />
      <GrantFields />
    </Action>
  );
}

function ChangeGrant({ grant }: { grant: Grant }) {
  async function run(field: (name: string) => string) {
    return sentence(await post("grants/set", { name: grant.name, ...grantOf(field, grant) }));
  }
  return (
    <Action label="Change" title={`Change grant ${grant.name}`} confirm="Save" run={run}>
      <GrantFields grant={grant} />
    </Action>
  );
}

function RemoveGrant({ name }: { name: string }) {
  const run = async () => sentence(await post("grants/remove", { name }));
  return (
    <Action label="Remove" title={`Remove grant ${name}`} destructive run={run}>
      <p>
        Its machines lose access within seconds, and its tokens are deleted. A new grant of this
        name does not admit them again. The files stay.
      </p>
    </Action>
  );
}

function ClientLimits() {
  const limits = useGet("limits");
  return (
    <Card title="Client limits" aside={<SetLimit />}>
      <Loaded resource={limits}>
        {(data) => (
          <Table<ClientLimit>
            label="Client limits"
            rows={data.limits}
            rowKey={(l) => l.key}
            pageSize={20}
            empty={<Empty title="No client limits">A limit slows one mount or gateway.</Empty>}
            columns={[
              { title: "Key", cell: (l) => <code>{l.key}</code> },
              ...rateColumns<ClientLimit>(),
              {
                title: "Actions",
                unsorted: true,
                layout: "end",
                cell: (l) => (
                  <div className="row">
                    <RemoveLimit client={l} />
                    <SetLimit client={l} />
                  </div>
                ),
              },
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}

function SetLimit({ client }: { client?: ClientLimit }) {
  async function run(field: (name: string) => string) {
    const key = client?.key ?? field("key").trim();
    return sentence(await post("limits/set", { key, ...rateOf(field) }));
  }
  return (
    <Action
      label={client ? "Change" : "Limit a client"}
      title={client ? `Change limit of ${client.key}` : "Limit a client"}
      confirm="Save"
      run={run}
    >
      {!client && (
        <Field
          label="Key"
          name="key"
          required
          hint={
            <>
              Its ID, from <code>cfs admin sessions</code>.
            </>
          }
        />
      )}
      <RateFields limit={client?.limit} />
    </Action>
  );
}

function RemoveLimit({ client: { key } }: { client: ClientLimit }) {
  const run = async () =>
    sentence(await post("limits/set", { key, ops_per_second: 0, bytes_per_second: 0 }));
  return (
    <Action label="Remove" title={`Remove limit of ${key}`} destructive run={run}>
      <p>If the client has a grant, the limit of that grant still applies.</p>
    </Action>
  );
}
