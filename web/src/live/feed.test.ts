// Tests where a watch resumes, and what the feed of changes keeps.
import assert from "node:assert/strict";
import { test } from "node:test";
import { rangeResponse, watchResponse } from "../api/etcd.ts";
import { Feed, filtered, MAX_KEY_BYTES, MAX_ROWS, MAX_VALUE_BYTES } from "./feed.ts";

function receive(feed: Feed, revision: number, response: object) {
  feed.receive(watchResponse({ header: { revision }, ...response }), 0);
}

function puts(first: number, count: number, key = "k", value = "") {
  const kv = (i: number) => ({ key: btoa(key), value: btoa(value), mod_revision: first + i });
  return { events: Array.from({ length: count }, (_, i) => ({ kv: kv(i) })) };
}

test("a watch resumes after the last change that it has delivered", () => {
  const feed = new Feed();
  const steps = [
    [10, { created: true }, 11],
    [50, puts(11, 2), 13],
    [60, { created: true }, 13],
    [60, {}, 61],
  ] as const;
  for (const [revision, response, next] of steps) {
    receive(feed, revision, response);
    assert.deepEqual([feed.nextRevision, feed.isRewound], [next, false]);
  }
  receive(feed, 20, { created: true });
  assert.deepEqual([feed.nextRevision, feed.isRewound], [61, true]);
  // The restored cluster overtakes the old one.
  receive(feed, 65, puts(61, 5));
  assert.ok(feed.isRewound);
});

test("a restore shows in the term, in a deletion, or in the sample of a quiet prefix", () => {
  const stored = (mod_revision: number) =>
    rangeResponse({ header: { revision: 7 }, count: 1, kvs: [{ key: btoa("k"), mod_revision }] });
  const feed = new Feed();
  feed.begin({ request: { key: Uint8Array.of(0) }, response: stored(2) });
  receive(feed, 0, { created: true, header: { revision: 7, raft_term: 5 } });
  receive(feed, 9, {});
  const [sample] = feed.witnesses();
  assert.equal(sample?.request.revision, 9);
  assert.deepEqual([sample.agrees(stored(2)), sample.agrees(stored(6))], [true, false]);

  receive(feed, 10, { events: [{ type: "DELETE", kv: { key: btoa("k"), mod_revision: 10 } }] });
  const [deletion] = feed.witnesses();
  assert.equal(deletion?.request.revision, 10);
  assert.deepEqual([deletion.agrees(rangeResponse({})), deletion.agrees(stored(2))], [true, false]);

  assert.ok(!feed.isRewound);
  receive(feed, 0, { created: true, header: { revision: 20, raft_term: 2 } });
  assert.ok(feed.isRewound);
});

test("a revision in fragments is delivered once, wherever the watch breaks", () => {
  const feed = new Feed();
  const part = (...keys: string[]) => keys.flatMap((key) => puts(11, 1, key).events);
  receive(feed, 10, { created: true });
  receive(feed, 11, { events: part("a", "b"), fragment: true });
  assert.equal(feed.nextRevision, 11);
  receive(feed, 12, { created: true });
  receive(feed, 12, { events: part("a"), fragment: true });
  receive(feed, 12, { events: [...part("b", "c"), ...puts(12, 1, "d").events] });
  const keys = feed.kept().map(({ key }) => String.fromCharCode(...key));
  assert.deepEqual([keys, feed.nextRevision], [["d", "c", "b", "a"], 13]);
});

test("a compaction is recorded and skipped, and a refusal ends the watch", () => {
  const feed = new Feed();
  receive(feed, 10, { created: true });
  const compacted = { canceled: true, compact_revision: 40 };
  assert.throws(() => receive(feed, 0, compacted), { kind: "unavailable" });
  assert.deepEqual([feed.missed, feed.nextRevision], [{ from: 11, to: 39 }, 40]);
  const reason = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
  const refused = { created: true, canceled: true, cancel_reason: reason };
  assert.throws(() => receive(feed, 50, refused), { kind: "refused" });
});

test("only the start of the newest changes is kept", () => {
  const feed = new Feed();
  receive(feed, 1000, puts(1, 1000, "k".repeat(2000), "v".repeat(2000)));
  const [newest, ...older] = feed.kept();
  assert.deepEqual([newest?.revision, older.length + 1, feed.received], [1000, MAX_ROWS, 1000]);
  assert.deepEqual(
    [newest?.key.buffer.byteLength, newest?.value.buffer.byteLength, newest?.valueSize],
    [MAX_KEY_BYTES, MAX_VALUE_BYTES, 2000],
  );
});

test("a busy key does not push out a rare match", () => {
  const feed = new Feed();
  feed.filter = { text: "RARE\\r", kind: "" };
  receive(feed, 1, puts(1, 1, "/rare\r"));
  receive(feed, 5001, puts(2, 5000, "/busy"));
  const rows = filtered(feed.kept(), feed.filter);
  assert.deepEqual([rows.length, rows[0]?.revision], [1, 1]);
  // What the filter has hidden is there when it is emptied.
  assert.equal(filtered(feed.kept(), { text: "", kind: "" })[0]?.revision, 5001);
});
