import { History } from "lucide-react";
import { useState } from "react";

import { useGet } from "../api/client";
import type { ClusterEvent } from "../api/types";
import { Select } from "../components/Fields";
import { Badge, Notice, type Tone } from "../components/Indicators";
import { Card, PageHeader } from "../components/Layout";
import { Name } from "../components/Name";
import { Empty, Loaded } from "../components/States";
import { Table } from "../components/Table";
import { dateTime } from "../lib/format";

const tones: Record<string, Tone> = {
  failure: "bad",
  election: "info",
  command: "neutral",
  change: "neutral",
  client: "warn",
};
const kinds = ["", ...Object.keys(tones)].map((kind): [string, string] => [kind, kind || "all"]);

function describe({ text, dir, path, caller }: ClusterEvent) {
  return (
    <>
      <Name>{dir ? `${path ?? `inode ${dir}`}: ${text}` : text}</Name>
      {caller && (
        <p className="muted">
          by <Name>{caller}</Name>
        </p>
      )}
    </>
  );
}

export function EventsPage() {
  const [kind, setKind] = useState("");
  const history = useGet("events", { kind }, { refreshInterval: 5000 });
  return (
    <>
      <PageHeader title="Events">
        <Select label="Kind" value={kind} options={kinds} onChange={setKind} />
      </PageHeader>
      <Loaded resource={history}>
        {({ events, silent }) => (
          <Card title="History">
            {silent.length > 0 && (
              <Notice tone="info">
                The latest events of {silent.map(({ node }) => `node ${node}`).join(" and ")} may be
                missing.
              </Notice>
            )}
            <Table
              label="Events"
              rows={events}
              rowKey={(e) => `${e.node}/${e.time}`}
              pageSize={25}
              empty={<Empty icon={History} title="No events" />}
              columns={[
                {
                  title: "Time",
                  width: "170px",
                  value: (e) => Date.parse(e.time),
                  cell: (e) => dateTime(e.time),
                },
                {
                  title: "Kind",
                  width: "100px",
                  cell: (e) => <Badge tone={tones[e.kind]}>{e.kind}</Badge>,
                },
                { title: "Event", layout: "wrap", cell: describe },
                { title: "Recorded by", width: "110px", cell: (e) => `node ${e.node}` },
              ]}
            />
          </Card>
        )}
      </Loaded>
    </>
  );
}
