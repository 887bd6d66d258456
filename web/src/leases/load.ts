// Loads leases and searches for locks. Every load is bounded, and reports how far it got.
import { useMemo, useRef } from "preact/hooks";
import { api, toApiError, type FindMatch, type KeyValue } from "../api/index.ts";
import { compareBytes, concatBytes, prefixEnd, showBytes, utf8 } from "../lib/bytes.ts";
import { useLoad, type Load } from "../lib/load.ts";
import { CONTENDER_PATTERN, contendedName, refreshDelayMs, sortIds } from "./model.ts";

export const REFRESH_MS = 4000;

/** A list that takes more leases or keys than this to load is not refreshed automatically. */
const MAX_POLLED_ITEMS = 5000;
/** The keys of a lease are refreshed along with its time only if there are at most this many. */
const MAX_POLLED_KEYS = 500;
/** More keys, and refused ones, are requested again after this time. */
const MAX_KEYS_AGE_MS = 60_000;
/** A transaction may have 128 operations by default. */
const KEYS_PER_READ = 100;
/** etcd reveals a key's lease only together with its value, so larger keys are not examined. */
const MAX_EXAMINED_BYTES = 16_384;
const MAX_SEARCH_REQUESTS = 20;
const MAX_SAMPLE_REQUESTS = 5;
const LOCKS_PER_PAGE = 15;

const EMPTY = new Uint8Array();

/** Like `useLoad`, but refreshes only while the result says that loading it is cheap. */
export function usePolled<T extends { isCheap: boolean }>(
  load: (signal: AbortSignal) => Promise<T>,
  dependencies: unknown[],
): Load<T> {
  const isCheap = useRef(true);
  const loadAndNote = async (signal: AbortSignal) => {
    const result = await load(signal);
    isCheap.current = result.isCheap;
    return result;
  };
  return useLoad(loadAndNote, dependencies, {
    refreshMs: isCheap.current ? REFRESH_MS : undefined,
  });
}

export interface LeaseList {
  ids: bigint[];
  isCheap: boolean;
  /** Set if the user may not list leases: `ids` then come from `examined` of the readable keys. */
  sample?: { examined: number; keys: number };
}

export async function listLeases(signal: AbortSignal): Promise<LeaseList> {
  try {
    const { leases } = await api.leases({}, signal);
    return { ids: sortIds(leases.map(({ ID }) => ID)), isCheap: leases.length <= MAX_POLLED_ITEMS };
  } catch (thrown) {
    if (toApiError(thrown).kind !== "refused") throw thrown;
    return sampleLeases(signal);
  }
}

async function sampleLeases(signal: AbortSignal): Promise<LeaseList> {
  const ids = new Set<bigint>();
  const sample = { examined: 0, keys: 0 };
  let start: Uint8Array = EMPTY;
  for (let requests = 0; requests < MAX_SAMPLE_REQUESTS; requests++) {
    const page = await findKeys(EMPTY, "^", start, signal);
    for (const { lease } of page.kvs) if (lease !== 0n) ids.add(lease);
    sample.examined += page.matches.length - page.skipped;
    sample.keys = page.keys;
    start = page.next;
    if (!start.length) break;
  }
  return { ids: sortIds(ids), isCheap: sample.keys <= KEYS_PER_READ, sample };
}

/** Finds one page of keys by a regular expression, and reads those that are small enough. */
async function findKeys(
  prefix: Uint8Array,
  pattern: string,
  start: Uint8Array,
  signal: AbortSignal,
) {
  const request = { prefix, pattern: utf8(pattern), is_regex: true, start, limit: KEYS_PER_READ };
  const page = await api.find(request, signal);
  const small = page.matches.filter(({ bytes }) => bytes <= MAX_EXAMINED_BYTES);
  return { ...page, kvs: await read(small, signal), skipped: page.matches.length - small.length };
}

async function read(matches: FindMatch[], signal: AbortSignal): Promise<KeyValue[]> {
  if (!matches.length) return [];
  const success = matches.map(({ key }) => ({ request_range: { key } }));
  const { responses } = await api.txn({ success }, signal);
  return responses.flatMap((response) => response.response_range?.kvs ?? []);
}

export interface Lease {
  /** The seconds that were left at `measuredAt`. Negative if the lease does not exist. */
  ttl: number;
  grantedTtl: number;
  /** A time of `performance.now()`. */
  measuredAt: number;
  /** In key order. Undefined if they were not requested, or if the user may not read them all. */
  keys: Uint8Array[] | undefined;
}

export async function getLease(ID: bigint, keys: boolean, signal?: AbortSignal): Promise<Lease> {
  try {
    const lease = await api.timeToLive({ ID, keys }, signal);
    return {
      ttl: lease.TTL,
      grantedTtl: lease.grantedTTL,
      measuredAt: performance.now(),
      keys: keys ? lease.keys.sort(compareBytes) : undefined,
    };
  } catch (thrown) {
    if (!keys || toApiError(thrown).kind !== "refused") throw thrown;
    return getLease(ID, false, signal);
  }
}

/** Loads a lease, and keeps its time up to date. */
export function useLease(id: bigint, withKeys: boolean): Load<Lease> {
  const last = useMemo<{ lease?: Lease; keysAt: number }>(() => ({ keysAt: 0 }), [id, withKeys]);
  const load = async (signal: AbortSignal) => {
    const known = performance.now() - last.keysAt < MAX_KEYS_AGE_MS ? last.lease : undefined;
    // Asking for refused keys each time would fill the audit log.
    const reusesKeys = known && (!known.keys || known.keys.length > MAX_POLLED_KEYS);
    const fresh = await getLease(id, withKeys && !reusesKeys, signal);
    if (!reusesKeys) last.keysAt = fresh.measuredAt;
    last.lease = reusesKeys ? { ...fresh, keys: known.keys } : fresh;
    return last.lease;
  };
  const ttl = last.lease?.ttl ?? 0;
  return useLoad(load, [id, withKeys], { refreshMs: ttl < 0 ? REFRESH_MS : refreshDelayMs(ttl) });
}

export interface LockSearch {
  names: Uint8Array[];
  /** Where the search continues. Empty if it has reached the last key. */
  next: Uint8Array;
  /** The number of keys with the prefix. */
  keys: number;
  isCheap: boolean;
}

export const queuePrefix = (name: Uint8Array) => concatBytes(name, utf8("/"));

/** Finds the names of locks and elections with the prefix, from the key `start` on. */
export async function findLocks(
  prefix: Uint8Array,
  start: Uint8Array,
  signal: AbortSignal,
): Promise<LockSearch> {
  const names = new Map<string, Uint8Array>();
  let [next, keys, searched] = [start, 0, 0];
  const result = () => {
    return { names: [...names.values()], next, keys, isCheap: searched <= MAX_POLLED_ITEMS };
  };
  for (let requests = 0; requests < MAX_SEARCH_REQUESTS; requests++) {
    const page = await findKeys(prefix, CONTENDER_PATTERN, next, signal);
    [next, keys, searched] = [page.next, page.keys, searched + page.searched];
    for (const kv of page.kvs) {
      const name = contendedName(kv);
      if (!name || names.has(showBytes(name))) continue;
      if (names.size === LOCKS_PER_PAGE) return { ...result(), next: kv.key };
      names.set(showBytes(name), name);
      // The rest of a long queue cannot reveal another lock that is independent of this one.
      const end = prefixEnd(queuePrefix(name));
      if (next.length && compareBytes(end, next) > 0) next = end;
    }
    if (!next.length) break;
  }
  return result();
}
