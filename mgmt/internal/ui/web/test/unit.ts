// Tests of the functions that need no browser.

import assert from "node:assert/strict";
import { test } from "node:test";

import { toCSV } from "../src/lib/csv.ts";
import { ago, bytes, duration, percent } from "../src/lib/format.ts";
import { formatByteLimit, parseByteLimit, parseCountLimit } from "../src/lib/parse.ts";
import { filterRows, sortRows } from "../src/lib/rows.ts";
import { printable } from "../src/lib/text.ts";

void test("CSV keeps formulas as text and numbers as numbers", () => {
  const cases: [unknown, string][] = [
    ["=1+1", "'=1+1"],
    [" =1+1", "' =1+1"],
    ["+x", "'+x"],
    ["-1+1", "'-1+1"],
    ["@x", "'@x"],
    ["\t=x", `"'\t=x"`],
    ['=A("x")', `"'=A(""x"")"`],
    ["a,b\nc", '"a,b\nc"'],
    [-1.5, "-1.5"],
    ["-9223372036854775808", "-9223372036854775808"],
    [null, ""],
    [[1, 2], '"[1,2]"'],
  ];
  for (const [value, want] of cases) assert.equal(toCSV([[value, 0]]), `${want},0\r\n`);
});

void test("printable escapes only invisible characters", () => {
  assert.equal(printable("a\u202eb\n\x1b\u2066\ud800"), String.raw`a\u202eb\n\x1b\u2066\ud800`);
  assert.equal(printable('<b>"größe" 日本 🙂'), '<b>"größe" 日本 🙂');
});

void test("limits survive a round trip through a form", () => {
  for (const n of [0, 1, 1025, 3 * 2 ** 20, 2 ** 40 + 1024, 2 ** 50]) {
    assert.equal(parseByteLimit(formatByteLimit(n)), n);
  }
  assert.equal(parseByteLimit(" 1.5 GiB "), 1.5 * 2 ** 30);
  assert.equal(parseCountLimit("2M"), 2_000_000);
});

void test("invalid limits are rejected", () => {
  for (const text of ["big", "-1", "10GB", "0.1", "1constructor", "9999PiB"]) {
    assert.throws(() => parseByteLimit(text), /want a size/, text);
  }
  assert.throws(() => parseCountLimit("2MiB"), /want a number/);
});

void test("quantities are formatted with units", () => {
  const sizes = [0, 0.4, 1023, 1536, 2 ** 40].map(bytes);
  assert.deepEqual(sizes, ["0 B", "0 B", "1023 B", "1.5 KiB", "1 TiB"]);
  assert.deepEqual([0, 999, 1234567, 90e9].map(duration), ["0", "999 ns", "1.23 ms", "1.5 min"]);
  assert.deepEqual([0, 0.001, 0.29, 0.999].map(percent), ["0%", "<1%", "29%", "99%"]);
  assert.deepEqual([ago(1000, 0), ago(0, 150_000)], ["just now", "2 min ago"]);
});

void test("rows sort naturally with unknown values last, and match every word", () => {
  assert.deepEqual(sortRows(["10/0", "2/1"], String, false), ["2/1", "10/0"]);
  assert.deepEqual(
    sortRows([undefined, -1, 0.5, 0.25], (n) => n, true),
    [0.5, 0.25, -1, undefined],
  );
  assert.deepEqual(filterRows(["Node 3 is down", "node 3 is up"], String, " DOWN node"), [
    "Node 3 is down",
  ]);
});
