import type { GetReply, Resource } from "../api/client";
import { Advice } from "../components/Advice";
import { Meter } from "../components/Indicators";
import { Card } from "../components/Layout";
import { Name } from "../components/Name";
import { Empty, Loaded } from "../components/States";
import { numberColumn, Table } from "../components/Table";
import { bytes } from "../lib/format";

type Account = GetReply<"space">;
type Part = Pick<Account["parts"][number], "title" | "bytes">;

/** Shows what holds the space on the devices, and what would free it. */
export function SpaceAccount({ account }: { account: Resource<Account> }) {
  return (
    <div className="split">
      <Card title="On the devices" aside={account.data && <CountState account={account.data} />}>
        <Loaded resource={account}>{(data) => <Parts account={data} />}</Loaded>
      </Card>
      {account.data && (
        <Card title="Ways to free space">
          <Actions account={account.data} />
        </Card>
      )}
    </div>
  );
}

function CountState({ account }: { account: Account }) {
  const facts = [
    account.counted_ns > 0 && `counted ${new Date(account.counted_ns / 1e6).toLocaleString()}`,
    account.estimated && "from a sample",
    account.counting_percent !== null && `new count at ${Math.floor(account.counting_percent)}%`,
  ];
  return <span className="muted">{facts.filter(Boolean).join(", ")}</span>;
}

function signedBytes(n: number): string {
  return n < 0 ? `−${bytes(-n)}` : bytes(n);
}

function Parts({ account }: { account: Account }) {
  const total = account.device_bytes;
  const sum: Part = { title: "total", bytes: total };
  return (
    <Table<Part>
      label="On the devices"
      rows={[...account.parts, sum]}
      columns={[
        { title: "Held by", layout: "wrap", cell: (part) => part.title },
        numberColumn("Size", (part) => part.bytes ?? undefined, signedBytes),
        {
          title: "Share",
          unsorted: true,
          width: "32%",
          cell: (part) =>
            part !== sum &&
            part.bytes !== null &&
            total !== null && (
              <Meter kind="share" label="Share" value={Math.max(0, part.bytes)} max={total} />
            ),
        },
      ]}
    />
  );
}

function Actions({ account }: { account: Account }) {
  const counted = account.counted_ns > 0;
  return (
    <Table<Account["actions"][number]>
      label="Ways to free space"
      rows={account.actions}
      empty={<Empty title={counted ? "Only live files hold space" : "Not counted yet"} />}
      columns={[
        {
          title: "Action",
          layout: "wrap",
          value: (action) => action.holder,
          cell: (action) => (
            <>
              <strong>
                <Name>{action.holder}</Name>
              </strong>
              <Advice>{action.step}</Advice>
            </>
          ),
        },
        numberColumn("Holds", (action) => action.held_bytes, bytes),
        numberColumn("Frees alone", (action) => action.frees_bytes, bytes),
      ]}
    />
  );
}
