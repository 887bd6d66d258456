// The recent changes under a prefix. Its memory is bounded, whatever the rate and size of changes.
import { ApiError, errorFromBody } from "../api/error.ts";
import type { KeyEvent, RangeRequest, RangeResponse, WatchResponse } from "../api/index.ts";
import { showBytes, startsWith } from "../lib/bytes.ts";

export const MAX_ROWS = 300;
export const MAX_KEY_BYTES = 1024;
export const MAX_VALUE_BYTES = 256;

export interface Change {
  /** Increases with each change. A transaction makes several changes at one revision. */
  id: number;
  /** When the browser received the change. */
  time: number;
  revision: number;
  kind: "create" | "update" | "delete";
  /** The start of the key and of the value. */
  key: Uint8Array;
  value: Uint8Array;
  keySize: number;
  valueSize: number;
}

export interface Filter {
  /** A part of the key as it is shown, in any case. */
  text: string;
  /** One kind of change, or "" for all. */
  kind: string;
}

function matches(filter: Filter, kind: Change["kind"], key: Uint8Array): boolean {
  if (filter.kind && filter.kind !== kind) return false;
  return !filter.text || showBytes(key).toLowerCase().includes(filter.text.toLowerCase());
}

function kindOf({ type, kv }: KeyEvent): Change["kind"] {
  if (type === "DELETE") return "delete";
  return kv.version === 1 ? "create" : "update";
}

/** A read of the first keys with the prefix, from before the first watch. */
interface Sample {
  request: RangeRequest;
  response: RangeResponse;
}

/** A read of the past, and whether its answer agrees with what the feed has seen. */
interface Witness {
  request: RangeRequest;
  agrees: (response: RangeResponse) => boolean;
}

function witnessOf({ key, revision, kind, value, valueSize }: Change): Witness {
  const agrees = ({ kvs: [stored] }: RangeResponse) => {
    if (kind === "delete") return !stored;
    const isSame = stored?.mod_revision === revision && stored.value.length === valueSize;
    return isSame && startsWith(stored.value, value);
  };
  return { request: { key, revision }, agrees };
}

const outline = ({ count, kvs }: RangeResponse) =>
  [count, ...kvs.map(({ key, mod_revision }) => `${key.toHex()} ${mod_revision}`)].join();

/** Keeps the newest `MAX_ROWS`. A list grows to twice that before it is cut, which is cheap. */
function append(changes: Change[], change: Change) {
  if (changes.push(change) >= 2 * MAX_ROWS) changes.splice(0, MAX_ROWS);
}

export class Feed {
  /** The revision at which the next watch starts, or 0 for the present. */
  nextRevision = 0;
  /** The number of changes that were received, and of those that passed the filter. */
  received = 0;
  matched = 0;
  /** The first and the last revision whose changes were compacted before they were received. */
  missed: { from: number; to: number } | undefined;
  /** Set once the member is found to lack changes that were already received. */
  isRewound = false;
  filter: Filter = { text: "", kind: "" };
  /** Both are oldest first. Matches are kept apart, so that a busy key does not push them out. */
  private readonly all: Change[] = [];
  private readonly matches: Change[] = [];
  private header: WatchResponse["header"] | undefined;
  private sample: Sample | undefined;
  private lastPut: Change | undefined;
  private lastDeletion: Change | undefined;
  /** The changes of `nextRevision` that earlier fragments had, and those that a new watch repeats. */
  private partial = 0;
  private repeated = 0;

  /** Throws if the server has cancelled the watch. */
  receive(response: WatchResponse, time: number) {
    const { header, events, created, fragment } = response;
    if (response.compact_revision > 0) {
      const from = this.missed?.from ?? this.nextRevision;
      this.missed = { from, to: response.compact_revision - 1 };
      this.moveTo(response.compact_revision);
      throw new ApiError("unavailable", "the watch fell behind a compaction");
    }
    if (response.canceled) {
      throw errorFromBody({ message: response.cancel_reason || "the watch was cancelled" });
    }
    const { cluster_id, raft_term } = this.header ?? header;
    const isOtherLog = header.cluster_id !== cluster_id || header.raft_term < raft_term;
    this.isRewound ||= (created && isOtherLog) || header.revision < this.nextRevision - 1;
    if (created) this.header = header;
    if (created) this.repeated = this.partial;
    for (const event of events) {
      this.moveTo(event.kv.mod_revision);
      if (this.repeated > 0) this.repeated--;
      else this.add(event, time);
    }
    if (fragment) return;
    // The header of a watch that resumes is ahead of the changes that are still to come.
    const isCurrent = created ? this.nextRevision === 0 : events.length === 0;
    this.moveTo((isCurrent ? header.revision : (events.at(-1)?.kv.mod_revision ?? 0)) + 1);
  }

  /** Makes the first watch begin after the sample. */
  begin(sample: Sample) {
    this.sample = sample;
    this.moveTo(sample.response.header.revision + 1);
  }

  /** A restored cluster reuses revisions, and may have passed ours before the watch resumes. */
  witnesses(): Witness[] {
    const changes = [this.lastPut, this.lastDeletion].flatMap((it) => (it ? witnessOf(it) : []));
    if (!this.sample) return changes;
    const { request, response } = this.sample;
    // Without a change, the sample holds for every revision so far.
    const revision =
      this.received || this.missed ? response.header.revision : this.nextRevision - 1;
    const agrees = (now: RangeResponse) => outline(now) === outline(response);
    return [...changes, { request: { ...request, revision }, agrees }];
  }

  private moveTo(revision: number) {
    if (revision > this.nextRevision)
      [this.nextRevision, this.partial, this.repeated] = [revision, 0, 0];
  }

  private add(event: KeyEvent, time: number) {
    const { key, value, mod_revision: revision } = event.kv;
    const change = {
      id: ++this.received,
      time,
      revision,
      kind: kindOf(event),
      // `slice` copies, so that the rest of a large value can be freed.
      key: key.slice(0, MAX_KEY_BYTES),
      value: value.slice(0, MAX_VALUE_BYTES),
      keySize: key.length,
      valueSize: value.length,
    };
    this.partial++;
    if (key.length <= MAX_KEY_BYTES)
      this[change.kind === "delete" ? "lastDeletion" : "lastPut"] = change;
    append(this.all, change);
    if (!matches(this.filter, change.kind, change.key)) return;
    this.matched++;
    append(this.matches, change);
  }

  /** The newest changes and the newest that passed a filter, newest first. */
  kept(): Change[] {
    const changes = new Set([...this.all.slice(-MAX_ROWS), ...this.matches.slice(-MAX_ROWS)]);
    return [...changes].sort((a, b) => b.id - a.id);
  }
}

export function filtered(changes: Change[], filter: Filter): Change[] {
  return changes.filter(({ kind, key }) => matches(filter, kind, key)).slice(0, MAX_ROWS);
}
