// Implements the page's reads and writes with the API.

import { api, type Compare, type KeyValue, type Operation } from "../api/index.ts";
import { prefixEnd } from "../lib/bytes.ts";
import { type Key, keyBytes, toKey } from "./key.ts";
import { browse } from "./quorum.ts";
import type { Entry, Guard, Span, Store, Write } from "./store.ts";
import type { Lister } from "./tree/model.ts";

function toEntry(kv: KeyValue): Entry {
  const { value, version, lease, create_revision: createRevision, mod_revision: modRevision } = kv;
  return { key: toKey(kv.key), value, version, lease, createRevision, modRevision };
}

function toRange({ from, to }: Span) {
  return { key: keyBytes(from), range_end: keyBytes(to) };
}

function toCompare(guard: Guard): Compare {
  if ("key" in guard) {
    const key = keyBytes(guard.key);
    return { key, target: "MOD", result: "EQUAL", mod_revision: guard.revision };
  }
  const range = toRange(guard);
  return { ...range, target: "MOD", result: "LESS", mod_revision: guard.revisionMax + 1 };
}

function toOperation(write: Write): Operation {
  if ("delete" in write) return { request_delete_range: { key: keyBytes(write.delete) } };
  if ("deleteSpan" in write) return { request_delete_range: toRange(write.deleteSpan) };
  const lease = write.lease === "keep" ? { ignore_lease: true } : { lease: write.lease };
  return { request_put: { key: keyBytes(write.put), value: write.value, ...lease } };
}

export const cluster: Store = {
  async scan({ prefix, start, limit, revision }, signal) {
    const range = { key: keyBytes(start || "\0"), range_end: prefixEnd(keyBytes(prefix)) };
    const page = await api.range({ ...range, limit, revision, keys_only: true }, signal);
    return { revision: page.header.revision, count: page.count, entries: page.kvs.map(toEntry) };
  },
  async read(keys, revision) {
    const success = keys.map((key) => ({ request_range: { key: keyBytes(key), revision } }));
    const { responses } = await api.txn({ success });
    return responses.map(({ response_range }) => response_range?.kvs.map(toEntry)[0]);
  },
  async commit(guards, writes) {
    const request = { compare: guards.map(toCompare), success: writes.map(toOperation) };
    const { header, succeeded, responses } = await api.txn(request);
    const deleted = responses.reduce((sum, r) => sum + (r.response_delete_range?.deleted ?? 0), 0);
    return succeeded ? { deleted, revision: header.revision } : undefined;
  },
};

export async function readKey(key: Key, signal?: AbortSignal): Promise<Entry | undefined> {
  return (await api.range({ key: keyBytes(key) }, signal)).kvs.map(toEntry)[0];
}

/** Like `readKey`, for a view. It also works without a quorum. */
export async function viewKey(key: Key, signal: AbortSignal): Promise<Entry | undefined> {
  return (await browse(api.range, { key: keyBytes(key) }, signal)).kvs.map(toEntry)[0];
}

export function lister(separator: Key, signal: AbortSignal): Lister {
  return async (prefix, start, limit) => {
    const level = { prefix: keyBytes(prefix), separator: keyBytes(separator) };
    const page = await browse(api.list, { ...level, start: keyBytes(start), limit }, signal);
    const entries = page.entries.map(({ key, is_directory: isDirectory, keys, bytes }) => ({
      key: toKey(key),
      isDirectory,
      keys,
      bytes,
    }));
    return { entries, next: toKey(page.next), keys: page.keys };
  };
}
