// Loads the sizes of one level.

import { api, type UsageEntry, type UsageResponse } from "../../api/index.ts";
import { type Key, keyBytes, toKey } from "../key.ts";
import { browse } from "../quorum.ts";

const ENTRIES_MAX = 100;
const LARGEST_KEYS = 20;

export function totalBytes({ live_bytes, history_bytes }: UsageEntry): number {
  return live_bytes + history_bytes;
}

/**
 * Most keys begin with the separator, which would make the top level a single tile. The entries of
 * that directory therefore take its place.
 */
export async function loadUsage(prefix: Key, separator: Key, signal: AbortSignal) {
  const level = (prefix: Key, largest: number) => {
    const request = { prefix: keyBytes(prefix), separator: keyBytes(separator), largest };
    return browse(api.usage, { ...request, limit: ENTRIES_MAX }, signal);
  };
  const usage = await level(prefix, LARGEST_KEYS);
  const others = usage.entries.filter(({ key }) => toKey(key) !== separator);
  if (prefix !== "" || others.length === usage.entries.length) return usage;
  const inner = await level(separator, 0);
  const entries = [...inner.entries, ...others].sort((a, b) => totalBytes(b) - totalBytes(a));
  return { ...usage, entries, total_entries: usage.total_entries - 1 + inner.total_entries };
}

/** The sum of the entries beyond the limit, if there are any. */
export function remainder({
  entries,
  total,
  total_entries,
}: UsageResponse): UsageEntry | undefined {
  if (total_entries <= entries.length) return undefined;
  const rest = (name: "keys" | "live_bytes" | "history_bytes") =>
    Math.max(0, total[name] - entries.reduce((sum, entry) => sum + entry[name], 0));
  const sums = { live_bytes: rest("live_bytes"), history_bytes: rest("history_bytes") };
  return { ...total, ...sums, keys: rest("keys") };
}
