import { Trash2 } from "lucide-react";

import { onDemand, useGet } from "../api/client";
import type { DeletedRecord } from "../api/types";
import { formValues } from "../components/Fields";
import { Notice } from "../components/Indicators";
import { Card, PageHeader } from "../components/Layout";
import { Name } from "../components/Name";
import { RefreshButton } from "../components/RefreshButton";
import { Empty, Loaded } from "../components/States";
import { noValue, Table, type Column } from "../components/Table";
import { dateTime } from "../lib/format";
import { href, useRoute } from "../lib/route";

const columns: Column<DeletedRecord>[] = [
  { title: "Time", value: (r) => Date.parse(r.time), cell: (r) => dateTime(r.time) },
  { title: "Event", cell: (r) => r.event },
  { title: "Path", layout: "wrap", width: "20%", cell: (r) => <Name>{r.path}</Name> },
  {
    title: "New path",
    layout: "wrap",
    cell: (r) => (r.new_path ? <Name>{r.new_path}</Name> : noValue),
  },
  { title: "User", cell: (r) => (r.uid === null ? noValue : `uid ${r.uid}`) },
  { title: "Client", layout: "wrap", cell: (r) => <Name>{r.client}</Name> },
  {
    title: "Restore with",
    layout: "wrap",
    width: "25%",
    cell: (r) => (
      <>
        {r.restore && <Name>{r.restore}</Name>}
        {r.warning && <div>{r.warning}</div>}
        {!r.snapshot && "no snapshot"}
      </>
    ),
  },
];

export function DeletedPage() {
  const path = useRoute().params.get("path") ?? "";
  const found = useGet("deleted", { path, limit: 500 }, onDemand);
  return (
    <>
      <PageHeader title="Deleted files">
        <form
          onSubmit={(event) => {
            event.preventDefault();
            location.hash = href("deleted", { path: formValues(event.currentTarget)("path") });
          }}
        >
          <label className="select">
            <span>At or below</span>
            <input key={path} name="path" defaultValue={path} placeholder="/" />
          </label>
        </form>
        <RefreshButton resources={[found]} />
      </PageHeader>
      <Loaded resource={found}>
        {({ records, more, gaps }) => (
          <Card title="Removals, replacements and renames">
            {gaps.map((gap) => (
              <Notice key={gap.from + gap.reason} tone="info">
                Records are missing from {dateTime(gap.from)} to {dateTime(gap.to)}:{" "}
                <Name>{gap.reason}</Name>.
              </Notice>
            ))}
            {more && (
              <Notice tone="info">There are older records. Enter a path further down.</Notice>
            )}
            <Table
              label="Deleted files"
              rows={records}
              pageSize={25}
              empty={<Empty icon={Trash2} title="No records in the last 30 days" />}
              columns={columns}
            />
          </Card>
        )}
      </Loaded>
    </>
  );
}
