import { ArrowDown, ArrowUp, Search } from "lucide-react";
import { Children, isValidElement, useState, type ReactNode } from "react";

import { count } from "../lib/format";
import { filterRows, sortRows, type SortValue } from "../lib/rows";

export interface Column<Row> {
  title: string;
  cell: (row: Row) => ReactNode;
  /** What the column sorts by, and a filter finds if it is text. The default is the cell's text. */
  value?: (row: Row) => SortValue;
  unsorted?: boolean;
  /** "end" aligns numbers and buttons to the right, and "wrap" lets long text break. */
  layout?: "end" | "wrap";
  width?: string;
}

interface Props<Row> {
  label: string;
  columns: Column<Row>[];
  rows: Row[];
  /** Identifies a row across updates. Rows with buttons need it to keep their dialogs and focus. */
  rowKey?: (row: Row) => string | number;
  selected?: Row;
  pageSize?: number;
  /** Replaces the table if there are no rows. */
  empty?: ReactNode;
}

/** Returns a column of quantities. An undefined one is shown as unknown. */
export function numberColumn<Row>(
  title: string,
  value: (row: Row) => number | undefined,
  format: (n: number) => ReactNode,
  width?: string,
): Column<Row> {
  const cell = (row: Row) => {
    const n = value(row);
    return n === undefined ? unknownValue : format(n);
  };
  return { title, layout: "end", width, value, cell };
}

/** Returns the text among a node's children. It does not render components. */
function textOf(node: ReactNode): string {
  return Children.toArray(node)
    .map((child) => {
      if (isValidElement<{ children?: ReactNode }>(child)) return textOf(child.props.children);
      return typeof child === "string" || typeof child === "number" ? child : "";
    })
    .join(" ");
}

interface Order {
  column: number;
  descending: boolean;
}

function arrange<Row>({ rows, columns }: Props<Row>, filter: string, order?: Order): Row[] {
  const text = (row: Row) =>
    columns
      .flatMap(({ cell, value }) => [textOf(cell(row)), value?.(row)])
      .filter((part) => typeof part === "string")
      .join(" ");
  const matches = filterRows(rows, text, filter);
  const by = order && columns[order.column];
  return by
    ? sortRows(matches, by.value ?? ((row) => textOf(by.cell(row))), order.descending)
    : matches;
}

/** A shorter table has no filter. */
const minRowsToFilter = 6;

export function Table<Row>(props: Props<Row>) {
  const { label, columns, rowKey, selected, pageSize = 50, empty } = props;
  const [wantedPage, setPage] = useState(0);
  const [filter, setFilter] = useState("");
  const [order, setOrder] = useState<Order>();
  if (props.rows.length === 0 && empty) return empty;

  function sortBy(column: number) {
    const descending =
      order?.column === column ? !order.descending : columns[column]?.layout === "end";
    setOrder({ column, descending });
    setPage(0);
  }
  const [Arrow, direction] = order?.descending
    ? ([ArrowDown, "descending"] as const)
    : ([ArrowUp, "ascending"] as const);
  const rows = arrange(props, filter, order);
  const lastPage = Math.max(0, Math.ceil(rows.length / pageSize) - 1);
  const page = Math.min(wantedPage, lastPage);
  const first = page * pageSize;
  const shown = rows.slice(first, first + pageSize);
  return (
    <>
      {(props.rows.length >= minRowsToFilter || filter !== "") && (
        <div className="table-filter muted">
          <Search />
          <input
            type="search"
            aria-label={`Filter ${label}`}
            placeholder="Filter"
            value={filter}
            onChange={(event) => {
              setFilter(event.target.value);
              setPage(0);
            }}
          />
          {filter !== "" && (
            <span role="status">
              {count(rows.length)} of {count(props.rows.length)}
            </span>
          )}
        </div>
      )}
      <div className="table-scroll">
        <table aria-label={label}>
          <thead>
            <tr>
              {columns.map(({ title, layout, width, unsorted }, i) => (
                <th
                  key={i}
                  scope="col"
                  className={layout}
                  style={{ width }}
                  aria-sort={order?.column === i ? direction : undefined}
                >
                  {unsorted ? (
                    title
                  ) : (
                    <button className="sort" onClick={() => sortBy(i)}>
                      {title}
                      {order?.column === i && <Arrow />}
                    </button>
                  )}
                </th>
              ))}
            </tr>
          </thead>
          <tbody>
            {shown.map((row, n) => (
              <tr key={rowKey?.(row) ?? n} className={row === selected ? "selected" : undefined}>
                {columns.map(({ cell, layout }, i) => (
                  <td key={i} className={layout}>
                    {cell(row)}
                  </td>
                ))}
              </tr>
            ))}
          </tbody>
        </table>
      </div>
      {lastPage > 0 && (
        <div className="pager row">
          <span className="muted">
            {count(first + 1)}–{count(first + shown.length)} of {count(rows.length)}
          </span>
          <button disabled={page === 0} onClick={() => setPage(page - 1)}>
            Previous
          </button>
          <button disabled={page === lastPage} onClick={() => setPage(page + 1)}>
            Next
          </button>
        </div>
      )}
    </>
  );
}

/** The content of a cell that has no value. */
export const noValue = <span className="muted">–</span>;

/** The content of a cell whose value no reachable server has. */
export const unknownValue = <span className="muted">unknown</span>;
