// Tests the averages over Top's reports.
import assert from "node:assert/strict";
import { test } from "node:test";
import { topResponse } from "../api/explorer.ts";
import { showBytes } from "../lib/bytes.ts";
import { average, type Column } from "./traffic.ts";

test("rates are averages over all reports, also for a row that only one of them has", () => {
  const a = { name: btoa("/a/"), writes: 8 };
  const b = { name: btoa("/b/"), reads: 20 };
  const reports = [
    { interval_ms: 1000, total: a, prefixes: [a], slowest: [{ duration_us: 5 }] },
    { interval_ms: 3000, total: a, prefixes: [b, a], slowest: [{ duration_us: 9 }] },
  ].map(topResponse);
  const rows = (order?: Column) =>
    average(reports, order).prefixes.map(
      (row) => `${showBytes(row.name)} ${row.writes} ${row.reads}`,
    );
  assert.deepEqual(rows(), ["/b/ 0 5", "/a/ 4 0"]);
  assert.deepEqual(rows("writes"), ["/a/ 4 0", "/b/ 0 5"]);
  const { total, slowest } = average(reports);
  assert.deepEqual([total?.writes, slowest[0]?.duration_us], [4, 9]);
});
