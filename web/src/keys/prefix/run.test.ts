// Tests operations on a prefix against a store in memory that enforces etcd's rules.

import assert from "node:assert/strict";
import { test } from "node:test";
import { ApiError, errorFromBody } from "../../api/error.ts";
import { keyBytes, toKey } from "../key.ts";
import type { Entry, Guard, Scan, Span, Store, Write } from "../store.ts";
import type { Operation, Plan } from "./plan.ts";
import { preview } from "./preview.ts";
import { notStarted, run } from "./run.ts";

const INVALID_ARGUMENT = 3;

class MemoryStore implements Store {
  entries = new Map<string, Entry>();
  revision = 1;
  operationsMax = 128;
  bytesMax = Infinity;
  commits = 0;
  beforeCommit = () => {};
  afterCommit = () => {};

  constructor(values: Record<string, string>) {
    for (const [key, value] of Object.entries(values)) this.put(key, value);
  }

  put(key: string, value: string, lease = 0n) {
    const revisions = { modRevision: ++this.revision, createRevision: 1, version: 1 };
    this.entries.set(key, { key, value: keyBytes(value), lease, ...revisions });
  }

  get values() {
    return Object.fromEntries([...this.entries].map(([key, { value }]) => [key, toKey(value)]));
  }

  under(prefix: string): Entry[] {
    const entries = [...this.entries.values()].filter(({ key }) => key.startsWith(prefix));
    return entries.sort((a, b) => (a.key < b.key ? -1 : 1));
  }

  within({ from, to }: Span): Entry[] {
    return this.under("").filter(({ key }) => key >= from && key < to);
  }

  async scan({ prefix, start, limit }: Scan) {
    const rest = this.under(prefix).filter(({ key }) => key >= start);
    return { revision: this.revision, count: rest.length, entries: rest.slice(0, limit) };
  }

  async read(keys: string[]) {
    this.reject(keys.length > this.operationsMax, "too many operations in txn request");
    return keys.map((key) => this.entries.get(key));
  }

  async commit(guards: Guard[], writes: Write[]) {
    this.beforeCommit();
    const operations = Math.max(guards.length, writes.length);
    this.reject(operations > this.operationsMax, "too many operations in txn request");
    const bytes = writes.reduce((sum, write) => sum + ("put" in write ? write.value.length : 0), 0);
    this.reject(bytes > this.bytesMax, "request is too large");
    const names = writes.map((write) => Object.values(write)[0]);
    this.reject(new Set(names).size < names.length, "duplicate key given in txn request");
    const holds = (guard: Guard) =>
      "key" in guard
        ? (this.entries.get(guard.key)?.modRevision ?? 0) === guard.revision
        : this.within(guard).every(({ modRevision }) => modRevision <= guard.revisionMax);
    if (!guards.every(holds)) return undefined;
    let deleted = 0;
    for (const write of writes) {
      if ("put" in write) this.put(write.put, toKey(write.value), write.lease as bigint);
      else if ("delete" in write) deleted += Number(this.entries.delete(write.delete));
      else
        for (const { key } of this.within(write.deleteSpan)) deleted += +this.entries.delete(key);
    }
    this.commits += 1;
    this.afterCommit();
    return { deleted, revision: ++this.revision };
  }

  private reject(isInvalid: boolean, message: string) {
    if (isInvalid) throw new ApiError("failed", message, INVALID_ARGUMENT);
  }
}

function plan(store: Store, operation: Operation, source: string, target = "", overwrites = false) {
  return preview(store, { operation, source, target, overwrites }, new AbortController().signal);
}

function execute(store: Store, planned: Plan, signal = new AbortController().signal) {
  return run(store, planned, { signal, onProgress: () => {} });
}

function numbered(prefix: string, count: number, value = "v"): Record<string, string> {
  return Object.fromEntries(Array.from({ length: count }, (_, n) => [`${prefix}${n}`, value + n]));
}

test("overlapping prefixes give the result of moving all keys at once", async () => {
  const words = (length: number): string[] =>
    length === 0 ? [""] : ["", ...words(length - 1).flatMap((word) => [`a${word}`, `b${word}`])];
  const values = Object.fromEntries(words(4).map((word) => [`/${word}`, `was ${word}`]));
  const prefixes = words(2).map((word) => `/${word}`);
  for (const source of prefixes) {
    for (const target of prefixes.filter((other) => other !== source)) {
      const moved = Object.keys(values).filter((key) => key.startsWith(source));
      for (const operation of ["copy", "rename"] as const) {
        const expected = { ...values };
        if (operation === "rename") for (const key of moved) delete expected[key];
        for (const key of moved) expected[target + key.slice(source.length)] = values[key] ?? "";
        const store = new MemoryStore(values);
        await execute(store, await plan(store, operation, source, target, true));
        assert.deepEqual(store.values, expected, `${operation} ${source} to ${target}`);
      }
      // Without overwriting, every value must survive.
      const store = new MemoryStore(values);
      const report = await execute(store, await plan(store, "rename", source, target));
      assert.equal(report.counts.done, report.total);
      assert.deepEqual(Object.values(store.values).sort(), Object.values(values).sort());
    }
  }
});

