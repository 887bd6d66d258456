// The reads and guarded writes that the Keys page needs, in terms that hide the JSON encoding.

import type { Key } from "./key.ts";

export interface Entry {
  key: Key;
  value: Uint8Array;
  createRevision: number;
  modRevision: number;
  version: number;
  /** 0 if the key has no lease. */
  lease: bigint;
}

/** A condition on `mod_revision`, which is 0 for a key that does not exist. */
export interface KeyGuard {
  key: Key;
  revision: number;
}

/** The keys from `from` to before `to`. As in the API, a `to` of "\0" means no end. */
export interface Span {
  from: Key;
  to: Key;
}

export type Guard = KeyGuard | (Span & { revisionMax: number });

export type Write =
  { put: Key; value: Uint8Array; lease: bigint | "keep" } | { delete: Key } | { deleteSpan: Span };

export interface Scan {
  prefix: Key;
  start: Key;
  limit: number;
  /** 0 for the latest. */
  revision: number;
}

export interface ScanPage {
  /** The latest revision of the store. */
  revision: number;
  /** The number of keys from the start of the page to the end of the prefix. */
  count: number;
  /** etcd 3.7 tells a key's lease only together with its value. */
  entries: Pick<Entry, "key" | "modRevision">[];
}

export interface Store {
  scan(scan: Scan, signal: AbortSignal): Promise<ScanPage>;
  /** Reads the keys in one transaction, by default at the latest revision. */
  read(keys: Key[], revision?: number): Promise<(Entry | undefined)[]>;
  /** Applies all writes if all guards hold. Otherwise it applies none, and returns undefined. */
  commit(
    guards: Guard[],
    writes: Write[],
  ): Promise<{ deleted: number; revision: number } | undefined>;
}

/** Whether a write was rejected because it names a lease that has ended. */
export function isLeaseMissing(error: unknown): boolean {
  return error instanceof Error && error.message === "requested lease not found";
}

/** The limit of the server that a transaction exceeded, if that is why it failed. */
export function exceededLimit(error: unknown): "operations" | "bytes" | undefined {
  const message = error instanceof Error ? error.message : "";
  if (message.includes("too many operations")) return "operations";
  return /too large|larger than max/.test(message) ? "bytes" : undefined;
}
