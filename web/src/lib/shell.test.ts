// Tests the quoting of commands by running them in bash.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { asText, concatBytes, hasInvisible, utf8 } from "./bytes.ts";
import { oddByteStrings } from "./odd-bytes.ts";
import { commandLine, quote } from "./shell.ts";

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

test("input is passed unexpanded, and is not mistaken for the password", () => {
  const spec = { run: "txn", input: ["$HOME `a` \\n", ""] };
  const tool = 'PASSWORD="a b"; etcdctl() { printf "[%s]" "$@"; cat; }';
  const output = (prefix: string) => asText(bash([tool, commandLine(prefix, spec)]));
  assert.equal(output("etcdctl"), "[txn]$HOME `a` \\n\n\n");
  assert.match(output("etcdctl --user u") ?? "", /^\[--user]\[u]\[--password]\[a b]\[txn]/);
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
