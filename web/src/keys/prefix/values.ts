// Reads many values in requests of bounded size. etcd limits only the number of keys in a response.

import type { Key } from "../key.ts";
import { type Entry, exceededLimit, type Store } from "../store.ts";

const PAGE_BYTES = 4 << 20;
/** The sizes of the values are unknown at first. */
const FIRST_PAGE_KEYS = 8;
/** The default of `--max-txn-ops`. */
const TXN_KEYS_MAX = 128;

/** The number of keys to ask for, which follows the size of the last page. */
export class PageSize {
  keys = FIRST_PAGE_KEYS;

  constructor(private keysMax: number) {}

  adapt(page: ({ value: Uint8Array } | undefined)[]) {
    const bytes = page.reduce((sum, entry) => sum + (entry?.value.length ?? 0), 1);
    const fitting = Math.ceil((this.keys * PAGE_BYTES) / bytes);
    this.keys = Math.min(fitting, this.keys * 2, this.keysMax);
  }

  /** Halves the size if a request exceeded a limit. Throws any other error. */
  shrink(error: unknown): undefined {
    if (exceededLimit(error) === undefined || this.keys === 1) throw error;
    this.keys = this.keysMax = this.keys >> 1;
  }
}

/** Yields pages of items, each with its key's entry at `revision`. 0 is the latest revision. */
export async function* entryPages<T extends { key: Key }>(
  store: Store,
  items: T[],
  revision: number,
  signal: AbortSignal,
): AsyncGenerator<[T, Entry | undefined][]> {
  const size = new PageSize(TXN_KEYS_MAX);
  for (let at = 0; at < items.length;) {
    signal.throwIfAborted();
    const page = items.slice(at, at + size.keys);
    const keys = page.map(({ key }) => key);
    const entries = await store.read(keys, revision).catch((error) => size.shrink(error));
    if (!entries) continue;
    size.adapt(entries);
    at += page.length;
    yield page.map((item, index) => [item, entries[index]]);
  }
}

/** Like `entryPages`, one item at a time. */
export async function* withEntries<T extends { key: Key }>(
  ...request: Parameters<typeof entryPages<T>>
) {
  for await (const page of entryPages(...request)) yield* page;
}
