// Sorting and filtering of a table's rows.

/** What a cell is sorted by. An undefined value is unknown, and comes last in both directions. */
export type SortValue = string | number | undefined;

const collator = new Intl.Collator("en", { numeric: true });

export function sortRows<Row>(
  rows: Row[],
  value: (row: Row) => SortValue,
  descending: boolean,
): Row[] {
  return rows
    .map((row) => ({ row, key: value(row) }))
    .sort(({ key: a }, { key: b }) => {
      if (a === undefined || b === undefined)
        return Number(a === undefined) - Number(b === undefined);
      const order =
        typeof a === "number" && typeof b === "number"
          ? a - b
          : collator.compare(String(a), String(b));
      return descending ? -order : order;
    })
    .map(({ row }) => row);
}

/** Returns the rows whose text has every word of the filter, ignoring case. */
export function filterRows<Row>(rows: Row[], text: (row: Row) => string, filter: string): Row[] {
  const words = filter.toLowerCase().match(/\S+/g);
  if (!words) return rows;
  return rows.filter((row) => {
    const lower = text(row).toLowerCase();
    return words.every((word) => lower.includes(word));
  });
}
