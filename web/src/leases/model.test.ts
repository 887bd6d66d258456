// Tests the recognition of locks, and the ids and countdowns of leases.
import assert from "node:assert/strict";
import { test } from "node:test";
import { asText, utf8 } from "../lib/bytes.ts";
import * as model from "./model.ts";

const ID = 0x694d5e5b63a74f31n;

test("a key contends only if it ends in the id of its own lease", () => {
  const name = (key: string, lease: bigint) => {
    const found = model.contendedName({ key: utf8(key), lease });
    return found && asText(found);
  };
  assert.equal(name("/locks/a/694d5e5b63a74f31", ID), "/locks/a");
  assert.equal(name("/694d5e5b63a74f31", ID), "");
  assert.equal(name("a/-5", -5n), "a");
  assert.equal(name("a/694d5e5b63a74f31", ID + 1n), undefined);
  assert.equal(name("a694d5e5b63a74f31", ID), undefined);
  assert.equal(name("f31", ID), undefined);
  assert.equal(name("a/0", 0n), undefined);
});

test("the search finds ids that a server chose, but not ordinary numbers", () => {
  const keys = ["a/694d5e5b63a74f31", "a/15e5b63a74f31", "a/123456", "a/0000000000000001"];
  const found = keys.filter((key) => new RegExp(model.CONTENDER_PATTERN).test(key));
  assert.deepEqual(found, keys.slice(0, 2));
});

test("ids are parsed with all 64 bits", () => {
  const good = [" 694D5E5B63A74F31\n", "0x10", "000000000000001f", "-8000000000000000"];
  assert.deepEqual(good.map(model.parseId), [ID, 16n, 31n, -(2n ** 63n)]);
  for (const bad of ["", "0", "g", "1 2", "8000000000000000"]) {
    assert.equal(model.parseId(bad), undefined, bad);
  }
});

test("ids are sorted as numbers, and found by a part, padded, or in decimal", () => {
  const ids = model.sortIds([ID, 31n, 2n, -1n]);
  assert.deepEqual(ids, [-1n, 2n, 31n, ID]);
  assert.deepEqual(model.filterIds(ids, "5E5B"), [ID]);
  assert.deepEqual(model.filterIds(ids, "000000000000001f"), [31n]);
  assert.deepEqual(model.filterIds(ids, String(ID)), [ID]);
  assert.deepEqual(model.filterIds(ids, "x"), []);
});

test("the countdown stays between zero and the reported time", () => {
  const left = [-900, 999, 1000, 60_000].map((elapsed) => model.secondsLeft(10, elapsed));
  assert.deepEqual(left, [10, 10, 9, 0]);
  assert.deepEqual([0, 6, 3600].map(model.refreshDelayMs), [1000, 3000, 10_000]);
  const shown = [0, 3599, 3600, 259_205].map(model.formatCountdown);
  assert.deepEqual(shown, ["0:00", "59:59", "1:00:00", "3 d 0:00:05"]);
});
