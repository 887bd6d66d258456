// Tests the points and the lines of the charts.
import assert from "node:assert/strict";
import { test } from "node:test";
import { overviewResponse } from "../api/explorer.ts";
import { addSample, latency, MAX_AGE_MS, measured, rate } from "./samples.ts";
import type { Measure, Sample } from "./samples.ts";
import { linePath, roundTop } from "./scale.ts";

type Poll = [seconds: number, counters?: object];

function record(...polls: Poll[]): Sample[] {
  return polls.reduce((samples: Sample[], [seconds, counters]) => {
    const members = [{ member: { ID: 1 }, counters }];
    return addSample(samples, overviewResponse({ members }), seconds * 1000);
  }, []);
}

function values(measure: Measure, ...polls: Poll[]) {
  return measured(record(...polls), 1n, measure).map(({ value }) => value ?? "gap");
}

test("a restart, a missing answer and a long pause each leave a gap", () => {
  const rates = values(
    rate("applied"),
    [0, { applied: 0, reads: 9 }],
    [2, { applied: 10, reads: 9 }],
    [4, { applied: 5000, reads: 1 }],
    [6],
    [8, { applied: 5010, reads: 1 }],
    [60, { applied: 5020, reads: 1 }],
    [64, { applied: 5024, reads: 1 }],
  );
  assert.deepEqual(rates, ["gap", 5, "gap", "gap", "gap", "gap", 1]);
});

test("an interval without operations has no latency", () => {
  const busy = { wal_syncs: 4, wal_sync_us: 6000 };
  const means = values(latency("wal_syncs", "wal_sync_us"), [0, {}], [2, busy], [4, busy]);
  assert.deepEqual(means, ["gap", 1.5, "gap"]);
});

test("old samples are dropped, and so are those ahead of a clock that was set back", () => {
  assert.equal(record([0], [2], [MAX_AGE_MS / 1000 + 1]).length, 2);
  assert.equal(record([10], [12], [11]).length, 2);
});

test("a line is interrupted at a gap, below a round top", () => {
  assert.deepEqual([0, 0.35, 7, 100, 101, 810].map(roundTop), [1, 0.4, 8, 100, 200, 1000]);
  const points = [0, 10, undefined, 5].map((value, time) => ({ time, value }));
  const path = linePath({ start: 0, end: 4, top: 10 }, points);
  assert.equal(path, "M0.00 100.00h0L25.00 0.00M75.00 50.00h0");
});
