// The etcdctl commands that are equivalent to the page's writes.

import { hexByte } from "../lib/bytes.ts";
import { formatId } from "../lib/format.ts";
import type { CommandSpec } from "../lib/shell.ts";
import { type Key, keyBytes, toKey } from "./key.ts";
import type { KeyGuard, Write } from "./store.ts";

const ESCAPES: Record<string, string> = { '"': '\\"', "\\": "\\\\", "\n": "\\n" };

/** A string literal of Go, which is what `etcdctl txn` reads. It has only printable ASCII. */
function quoted(bytes: Key): string {
  const escape = (byte: string) => ESCAPES[byte] ?? `\\x${hexByte(byte.charCodeAt(0))}`;
  return `"${bytes.replace(/["\\]|[^ -~]/g, escape)}"`;
}

function operationLine(write: Write): string {
  if ("delete" in write) return `del -- ${quoted(write.delete)}`;
  if ("deleteSpan" in write)
    return `del -- ${quoted(write.deleteSpan.from)} ${quoted(write.deleteSpan.to)}`;
  const { lease } = write;
  const flag = lease === "keep" ? " --ignore-lease" : lease ? ` --lease=${formatId(lease)}` : "";
  return `put${flag} -- ${quoted(write.put)} ${quoted(toKey(write.value))}`;
}

/** The input of `etcdctl txn` has three sections, and an empty line ends each. */
export function txnCommand(guards: KeyGuard[], writes: Write[]): CommandSpec {
  const compares = guards.map(({ key, revision }) => `mod(${quoted(key)}) = "${revision}"`);
  const input = [...compares, "", ...writes.map(operationLine), "", ""];
  return { run: "txn", input };
}

/** Grants a lease, and puts the guarded key with it. */
export function expiringPutCommands(
  guard: KeyGuard,
  value: Uint8Array,
  ttl: number,
): CommandSpec[] {
  // The shell expands this input, so the characters that are special to it become escapes of Go.
  const inert = (bytes: Key) =>
    quoted(bytes).replace(/\\\\|[$`!]/g, (text) => `\\x${hexByte(text.charCodeAt(0))}`);
  const compare = `mod(${inert(guard.key)}) = "${guard.revision}"`;
  const put = `put --lease=\${LEASE:?} -- ${inert(guard.key)} ${inert(toKey(value))}`;
  return [
    { run: `lease grant ${ttl} | cut -d' ' -f2`, capture: "LEASE" },
    { run: "txn", input: [compare, "", put, "", ""], expands: true },
  ];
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
