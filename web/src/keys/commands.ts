// The etcdctl commands that are equivalent to the page's writes.

import { formatId } from "../lib/format.ts";
import { type CommandSpec, quoteForTxn } from "../lib/shell.ts";
import { type Key, keyBytes } from "./key.ts";
import type { KeyGuard, Write } from "./store.ts";

/** etcdctl reads longer lines too, but nobody would paste them into a terminal. */
export const COMMAND_VALUE_BYTES_MAX = 64 * 1024;

const quoted = (key: Key) => quoteForTxn(keyBytes(key));

function operationLine(write: Write): string {
  if ("delete" in write) return `del -- ${quoted(write.delete)}`;
  if ("deletePrefix" in write) return `del --prefix -- ${quoted(write.deletePrefix)}`;
  const { lease } = write;
  const flag = lease === "keep" ? " --ignore-lease" : lease ? ` --lease=${formatId(lease)}` : "";
  return `put${flag} -- ${quoted(write.put)} ${quoteForTxn(write.value)}`;
}

/** The input of `etcdctl txn` has three sections, and an empty line ends each. */
export function txnCommand(guards: KeyGuard[], writes: Write[]): CommandSpec {
  const compares = guards.map(({ key, revision }) => `mod(${quoted(key)}) = "${revision}"`);
  return {
    run: "txn",
    stdin: [...compares, "", ...writes.map(operationLine), "", "", ""].join("\n"),
  };
}

/** `quorate ctl ls` or `du` for one level. */
export function levelCommand(name: "ls" | "du", prefix: Key, separator: Key): CommandSpec {
  return {
    tool: "quorate",
    run: prefix === "" || prefix.endsWith(separator) ? name : `${name} --exact`,
    flags: { "--separator": separator === "/" ? undefined : keyBytes(separator) },
    args: prefix ? [keyBytes(prefix)] : [],
  };
}
