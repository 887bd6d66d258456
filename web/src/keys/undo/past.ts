// Finds the state that the keys of a prefix had before a change.

import { formatSize } from "../../lib/format.ts";
import type { Key } from "../key.ts";
import { BYTES_MAX, listAll } from "../prefix/preview.ts";
import type { Wanted } from "../prefix/rewrite.ts";
import { withEntries } from "../prefix/values.ts";
import type { Store } from "../store.ts";

export interface Undone {
  prefix: Key;
  /** The revision of the change. */
  revision: number;
  /** The keys of a deletion that may have taken several revisions, from `revision` on. */
  deleted?: Key[];
}

interface Undo extends Undone {
  includesLater: boolean;
}

/** The keys that the change has touched, each with the revision that it left the key at. */
async function touchedKeys(store: Store, undo: Undo, signal: AbortSignal) {
  if (undo.deleted && !undo.includesLater) return undo.deleted.map((key) => ({ key, revision: 0 }));
  const revisionsAt = async (revision: number) => {
    const { keys } = await listAll(store, undo.prefix, revision, signal);
    return new Map(keys.map(({ key, modRevision }) => [key, modRevision]));
  };
  const before = await revisionsAt(undo.revision - 1);
  const after = await revisionsAt(undo.includesLater ? 0 : undo.revision);
  return [...new Set([...before.keys(), ...after.keys()])]
    .filter((key) => before.get(key) !== after.get(key))
    .sort()
    .map((key) => ({ key, revision: after.get(key) ?? 0 }));
}

export async function readPast(store: Store, undo: Undo, signal: AbortSignal): Promise<Wanted[]> {
  const touched = await touchedKeys(store, undo, signal);
  const wanted: Wanted[] = [];
  let bytes = 0;
  for await (const [item, old] of withEntries(store, touched, undo.revision - 1, signal)) {
    bytes += old?.value.length ?? 0;
    if (bytes > BYTES_MAX) {
      throw new Error(`The old values exceed ${formatSize(BYTES_MAX)}. Choose a longer prefix.`);
    }
    wanted.push({ ...item, value: old?.value, lease: old?.lease ?? 0n });
  }
  return wanted;
}
