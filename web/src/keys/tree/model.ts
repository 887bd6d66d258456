// The loaded part of the key tree, and the rows that it shows.
//
// Each open directory holds a window of consecutive entries of its level. The window grows by pages
// as the user scrolls, and moves when the user jumps to a key outside of it.

import { type ApiError, toApiError } from "../../api/error.ts";
import { ancestors, type Key } from "../key.ts";

export const PAGE_ENTRIES = 500;
/** The most entries that one directory holds. Going further starts a new window. */
export const WINDOW_ENTRIES_MAX = 10_000;

export interface TreeEntry {
  key: Key;
  isDirectory: boolean;
  keys: number;
  bytes: number;
}

export interface Page {
  entries: TreeEntry[];
  /** Empty on the last page. */
  next: Key;
  keys: number;
}

export type Lister = (prefix: Key, start: Key, limit: number) => Promise<Page>;

interface Level extends Page {
  /** Empty if the window begins with the first entry. */
  start: Key;
  /** The request whose answer is awaited. Answers to other requests are dropped. */
  pending?: Promise<Page> | undefined;
  error?: ApiError;
}

interface Placed {
  id: string;
  parent: Key;
  depth: number;
}

export type EntryRow = Placed & {
  kind: "entry";
  entry: TreeEntry;
  isOpen: boolean;
  /** The position among the siblings, from 1, and their number, or -1 if that is unknown. */
  position: number;
  siblings: number;
};

/** `more` loads the next page by itself. `later` waits for the user, because it moves the window. */
export type Row =
  | EntryRow
  | (Placed & { kind: "earlier" | "more" | "later" | "loading" | "empty" })
  | (Placed & { kind: "error"; error: ApiError });

/** A directory and a key can have the same name, such as `/a/`. */
export function rowId(key: Key, isDirectory: boolean): string {
  return (isDirectory ? "d" : "k") + key;
}

export class Tree {
  /** The open directories. The root is the empty prefix. */
  private readonly levels = new Map<Key, Level>();
  private cachedRows: Row[] | undefined;
  private reveals = 0;
  onChange: () => void = () => undefined;

  constructor(
    private readonly list: Lister,
    readonly separator: Key,
  ) {}

  get root(): Readonly<Level> | undefined {
    return this.levels.get("");
  }

  get isLoading(): boolean {
    return Array.from(this.levels.values()).some((level) => level.pending !== undefined);
  }

  async open(prefix: Key): Promise<void> {
    const level = this.levels.get(prefix);
    await (level ? level.pending?.catch(() => undefined) : this.restart(prefix, ""));
  }

  close(prefix: Key): void {
    for (const open of this.levels.keys()) {
      if (open.startsWith(prefix)) this.levels.delete(open);
    }
    this.changed();
  }

  /** Moves the window of a directory so that it begins at `start`. */
  restart(prefix: Key, start: Key): Promise<void> {
    const level = { entries: [], next: "", keys: this.levels.get(prefix)?.keys ?? 0, start };
    this.levels.set(prefix, level);
    return this.load(level, this.list(prefix, start, PAGE_ENTRIES), []);
  }

  async more(prefix: Key): Promise<void> {
    const level = this.levels.get(prefix);
    if (level === undefined || level.pending || level.next === "") return;
    if (level.entries.length >= WINDOW_ENTRIES_MAX) return this.restart(prefix, level.next);
    await this.load(level, this.list(prefix, level.next, PAGE_ENTRIES), level.entries);
  }

  /** Reads all windows again. The old rows stay until the new ones arrive. */
  async refresh(): Promise<void> {
    const reload = ([prefix, level]: [Key, Level]) => {
      const pages = Math.max(1, Math.ceil(level.entries.length / PAGE_ENTRIES));
      const limit = Math.min(pages * PAGE_ENTRIES, WINDOW_ENTRIES_MAX);
      return this.load(level, this.list(prefix, level.start, limit), []);
    };
    await Promise.all(Array.from(this.levels, reload));
  }

  /**
   * Opens the directories that lead to `target`, which may be the beginning of a name. Returns the
   * id of its row, or of the nearest row if no key begins with `target`.
   */
  async reveal(target: Key, isKey: boolean): Promise<string | undefined> {
    const turn = ++this.reveals;
    const path = ancestors(target, this.separator);
    let nearest: string | undefined;
    for (const [index, prefix] of ["", ...path].entries()) {
      const wanted = path[index] ?? target;
      await this.open(prefix);
      if (turn !== this.reveals) return undefined;
      if (wanted === prefix && !isKey) break;
      const level = this.levels.get(prefix);
      if (level && (wanted < level.start || (level.next !== "" && wanted >= level.next))) {
        // The window moves only if there is something to show at its new place.
        const probe = await this.list(prefix, wanted, 1).catch(() => undefined);
        if (turn !== this.reveals) return undefined;
        if (!probe?.entries[0]?.key.startsWith(wanted)) break;
        await this.restart(prefix, wanted === prefix ? "" : wanted);
        if (turn !== this.reveals) return undefined;
      }
      const entry = this.levels.get(prefix)?.entries.find(({ key }) => key >= wanted);
      if (entry === undefined || !entry.key.startsWith(wanted)) break;
      nearest = rowId(entry.key, entry.isDirectory);
    }
    return nearest;
  }

  get rows(): Row[] {
    if (this.cachedRows === undefined) this.appendRows((this.cachedRows = []), "", 0);
    return this.cachedRows;
  }

  private appendRows(rows: Row[], parent: Key, depth: number): void {
    const level = this.levels.get(parent);
    if (level === undefined) return;
    const place = (name: string) => ({ id: `-${name}:${parent}`, parent, depth });
    const siblings = level.start === "" && level.next === "" ? level.entries.length : -1;
    if (level.start !== "") rows.push({ ...place("start"), kind: "earlier" });
    level.entries.forEach((entry, index) => {
      const id = rowId(entry.key, entry.isDirectory);
      const isOpen = entry.isDirectory && this.levels.has(entry.key);
      rows.push({ kind: "entry", id, parent, depth, entry, isOpen, position: index + 1, siblings });
      if (isOpen) this.appendRows(rows, entry.key, depth + 1);
    });
    // The id changes with each page. A cursor that followed this row would load page after page.
    const end = place(`end${level.entries.length}`);
    if (level.error !== undefined) {
      rows.push({ ...end, kind: "error", error: level.error });
    } else if (level.next !== "") {
      rows.push({ ...end, kind: level.entries.length < WINDOW_ENTRIES_MAX ? "more" : "later" });
    } else if (level.entries.length === 0) {
      rows.push({ ...end, kind: level.pending ? "loading" : "empty" });
    }
  }

  private async load(level: Level, request: Promise<Page>, kept: TreeEntry[]): Promise<void> {
    level.pending = request;
    this.changed();
    const update = await request.then(
      (page) => ({ ...page, entries: kept.concat(page.entries), error: undefined }),
      (thrown: unknown) => ({ error: toApiError(thrown) }),
    );
    if (level.pending !== request) return;
    Object.assign(level, update, { pending: undefined });
    this.changed();
  }

  private changed(): void {
    this.cachedRows = undefined;
    this.onChange();
  }
}
