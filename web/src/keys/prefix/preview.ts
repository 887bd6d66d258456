// Lists the keys that an operation on a prefix would affect.

import { formatCount } from "../../lib/format.ts";
import type { Key } from "../key.ts";
import type { ScanPage, Store } from "../store.ts";
import { type Listed, type Plan, planTransfer, type Request } from "./plan.ts";
import { withEntries } from "./values.ts";

/** The most keys that one operation handles one by one. Their names are held in memory. */
export const KEYS_MAX = 250_000;
/** The most bytes of an undo, an export or an import, which hold their values in memory. */
export const BYTES_MAX = 256_000_000;
const PAGE_KEYS = 5000;
/** A deletion is one request for the whole range, so its preview needs only a sample. */
const SAMPLE_KEYS = 1000;

export class TooManyKeys extends Error {
  constructor(count: number) {
    super(
      `The prefix has ${formatCount(count)} keys, and the console handles at most ` +
        `${formatCount(KEYS_MAX)} one by one. Choose a longer prefix.`,
    );
  }
}

/** All keys with the prefix at `revision`, or at the latest revision if that is 0. */
export async function listAll(store: Store, prefix: Key, revision: number, signal: AbortSignal) {
  const keys: ScanPage["entries"] = [];
  for (let start = prefix; ;) {
    const page = await store.scan({ prefix, start, limit: PAGE_KEYS, revision }, signal);
    if (page.count > KEYS_MAX) throw new TooManyKeys(page.count);
    revision ||= page.revision;
    for (const { key, modRevision } of page.entries) keys.push({ key, modRevision });
    const last = page.entries.at(-1);
    if (last === undefined || page.count <= page.entries.length) return { revision, keys };
    start = `${last.key}\0`;
  }
}

/** A key whose lease has changed since the listing has a new revision, so the run skips it. */
async function withLeases(store: Store, keys: ScanPage["entries"], signal: AbortSignal) {
  const listed: Listed[] = [];
  for await (const [item, entry] of withEntries(store, keys, 0, signal)) {
    listed.push({ ...item, lease: entry?.lease ?? 0n });
  }
  return listed;
}

export async function preview(store: Store, request: Request, signal: AbortSignal): Promise<Plan> {
  const prefix = request.source;
  if (request.operation === "delete") {
    const scan = { prefix, start: prefix, limit: SAMPLE_KEYS, revision: 0 };
    const { revision, count, entries } = await store.scan(scan, signal);
    const steps = entries.map((entry) => ({
      source: entry.key,
      sourceRevision: entry.modRevision,
    }));
    return { ...request, revision, total: count, steps, conflicts: [] };
  }
  if (request.target === prefix) throw new Error("The two prefixes are equal. Choose another one.");
  const { revision, keys } = await listAll(store, prefix, 0, signal);
  if (request.target === "" && keys[0]?.key === prefix) {
    throw new Error("One key equals the prefix, and its new name would be empty. Choose a prefix.");
  }
  const existing = await listAll(store, request.target, revision, signal);
  const targets = new Set(keys.map(({ key }) => request.target + key.slice(prefix.length)));
  const taken = existing.keys.filter(({ key }) => targets.has(key));
  const sources = await withLeases(store, keys, signal);
  return planTransfer(request, revision, sources, await withLeases(store, taken, signal));
}
