// Tests that bytes are shown unambiguously and can be typed back.
import assert from "node:assert/strict";
import { test } from "node:test";
import { isSecret, parseBytes, prefixRange, showBytes, showName, utf8 } from "./bytes.ts";
import { oddByteStrings } from "./odd-bytes.ts";

test("ordinary text is shown as it is", () => {
  for (const text of ["", "/registry/pods/a b", "größe/設定/हिन्दी", "<b>&amp;", "🙂"]) {
    assert.equal(showBytes(utf8(text)), text);
  }
});

test("everything that could be overlooked is escaped", () => {
  const cases = [
    ["a\r\n\t", "a\\r\\n\\t"],
    ["a\\n", "a\\\\n"],
    ["  a b  ", "\\x20\\x20a b\\x20\\x20"],
    [" ", "\\x20"],
    ["\0\x1b[2J\x7f", "\\x00\\x1b[2J\\x7f"],
    ["\ufeffa", "\\u{feff}a"],
    ["a\u202eb\u200b\u00a0\u3164", "a\\u{202e}b\\u{200b}\\u{a0}\\u{3164}"],
    ["e\u0301", "e\\u{301}"],
    ["\u212a", "\\u{212a}"],
  ] as const;
  for (const [text, shown] of cases) assert.equal(showBytes(utf8(text)), shown);
});

test("a name keeps its backslashes, and shows what is invisible", () => {
  assert.equal(showName("CORP\\nancy \\\\"), "CORP\\nancy \\\\");
  assert.equal(showName("a\\\n\u202e"), "a\\\\n\\u{202e}");
});

test("only the invalid bytes of broken UTF-8 are escaped", () => {
  assert.equal(showBytes(Uint8Array.of(0xff, 0xc3, 0xa9, 0xe2, 0x82)), "\\xffé\\xe2\\x82");
  assert.equal(showBytes(Uint8Array.of(0xed, 0xa0, 0x80, 0xc0, 0xaf)), "\\xed\\xa0\\x80\\xc0\\xaf");
});

test("parsing inverts showing", () => {
  for (const bytes of oddByteStrings(5000)) assert.deepEqual(parseBytes(showBytes(bytes)), bytes);
});

test("a backslash that starts no escape sequence stands for itself", () => {
  for (const text of ["a\\", "\\d+", "\\x4", "\\u{110000}", "\\u{d800}"]) {
    assert.deepEqual(parseBytes(text), utf8(text));
  }
});

test("the range of a prefix follows etcd's rules", () => {
  const range = (...prefix: number[]) =>
    Object.values(prefixRange(Uint8Array.from(prefix))).map((bytes) => [...bytes]);
  assert.deepEqual(range(), [[0], [0]]);
  assert.deepEqual(range(1, 0xff), [[1, 0xff], [2]]);
  assert.deepEqual(range(0xff), [[0xff], [0]]);
});

test("keys in a directory named secrets are secrets, below any prefix", () => {
  for (const prefix of ["/registry/", "/kubernetes.io/", "/tenants/\\xff/registry/", "/", ""]) {
    assert.ok(isSecret(parseBytes(`${prefix}secrets/default/a`)), prefix);
  }
  assert.ok(!isSecret(utf8("/registry/sealedsecrets/a")));
  assert.ok(!isSecret(utf8("/registry/secrets")));
});
