import { Download, Play, SquareTerminal } from "lucide-react";
import { useEffect, useRef, useState } from "react";

import { ApiError, post } from "../api/client";
import type { QueryResult } from "../api/types";
import { IndexState } from "../components/IndexState";
import { Notice } from "../components/Indicators";
import { Card, PageHeader } from "../components/Layout";
import { Name } from "../components/Name";
import { asError, Empty, Failure, Loading } from "../components/States";
import { Table } from "../components/Table";
import { toCSV, valueText } from "../lib/csv";
import { duration, plural } from "../lib/format";
import { printable } from "../lib/text";
import { useSession } from "../session";

const examples = {
  "Largest files":
    "SELECT path, size, uid, mtime\nFROM files\nWHERE type = 'file'\nORDER BY size DESC\nLIMIT 20",
  "By extension":
    "SELECT extension, count(*) AS files, sum(size) AS bytes\nFROM files\nWHERE type = 'file'\nGROUP BY extension\nORDER BY bytes DESC\nLIMIT 20",
  "Recently changed":
    "SELECT path, size, mtime\nFROM files\nWHERE type = 'file'\nORDER BY mtime DESC\nLIMIT 20",
  Columns: "DESCRIBE files",
};

// The text survives navigation and an expired session.
const storageKey = "sql";
const maxRows = 10_000;

type Run =
  | { state: "idle" }
  | { state: "running" }
  | { state: "failed"; error: Error }
  | { state: "done"; result: QueryResult; tookNS: number };

export function SQLPage() {
  const [sql, setSQL] = useState(sessionStorage.getItem(storageKey) ?? examples["Largest files"]);
  const [run, setRun] = useState<Run>({ state: "idle" });
  const { identity } = useSession();
  const request = useRef<AbortController>(null);
  useEffect(() => sessionStorage.setItem(storageKey, sql), [sql]);
  useEffect(() => () => request.current?.abort(), []);

  function cancel() {
    request.current?.abort();
    setRun({ state: "idle" });
  }

  async function execute() {
    cancel();
    const { signal } = (request.current = new AbortController());
    const start = performance.now();
    setRun({ state: "running" });
    try {
      const result = await post("query", { sql, max_rows: maxRows }, signal);
      setRun({ state: "done", result, tookNS: (performance.now() - start) * 1e6 });
    } catch (thrown) {
      if (!signal.aborted) setRun({ state: "failed", error: asError(thrown) });
    }
  }

  const exampleButtons = (
    <div className="row" role="group" aria-label="Examples">
      {Object.entries(examples).map(([name, text]) => (
        <button key={name} className="small" onClick={() => setSQL(text)}>
          {name}
        </button>
      ))}
    </div>
  );
  return (
    <>
      <PageHeader title="SQL console">
        <IndexState />
      </PageHeader>
      <Card title="Query" aside={exampleButtons}>
        <div className="card-body stack">
          <textarea
            aria-label="SQL"
            rows={6}
            spellCheck={false}
            value={sql}
            onChange={(event) => setSQL(event.target.value)}
            onKeyDown={(event) => {
              if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) void execute();
            }}
          />
          <div className="row">
            <button className="primary" onClick={() => void execute()}>
              <Play />
              Run
            </button>
            {run.state === "running" && <button onClick={cancel}>Cancel</button>}
            <span className="muted">
              <kbd>Ctrl</kbd> + <kbd>Enter</kbd> runs the query. The view <code>files</code> has the
              files that uid {identity.uid} can list.
            </span>
          </div>
        </div>
      </Card>
      <Card title="Result" aside={run.state === "done" && <Summary {...run} />}>
        <Outcome run={run} />
      </Card>
    </>
  );
}

function download({ columns, rows }: QueryResult) {
  const csv = toCSV([columns.map(({ name }) => name), ...rows]);
  const link = document.createElement("a");
  link.href = URL.createObjectURL(new Blob([csv], { type: "text/csv;charset=utf-8" }));
  link.download = "query.csv";
  link.click();
  URL.revokeObjectURL(link.href);
}

function Summary({ result, tookNS }: { result: QueryResult; tookNS: number }) {
  return (
    <div className="row">
      <span className="muted" role="status">
        {plural(result.rows.length, "row")} in {duration(tookNS)}
      </span>
      <button onClick={() => download(result)}>
        <Download />
        Download CSV
      </button>
    </div>
  );
}

function Outcome({ run }: { run: Run }) {
  switch (run.state) {
    case "idle":
      return (
        <Empty icon={SquareTerminal} title="No result yet">
          Run a query, or start from an example.
        </Empty>
      );
    case "running":
      return <Loading text="Running the query…" />;
    case "done":
      return <Rows result={run.result} />;
    case "failed":
      if (!(run.error instanceof ApiError) || run.error.code !== "invalid")
        return <Failure error={run.error} />;
      return (
        <Notice tone="bad">
          <pre>{run.error.message.split("\n").map(printable).join("\n")}</pre>
        </Notice>
      );
  }
}

const numericType = /^(U?(TINY|SMALL|BIG|HUGE)INT|U?INTEGER|FLOAT|DOUBLE|DECIMAL\(.*\))$/;

function Rows({ result }: { result: QueryResult }) {
  return (
    <>
      {result.truncated && (
        <Notice tone="warn">
          The table and the CSV file have only the first {plural(result.rows.length, "row")}. Use{" "}
          <code>cfs query</code> for larger results.
        </Notice>
      )}
      <Table<unknown[]>
        label="Result"
        rows={result.rows}
        empty={<Empty title="The query returned no rows" />}
        columns={result.columns.map(({ name, type }, i) => ({
          title: printable(name),
          layout: numericType.test(type) ? "end" : type === "VARCHAR" ? "wrap" : undefined,
          value: (row) =>
            row[i] === null
              ? undefined
              : numericType.test(type)
                ? Number(row[i])
                : valueText(row[i]),
          cell: (row) =>
            row[i] === null ? (
              <span className="muted">NULL</span>
            ) : (
              <Name>{valueText(row[i])}</Name>
            ),
        }))}
      />
    </>
  );
}
