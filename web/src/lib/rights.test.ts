// Tests which actions are offered to whom.
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Grant } from "../access/rules.ts";
import { prefixRange, utf8 } from "./bytes.ts";
import { rightsOf } from "./rights.ts";

const prefix = (text: string) => prefixRange(utf8(text));
const grants: Grant[] = [
  { role: "r", permType: "READWRITE", ...prefix("/a/") },
  { role: "r", permType: "READ", ...prefix("/b/") },
  { role: "r", permType: "WRITE", ...prefix("/c/") },
];
const withRole = (role: string) => ({ isLoading: false, account: { roles: [role], grants } });

test("a restricted user is offered only the keys that they may write", () => {
  const { writeObstacle, createObstacle } = rightsOf(withRole("r"), false);
  assert.equal(writeObstacle(prefix("/a/")), undefined);
  assert.ok(writeObstacle(prefix("/b/")) && writeObstacle(prefix("/")));
  const prefixes = ["", "/", "/a/x", "/a0", "/b/", "/c/"];
  const offered = prefixes.filter((text) => !createObstacle(utf8(text)));
  assert.deepEqual(offered, ["", "/", "/a/x"]);
});

test("a lease is offered only if all of its keys are known to be writable", () => {
  const { leaseObstacle } = rightsOf(withRole("r"), false);
  assert.equal(leaseObstacle([]) ?? leaseObstacle([utf8("/a/1")]), undefined);
  assert.ok(leaseObstacle([utf8("/a/1"), utf8("/b/1")]) && leaseObstacle(undefined));
  assert.equal(rightsOf(withRole("root"), false).leaseObstacle(undefined), undefined);
});

test("administration is offered unless something is known to prevent it", () => {
  assert.equal(rightsOf(withRole("root"), false).adminObstacle, undefined);
  assert.equal(rightsOf({ isLoading: false }, false).adminObstacle, undefined);
  assert.ok(rightsOf(withRole("r"), false).adminObstacle);
  assert.ok(rightsOf(withRole("root"), true).adminObstacle);
  assert.ok(rightsOf({ isLoading: true }, false).adminObstacle);
});
