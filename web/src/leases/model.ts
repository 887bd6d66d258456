// Lease ids, the countdown, and the key layout of locks and elections.
//
// A contender for the lock or election NAME puts the key NAME/LEASE, with its lease's id in
// hexadecimal, and attaches the key to that lease. The oldest key under NAME/ wins.
import type { KeyValue } from "../api/index.ts";
import { equalBytes, utf8 } from "../lib/bytes.ts";
import { formatId } from "../lib/format.ts";

/**
 * Matches keys that end in a lease id that a server has chosen. Shorter ids would also match every
 * key that ends in a number.
 */
export const CONTENDER_PATTERN = "/[1-9a-f][0-9a-f]{11,15}$";

const MIN_REFRESH_MS = 1000;
const MAX_REFRESH_MS = 10_000;

/** The name of the lock or election that the key contends for, if it has that layout. */
export function contendedName({ key, lease }: Pick<KeyValue, "key" | "lease">) {
  const suffix = utf8(`/${formatId(lease)}`);
  const isContender = lease !== 0n && equalBytes(key.subarray(-suffix.length), suffix);
  return isContender ? key.subarray(0, -suffix.length) : undefined;
}

/** The name of the lock or election below `name` that the key belongs to, if there is one. */
export function nestedName(kv: Pick<KeyValue, "key" | "lease">, name: Uint8Array) {
  const own = contendedName(kv);
  return own && own.length > name.length ? own : undefined;
}

/** Parses an id as etcdctl prints it. A client may have chosen a negative id. */
export function parseId(text: string): bigint | undefined {
  const [, sign, digits] = /^(-?)(?:0x)?([0-9a-f]+)$/i.exec(text.trim()) ?? [];
  if (!digits) return undefined;
  const id = BigInt(`0x${digits}`) * (sign ? -1n : 1n);
  return id !== 0n && id === BigInt.asIntN(64, id) ? id : undefined;
}

export function sortIds(ids: Iterable<bigint>): bigint[] {
  return [...BigInt64Array.from(ids).sort()];
}

/** The ids that contain the text in hexadecimal, or that equal it in decimal, as JSON has them. */
export function filterIds(ids: bigint[], filter: string): bigint[] {
  const text = filter.trim().toLowerCase();
  if (!text) return ids;
  const decimal = /^-?\d+$/.test(text) ? BigInt(text) : undefined;
  const exact = parseId(text);
  return ids.filter((id) => id === exact || id === decimal || formatId(id).includes(text));
}

/** The whole seconds that are left of `ttl`, which the server reported `elapsedMs` ago. */
export function secondsLeft(ttl: number, elapsedMs: number): number {
  return Math.max(0, ttl - Math.max(0, Math.floor(elapsedMs / 1000)));
}

/** When to ask again: before the countdown of a lease that its client renews can reach zero. */
export function refreshDelayMs(ttl: number): number {
  return Math.min(MAX_REFRESH_MS, Math.max(MIN_REFRESH_MS, ttl * 500));
}

/** "0:42", "59:59", "1:00:00", "3 d 0:00:05". Seconds stay visible, so that every lease ticks. */
export function formatCountdown(seconds: number): string {
  const twoDigits = (value: number) => String(Math.floor(value) % 60).padStart(2, "0");
  if (seconds < 3600) return `${Math.floor(seconds / 60)}:${twoDigits(seconds)}`;
  const clock = `${Math.floor(seconds / 3600) % 24}:${twoDigits(seconds / 60)}:${twoDigits(seconds)}`;
  return seconds < 86_400 ? clock : `${Math.floor(seconds / 86_400)} d ${clock}`;
}
