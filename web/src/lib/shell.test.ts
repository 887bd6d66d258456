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
  const tool =
    'PASSWORD="a b"; etcdctl() { printf "[%s]" $ETCDCTL_USER ${ETCDCTL_PASSWORD+"$ETCDCTL_PASSWORD"} "$@"; cat; }';
  const output = (prefix: string) => asText(bash([tool, commandLine(prefix, spec)]));
  assert.equal(output("etcdctl"), "[txn]$HOME `a` \\n\n\n");
  assert.match(output("etcdctl --user u") ?? "", /^\[u]\[a b]\[txn]/);
});

test("a command line is as plain as its arguments allow", () => {
  const line = (spec: Parameters<typeof commandLine>[1]) => commandLine("etcdctl --user a", spec);
  assert.equal(
    line({ run: "get", args: [utf8("/a/b.json")] }),
    "ETCDCTL_USER=a etcdctl get /a/b.json",
  );
  assert.equal(line({ run: "put", args: ["-k", ""] }), "ETCDCTL_USER=a etcdctl put -- -k ''");
  assert.equal(
    line({ tool: "quorate", run: "find", flags: { "--prefix": "a b", "--none": undefined } }),
    "ETCDCTL_USER=a quorate ctl find --prefix='a b'",
  );
  assert.equal(line({ run: "get", args: ["a\0"] }), undefined);
});

test("connection flags become variables with the same bytes", () => {
  const words = [...oddByteStrings(300), utf8("a' --key b"), utf8("--key")];
  const names = words.filter((word) => !word.includes(0));
  const tool = `etcdctl() { printf '%s\\0' "$ETCDCTL_USER$ETCDCTL_INSECURE_SKIP_TLS_VERIFY"; }`;
  const lines = names.map((name) =>
    commandLine(`etcdctl --insecure-skip-tls-verify --user ${quote(name)}`, { run: "get" }),
  );
  const expected = names.flatMap((name) => [name, utf8("true\0")]);
  assert.deepEqual(bash([tool, ...lines]), concatBytes(...expected));
});
