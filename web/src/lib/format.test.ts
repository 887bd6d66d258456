// Tests the rounding and the units of formatted numbers.
import assert from "node:assert/strict";
import { test } from "node:test";
import { compareNames, formatCount, formatDuration, formatPercent } from "./format.ts";
import { formatRate, formatSize, plural } from "./format.ts";

test("a value that rounds up moves to the next unit", () => {
  const sizes = [0, 999, 1000, 9960, 999_600, 2 ** 31].map(formatSize);
  assert.deepEqual(sizes, ["0 B", "999 B", "1 kB", "10 kB", "1 MB", "2.1 GB"]);
  assert.deepEqual([0.25, 12.4, 999.7, 3400].map(formatRate), ["0.3", "12", "1k", "3.4k"]);
});

test("a duration has at most two units", () => {
  assert.deepEqual(
    [-5, 0.25, 1.5, 42_000, 59_900, 185_000, 3_599_900, 7_800_000, 349_200_000].map(formatDuration),
    ["0 s", "250 µs", "1.5 ms", "42 s", "1 min", "3 min 5 s", "1 h", "2 h 10 min", "4 d 1 h"],
  );
});

test("small shares and counts read naturally", () => {
  assert.deepEqual([0, 0.001, 0.424].map(formatPercent), ["0%", "<1%", "42%"]);
  assert.deepEqual([plural(1, "key"), plural(2000, "key")], ["1 key", "2,000 keys"]);
});

test("digits are grouped in counts, and compared as numbers in names", () => {
  assert.deepEqual([999.5, 12, -1234567].map(formatCount), ["1,000", "12", "-1,234,567"]);
  assert.deepEqual(["m-10", "m-2", "a"].sort(compareNames), ["a", "m-2", "m-10"]);
});
