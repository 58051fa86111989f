import { Boxes, Monitor, Users } from "lucide-react";

import { useGet, useStatus } from "../api/client";
import type { Activity, Rates, Status } from "../api/types";
import { Badge, Notice } from "../components/Indicators";
import { Card, PageHeader } from "../components/Layout";
import { Name } from "../components/Name";
import { Empty, Failure, Loading, NoLeader } from "../components/States";
import { numberColumn, Table, type Column } from "../components/Table";
import { ago, byteRate, count, plural } from "../lib/format";

/** The ID under which a client reports the users that it does not count separately. */
const otherUsers = 2 ** 32 - 1;
/** A client sends two heartbeats a second. */
const silentMS = 2000;

interface Measured {
  rates: Rates | null;
}

const rateColumns = [
  numberColumn<Measured>("Operations/s", (row) => row.rates?.ops_per_second, count, "12%"),
  numberColumn<Measured>("Read", (row) => row.rates?.read_bytes_per_second, byteRate, "12%"),
  numberColumn<Measured>("Write", (row) => row.rates?.write_bytes_per_second, byteRate, "12%"),
];

const clientsColumn: Column<{ clients: string[] }> = {
  title: "Clients",
  layout: "wrap",
  value: ({ clients }) => clients.join(" "),
  cell: ({ clients }) => (
    <Name>{clients.length > 3 ? plural(clients.length, "client") : clients.join(", ")}</Name>
  ),
};

function busiestFirst<Row extends Measured>(rows: Row[]): Row[] {
  return rows.toSorted((a, b) => (b.rates?.ops_per_second ?? -1) - (a.rates?.ops_per_second ?? -1));
}

export function ClientsPage() {
  const { data, error } = useGet("clients");
  const status = useStatus().data;
  // Old rates would mislead, so an outage replaces them.
  return (
    <>
      <PageHeader title="Clients" />
      {status?.leader === 0 ? (
        <NoLeader what="The clients are" />
      ) : error ? (
        <Failure error={error} />
      ) : data ? (
        <Connected activity={data} />
      ) : (
        <Loading />
      )}
      {status && status.vanished.length > 0 && (
        <Card title="Vanished">
          <Table<Status["vanished"][number]>
            label="Vanished"
            rows={status.vanished}
            columns={[
              { title: "Name", layout: "wrap", cell: (p) => <Name>{p.name}</Name> },
              { title: "Kind", cell: (p) => <Name>{p.kind}</Name> },
              numberColumn("Last seen", (p) => Date.parse(p.since), ago),
            ]}
          />
        </Card>
      )}
    </>
  );
}

function Connected({ activity: { clients, jobs, users, seconds } }: { activity: Activity }) {
  const unmeasured = clients.filter(({ rates }) => !rates).length;
  return (
    <>
      <Card title="Connected" aside={<span className="muted">Rates of the last {seconds} s</span>}>
        <Table
          label="Clients"
          rows={busiestFirst(clients)}
          rowKey={(c) => c.session}
          pageSize={20}
          empty={<Empty icon={Monitor} title="No client is connected" />}
          columns={[
            {
              title: "Name",
              layout: "wrap",
              cell: (c) => (
                <div className="row">
                  <Name>{c.name}</Name>
                  {c.silent_ms > silentMS && <Badge tone="warn">silent</Badge>}
                </div>
              ),
            },
            { title: "Kind", cell: (c) => <Name>{c.kind}</Name> },
            { title: "Address", cell: (c) => <Name>{c.addr}</Name> },
            { title: "Version", cell: (c) => <Name>{c.version}</Name> },
            { title: "Session", layout: "end", cell: (c) => c.session },
            ...rateColumns,
          ]}
        />
      </Card>
      <Card title="Active jobs">
        <Table<Activity["jobs"][number]>
          label="Active jobs"
          rows={busiestFirst(jobs)}
          rowKey={(j) => j.job}
          pageSize={20}
          empty={<Empty icon={Boxes} title="No job is active" />}
          columns={[
            { title: "Job", layout: "wrap", cell: (j) => <Name>{j.job}</Name> },
            { title: "User", cell: (j) => (j.uid === otherUsers ? "several" : `uid ${j.uid}`) },
            clientsColumn,
            numberColumn(
              "Threads waiting",
              (j) => j.waiting,
              (n) => n.toFixed(2),
            ),
            ...rateColumns,
          ]}
        />
      </Card>
      <Card title="Active users">
        {unmeasured > 0 && (
          <Notice tone="info">
            The users of {plural(unmeasured, "client")} are unknown. Older and silent clients report
            none.
          </Notice>
        )}
        <Table<Activity["users"][number]>
          label="Active users"
          rows={busiestFirst(users)}
          rowKey={(u) => u.uid}
          pageSize={20}
          empty={<Empty icon={Users} title="No activity is reported" />}
          columns={[
            { title: "User", cell: (u) => (u.uid === otherUsers ? "all others" : `uid ${u.uid}`) },
            clientsColumn,
            ...rateColumns,
          ]}
        />
      </Card>
    </>
  );
}
