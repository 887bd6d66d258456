// Collects the changes of a prefix, one for each revision, from a watch that starts in the past.
//
// A watch does not say when it has caught up, so the list is never final: it grows as events arrive.

import { ApiError, errorFromBody } from "../../api/error.ts";
import { api, type KeyEvent } from "../../api/index.ts";
import { credentials, noteError } from "../../api/transport.ts";
import { prefixRange } from "../../lib/bytes.ts";
import { type Key, keyBytes, toKey } from "../key.ts";

/** The most changes on one page. */
const CHANGES_MAX = 100;
/** A replay transfers the values too, so it goes further back only on request. */
const FIRST_REVISIONS = 10_000;
const WIDENING = 10;
/** Revision 1 is the empty store. */
const FIRST_CHANGE = 2;

export interface Change {
  revision: number;
  /** The longest prefix that its keys share. */
  shared: Key;
  counts: { created: number; changed: number; deleted: number };
}

/** A number of revisions of the cluster that ends at `last`, or at the present. */
export interface Period {
  revisions: number;
  last?: number;
}

export const RECENT: Period = { revisions: FIRST_REVISIONS };

export interface Replay {
  /** The newest changes of the period, oldest first. */
  changes: Change[];
  /** The revision at which the watch started. */
  first: number;
  last: number;
  isCompacted: boolean;
  isTruncated: boolean;
}

function add(replay: Replay, { type, kv }: KeyEvent) {
  const key = toKey(kv.key);
  let change = replay.changes.at(-1);
  if (change?.revision !== kv.mod_revision) {
    change = {
      revision: kv.mod_revision,
      shared: key,
      counts: { created: 0, changed: 0, deleted: 0 },
    };
    if (replay.changes.push(change) > CHANGES_MAX) {
      replay.changes.shift();
      replay.isTruncated = true;
    }
  }
  change.counts[type === "DELETE" ? "deleted" : kv.version === 1 ? "created" : "changed"] += 1;
  while (!key.startsWith(change.shared)) change.shared = change.shared.slice(0, -1);
}

/** The period that has the changes before those of `replay`, if there can be any. */
export function olderPeriod(period: Period, replay: Replay): Period | undefined {
  const oldest = replay.changes[0]?.revision;
  if (oldest && replay.isTruncated) return { ...period, last: oldest - 1 };
  if (replay.isCompacted || replay.first <= FIRST_CHANGE) return undefined;
  return { ...period, revisions: period.revisions * WIDENING };
}

/** Whether the keys differ before and after the replay's revisions. It then finds a change. */
export async function differs(prefix: Key, { first, last }: Replay, signal: AbortSignal) {
  if (first > last) return false;
  const range = { ...prefixRange(keyBytes(prefix)), keys_only: true, limit: 1 };
  const before = await api.range({ ...range, revision: first - 1, count_only: true }, signal);
  const after = await api.range({ ...range, revision: last, min_mod_revision: first }, signal);
  return after.kvs.length > 0 || after.count !== before.count;
}

/** Passes the list to `show` whenever it grows. Returns at the first change after the period. */
export async function replayChanges(
  prefix: Key,
  { revisions, last }: Required<Period>,
  show: (replay: Replay) => void,
  signal: AbortSignal,
) {
  const range = prefixRange(keyBytes(prefix));
  let start: number | undefined = Math.max(FIRST_CHANGE, last - revisions + 1);
  for (let isCompacted = false; start !== undefined; isCompacted = true) {
    const replay: Replay = { changes: [], first: start, last, isCompacted, isTruncated: false };
    const request = { ...range, start_revision: replay.first, fragment: true };
    start = undefined;
    for await (const response of api.watch(request, signal)) {
      if (response.compact_revision > 0) {
        // Undoing a change needs the revision before it.
        start = response.compact_revision + 1;
        break;
      }
      if (response.canceled) {
        const message = response.cancel_reason || "the watch was cancelled";
        throw noteError(errorFromBody({ message }), credentials.token);
      }
      const events = response.events.filter(({ kv }) => kv.mod_revision <= last);
      for (const event of events) add(replay, event);
      show({ ...replay });
      if (events.length < response.events.length || replay.first > last) return;
    }
  }
  throw new ApiError("unavailable", "the server closed the stream");
}