test("keys that change after the preview are neither lost nor overwritten", async () => {
  const store = new MemoryStore({ ...numbered("a/", 6), "b/1": "old" });
  const planned = await plan(store, "rename", "a/", "b/", true);
  store.put("a/new", "added");
  store.put("b/1", "theirs");
  store.put("b/2", "theirs");
  store.entries.delete("a/3");
  // This change falls between the read of the value and the transaction.
  store.beforeCommit = () => store.put("a/0", "late");
  const { counts } = await execute(store, planned);
  assert.deepEqual([counts.done, counts.changed], [2, 4]);
  const kept = { "a/0": "late", "a/1": "v1", "a/2": "v2", "a/new": "added" };
  const targets = { "b/1": "theirs", "b/2": "theirs", "b/4": "v4", "b/5": "v5" };
  assert.deepEqual(store.values, { ...kept, ...targets });
});

test("a deletion is one transaction, which passes over the keys that have changed", async () => {
  const store = new MemoryStore({ ...numbered("a/", 1500), ...numbered("b/", 200) });
  assert.equal((await execute(store, await plan(store, "delete", "a/"))).counts.done, 1500);
  assert.equal(store.commits, 1);
  const planned = await plan(store, "delete", "b/");
  store.put("b/7", "changed");
  store.put("b/new", "added");
  const { counts } = await execute(store, planned);
  assert.deepEqual([counts.done, counts.changed], [199, 2]);
  assert.deepEqual(store.values, { "b/7": "changed", "b/new": "added" });
  assert.equal(store.commits, 2);
});

test("a deletion whose spans exceed a limit goes in batches", async () => {
  const store = new MemoryStore(numbered("a/", 100));
  const planned = await plan(store, "delete", "a/");
  const changed = Object.fromEntries(Array.from({ length: 9 }, (_, n) => [`a/${n + 1}5`, "new"]));
  for (const key of Object.keys(changed)) store.put(key, "new");
  store.operationsMax = 8;
  const firstRevision = store.revision + 1;
  const report = await execute(store, planned);
  assert.deepEqual(store.values, changed);
  assert.deepEqual([report.counts.done, report.counts.changed, notStarted(report)], [91, 9, 0]);
  assert.equal(report.firstRevision, firstRevision);
});

test("batches adapt to the server's limits, and leases are kept", async () => {
  const store = new MemoryStore(numbered("a/", 5100, "x".repeat(40)));
  store.put("a/huge", "x".repeat(500));
  store.put("a/leased", "x", 7n);
  Object.assign(store, { operationsMax: 10, bytesMax: 100 });
  const report = await execute(store, await plan(store, "rename", "a/", "b/"));
  assert.deepEqual(report.counts, {
    done: 5101,
    changed: 0,
    "too large": 1,
    "lease ended": 0,
    unknown: 0,
  });
  assert.deepEqual(
    store.under("a/").map(({ key }) => key),
    ["a/huge"],
  );
  assert.match(String(report.error), /request is too large/);
  assert.equal(store.entries.get("b/leased")?.lease, 7n);
});

test("a stop, a refusal and a lost answer are reported exactly", async () => {
  for (const ending of ["stop", "refusal", "lost answer"]) {
    const store = new MemoryStore(numbered("a/", 100));
    const controller = new AbortController();
    store.beforeCommit = () => {
      if (store.commits === 2 && ending === "refusal") throw new ApiError("refused", "denied", 7);
    };
    store.afterCommit = () => {
      if (store.commits === 2 && ending === "stop") controller.abort();
      if (store.commits === 3) throw new ApiError("disconnected", "no answer");
    };
    const report = await execute(store, await plan(store, "rename", "a/", "b/"), controller.signal);
    assert.equal(report.counts.unknown > 0, ending === "lost answer");
    assert.equal(report.error === undefined, ending === "stop");
    assert.ok(notStarted(report) > 0);
    assert.equal(notStarted(report), store.under("a/").length);
    for (const step of report.steps) {
      assert.equal(store.entries.has(step.source), !report.outcomes.has(step));
    }
  }
});

test("a full database is reported exactly, whether it has applied the request or not", async () => {
  for (const moment of ["beforeCommit", "afterCommit"] as const) {
    const store = new MemoryStore(numbered("a/", 100));
    store[moment] = () => {
      const message = "etcdserver: mvcc: database space exceeded";
      if (store.commits === 2) throw errorFromBody({ code: 8, message });
    };
    const report = await execute(store, await plan(store, "rename", "a/", "b/"));
    assert.equal((report.error as ApiError).kind, "full");
    assert.equal(report.counts.done, store.under("b/").length);
    assert.equal(notStarted(report), store.under("a/").length);
  }
});

test("impossible targets are rejected in the preview", async () => {
  const store = new MemoryStore({ "a/": "1" });
  await assert.rejects(plan(store, "copy", "a/", "a/"), /equal/);
  await assert.rejects(plan(store, "copy", "a/", ""), /empty/);
});
