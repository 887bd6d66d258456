// Tests the permission checker against a model that looks at every single key.
import assert from "node:assert/strict";
import { test } from "node:test";
import { asText, utf8 } from "../lib/bytes.ts";
import { commandLine } from "../lib/shell.ts";
import {
  grantCommand,
  judge,
  mergeDuplicates,
  requestedKeys,
  shapeOf,
  type Grant,
} from "./rules.ts";

const keys = (key: string, end: string) => ({ key: utf8(key), range_end: utf8(end) });

function grant(role: string, permType: Grant["permType"], key: string, end: string): Grant {
  return { role, permType, ...keys(key, end) };
}

test("a range is shown as a prefix only if it is exactly one", () => {
  const ends = ["", "/a0", "/a1", "/b", "\0"].map((end) => shapeOf(keys("/a/", end)));
  assert.deepEqual(ends, ["key", "prefix", "range", "range", "from"]);
  assert.equal(shapeOf(keys("\0", "\0")), "all");
  assert.equal(shapeOf(keys("", "\0")), "all");
  assert.equal(shapeOf({ key: Uint8Array.of(1, 255), range_end: Uint8Array.of(2) }), "prefix");
});

test("the verdict names the roles that decide, or the first key that is missing", () => {
  const grants = [grant("r", "READ", "a", "c"), grant("s", "READWRITE", "c", "d")];
  assert.deepEqual(judge([], grants, "READ", keys("b", "d")), { isAllowed: true, used: grants });
  const beyond = judge([], grants, "READ", keys("b", "e"));
  assert.deepEqual([beyond.isAllowed, beyond.gap && asText(beyond.gap)], [false, "d"]);
  assert.equal(judge([], grants, "WRITE", keys("b", "")).otherRight?.role, "r");
  assert.equal(judge(["root"], [], "WRITE", keys("b", "\0")).isAllowed, true);
});

test("entries for the same keys are one permission with all their rights", () => {
  const other = grant("r", "WRITE", "a", "");
  const listed = [other, grant("r", "READ", "a", "b"), grant("r", "WRITE", "a", "b")];
  assert.deepEqual(mergeDuplicates(listed), [other, grant("r", "READWRITE", "a", "b")]);
});

test("the empty prefix needs only the keys that can exist", () => {
  const everything = requestedKeys(utf8(""), true);
  assert.ok(judge([], [grant("r", "READ", "\0", "\0")], "READ", everything).isAllowed);
  assert.ok(!judge([], [grant("r", "READ", "\x01", "\0")], "READ", everything).isAllowed);
});

test("every set of three permissions gives the verdict of the model", () => {
  const bounds = ["a", "b", "c"];
  // One key of each stretch that the bounds can tell apart.
  const universe = bounds.flatMap((key) => [key, `${key}\0`]);
  const ranges = bounds.flatMap((key) =>
    ["", "\0", ...bounds.filter((end) => end > key)].map((end) => [key, end] as const),
  );
  const has = ([first, end]: readonly [string, string], key: string) =>
    end === "" ? key === first : key >= first && (end === "\0" || key < end);
  const sets = ranges.flatMap((a) => ranges.flatMap((b) => ranges.map((c) => [a, b, c] as const)));
  for (const [a, b, c] of sets) {
    const grants = [
      grant("a", "READ", ...a),
      grant("b", "READWRITE", ...b),
      grant("c", "WRITE", ...c),
    ];
    for (const wanted of ranges) {
      for (const [right, own] of [["READ", a] as const, ["WRITE", c] as const]) {
        const gap = universe.find((key) => has(wanted, key) && !has(own, key) && !has(b, key));
        const verdict = judge([], grants, right, keys(...wanted));
        assert.deepEqual([verdict.isAllowed, verdict.gap && asText(verdict.gap)], [!gap, gap]);
      }
    }
  }
});

test("each shape has its form of grant-permission", () => {
  const line = (key: string, end: string) =>
    commandLine("etcdctl", grantCommand("r", grant("r", "READ", key, end)))?.split(
      "permission ",
    )[1];
  assert.deepEqual(
    [line("a", ""), line("a", "b"), line("a", "c"), line("a", "\0"), line("\0", "\0")],
    ["r read a", "--prefix r read a", "r read a c", "--from-key r read a", "--prefix r read ''"],
  );
});
