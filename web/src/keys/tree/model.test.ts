// Tests the tree against a server that has one very large level.

import assert from "node:assert/strict";
import { test } from "node:test";
import { ancestors } from "../key.ts";
import { type Lister, type Page, PAGE_ENTRIES, Tree, WINDOW_ENTRIES_MAX } from "./model.ts";

const LARGE = Array.from({ length: 30_000 }, (_, n) => `/big/${String(n).padStart(5, "0")}`);

function listerOf(keys: string[]): Lister {
  return async (prefix, start, limit) => {
    const below = keys.filter((key) => key.startsWith(prefix));
    const name = (key: string) => key.slice(0, key.indexOf("/", prefix.length) + 1) || key;
    const names = [...new Set(below.filter((key) => key >= start).map(name))];
    const entries = names
      .slice(0, limit)
      .map((key) => ({ key, isDirectory: key.includes("/", prefix.length), keys: 1, bytes: 0 }));
    return { entries, next: names[limit] ?? "", keys: below.length };
  };
}

const outline = (tree: Tree) => tree.rows.map((row) => (row.kind === "entry" ? row.id : row.kind));

test("a separator may have several characters", () => {
  assert.deepEqual(ancestors("a:::b::c", "::"), ["a::", "a:::b::"]);
  assert.deepEqual(ancestors("//", "/"), ["/", "//"]);
});

test("a key and a directory of the same name have their own rows", async () => {
  const tree = new Tree(listerOf(["/a", "/a/", "/a/x", "plain"]), "/");
  assert.equal(await tree.reveal("/a/", false), "d/a/");
  assert.equal(await tree.reveal("/a/", true), "k/a/");
  assert.deepEqual(outline(tree), ["d/", "k/a", "d/a/", "k/a/", "k/a/x", "kplain"]);
  tree.close("/");
  assert.deepEqual(outline(tree), ["d/", "kplain"]);
});

test("a jump moves the window instead of loading the entries before it", async () => {
  const tree = new Tree(listerOf(LARGE), "/");
  assert.equal(await tree.reveal("/big/25", false), "k/big/25000");
  assert.deepEqual(outline(tree).slice(1, 4), ["d/big/", "earlier", "k/big/25000"]);
  assert.equal(tree.rows.length, PAGE_ENTRIES + 4);
  assert.equal(await tree.reveal("/big/none", false), "d/big/");
  assert.equal(outline(tree)[3], "k/big/25000");
  assert.equal(await tree.reveal("/big/00007", true), "k/big/00007");
});

test("a full window moves on without skipping an entry", async () => {
  const tree = new Tree(listerOf(LARGE), "/");
  await tree.reveal("/big/", false);
  while (outline(tree).at(-1) === "more") await tree.more("/big/");
  assert.equal(outline(tree).at(-2), `k${LARGE[WINDOW_ENTRIES_MAX - 1]}`);
  await tree.more("/big/");
  assert.deepEqual(outline(tree).slice(2, 4), ["earlier", `k${LARGE[WINDOW_ENTRIES_MAX]}`]);
});

test("a late answer does not replace a newer one, and an error keeps the rows", async () => {
  const requests: { answer: (page: Page) => void; fail: (error: Error) => void }[] = [];
  const tree = new Tree(() => new Promise((answer, fail) => requests.push({ answer, fail })), "/");
  const page = (key: string) => listerOf([key])("", "", 1);
  const loads = [tree.open(""), tree.refresh()];
  requests[1]?.answer(await page("new"));
  requests[0]?.answer(await page("old"));
  await Promise.all(loads);
  const failing = tree.refresh();
  requests[2]?.fail(new Error("no leader"));
  await failing;
  assert.deepEqual(outline(tree), ["knew", "error"]);
});
