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
];
const withRole = (role: string) => ({ isLoading: false, account: { roles: [role], grants } });

test("a restricted user is offered only the keys that they may write", () => {
  const { writeObstacle, createObstacle } = rightsOf(withRole("r"), false);
  assert.equal(writeObstacle({ key: utf8("/a/1") }, prefix("/a/")), undefined);
  assert.ok(writeObstacle(prefix("/a/"), prefix("/b/")) && writeObstacle(prefix("/")));
  const offered = ["", "/", "/a/x", "/a0", "/b/"].filter((text) => !createObstacle(utf8(text)));
  assert.deepEqual(offered, ["", "/", "/a/x"]);
});

test("administration is offered unless something is known to prevent it", () => {
  assert.equal(rightsOf(withRole("root"), false).adminObstacle, undefined);
  assert.equal(rightsOf({ isLoading: false }, false).adminObstacle, undefined);
  assert.ok(rightsOf(withRole("r"), false).adminObstacle);
  assert.ok(rightsOf(withRole("root"), true).adminObstacle);
  assert.ok(rightsOf({ isLoading: true }, false).adminObstacle);
});
