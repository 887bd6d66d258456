import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { concatBytes, hasInvisible, utf8 } from "./bytes.ts";
import { oddByteStrings } from "./odd-bytes.ts";
import { commandLine, quote, quoteForTxn } from "./shell.ts";

/** Runs in an empty directory, because a fault in the quoting could create files. */
function bash(lines: (string | undefined)[]): Uint8Array {
  const cwd = mkdtempSync(join(tmpdir(), "quorate-quoting-"));
  try {
    return Uint8Array.from(execFileSync("bash", { input: lines.join("\n"), cwd }));
  } finally {
    rmSync(cwd, { recursive: true });
  }
}

test("bash reads a quoted word as the original bytes", () => {
  const words = oddByteStrings(2000).filter((word) => !word.includes(0));
  const lines = words.map((word) => `printf '%s\\0' ${quote(word)}`);
  assert.ok(!lines.some(hasInvisible));
  assert.deepEqual(bash(lines), concatBytes(...words.flatMap((word) => [word, Uint8Array.of(0)])));
});

test("standard input gets the original bytes, also NUL", () => {
  const inputs = oddByteStrings(150);
  const lines = inputs.map((stdin) => commandLine("cat", { run: "-", stdin }));
  assert.deepEqual(bash(lines), concatBytes(...inputs));
});

test("a command line is as plain as its arguments allow", () => {
  const line = (spec: Parameters<typeof commandLine>[1]) => commandLine("etcdctl --user a", spec);
  assert.equal(line({ run: "get", args: [utf8("/a/b.json")] }), "etcdctl --user a get /a/b.json");
  assert.equal(line({ run: "put", args: ["-k", ""] }), "etcdctl --user a put -- -k ''");
  assert.equal(
    line({ tool: "quorate", run: "find", flags: { "--prefix": "a b", "--none": undefined } }),
    "quorate ctl --user a find --prefix='a b'",
  );
  assert.equal(line({ run: "get", args: ["a\0"] }), undefined);
});

test("a word in a transaction has nothing at which etcdctl splits", () => {
  assert.equal(quoteForTxn('a "b"\n'), '"a\\x20\\x22b\\x22\\n"');
});
