// The actions of the Keys page, and what keeps a user from each of them.

import type { KeyRange } from "../api/index.ts";
import { prefixRange } from "../lib/bytes.ts";
import type { Rights } from "../lib/rights.ts";
import type { EditRequest } from "./edit/use-edit.ts";
import { type Key, keyBytes } from "./key.ts";
import type { Entry } from "./store.ts";
import type { Undone } from "./undo/past.ts";

export type Task =
  | ({ kind: "edit" } & EditRequest)
  | { kind: "new"; prefix: Key }
  | { kind: "delete"; entry: Entry }
  | { kind: "prefix"; operation: "copy" | "rename" | "delete"; prefix: Key }
  | ({ kind: "undo" } & Undone)
  | { kind: "export"; prefix: Key }
  | { kind: "import" };

export function readObstacle(rights: Rights, keys: KeyRange): string | undefined {
  if (rights.may("READ", keys)) return undefined;
  return `You may not read ${keys.range_end ? "all keys with this prefix" : "this key"}.`;
}

/** Every write compares its keys first, so it needs both permissions. */
export function changeObstacle(rights: Rights, keys: KeyRange): string | undefined {
  return rights.writeObstacle(keys) ?? readObstacle(rights, keys);
}

export function keyObstacle(rights: Rights, key: Key): string | undefined {
  return changeObstacle(rights, { key: keyBytes(key) });
}

export function taskObstacle(rights: Rights, task: Task): string | undefined {
  // The user chooses the names of new keys in the dialog, which checks them.
  const anywhere = rights.createObstacle(new Uint8Array());
  if (task.kind === "import") return anywhere;
  if (task.kind === "edit") return keyObstacle(rights, task.name);
  if (task.kind === "delete") return keyObstacle(rights, task.entry.key);
  const prefix = keyBytes(task.prefix);
  const unreadable = readObstacle(rights, prefixRange(prefix));
  if (task.kind === "export") return unreadable;
  if (task.kind === "new") return rights.createObstacle(prefix);
  if (task.kind === "undo") return rights.createObstacle(prefix) ?? unreadable;
  if (task.operation === "copy") return anywhere ?? unreadable;
  return changeObstacle(rights, prefixRange(prefix));
}
