// The recent changes under a prefix. Its memory is bounded, whatever the rate and size of changes.
import { ApiError, errorFromBody } from "../api/error.ts";
import type { KeyEvent, WatchResponse } from "../api/index.ts";
import { showBytes } from "../lib/bytes.ts";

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

export class Feed {
  /** The revision at which the next watch starts, or 0 for the present. */
  nextRevision = 0;
  /** The number of changes that were received, and of those that passed the filter. */
  received = 0;
  matched = 0;
  /** The first and the last revision whose changes were compacted before they were received. */
  missed: { from: number; to: number } | undefined;
  /** The revision of the server, if it is before changes that were already received. */
  rewoundTo: number | undefined;
  /** The filter applies on arrival. Otherwise a busy key would push out the rare matches. */
  filter: Filter = { text: "", kind: "" };
  /** Oldest first. It grows to twice `MAX_ROWS` before it is cut, which makes adding cheap. */
  private changes: Change[] = [];

  /** Throws if the server has cancelled the watch. */
  receive(response: WatchResponse, time: number) {
    const { header, events, created } = response;
    if (response.compact_revision > 0) {
      const from = this.missed?.from ?? this.nextRevision;
      this.missed = { from, to: response.compact_revision - 1 };
      this.nextRevision = response.compact_revision;
      throw new ApiError("unavailable", "the watch fell behind a compaction");
    }
    if (response.canceled) {
      throw errorFromBody({ message: response.cancel_reason || "the watch was cancelled" });
    }
    this.rewoundTo = header.revision < this.nextRevision - 1 ? header.revision : undefined;
    for (const event of events) this.add(event, time);
    // The header of a watch that resumes is ahead of the changes that are still to come.
    const isCurrent = created ? this.nextRevision === 0 : events.length === 0;
    const seen = isCurrent ? header.revision : (events.at(-1)?.kv.mod_revision ?? 0);
    this.nextRevision = Math.max(this.nextRevision, seen + 1);
  }

  private add(event: KeyEvent, time: number) {
    const { key, value, mod_revision: revision } = event.kv;
    const kind = kindOf(event);
    this.received++;
    if (!matches(this.filter, kind, key.subarray(0, MAX_KEY_BYTES))) return;
    this.changes.push({
      id: ++this.matched,
      time,
      revision,
      kind,
      // `slice` copies, so that the rest of a large value can be freed.
      key: key.slice(0, MAX_KEY_BYTES),
      value: value.slice(0, MAX_VALUE_BYTES),
      keySize: key.length,
      valueSize: value.length,
    });
    if (this.changes.length >= 2 * MAX_ROWS) this.changes = this.changes.slice(-MAX_ROWS);
  }

  /** The latest changes, newest first. */
  latest(): Change[] {
    return this.changes.slice(-MAX_ROWS).reverse();
  }
}

export function filtered(changes: Change[], filter: Filter): Change[] {
  return changes.filter(({ kind, key }) => matches(filter, kind, key));
}
