// Tests the detection and the rendering of formats.

import assert from "node:assert/strict";
import { test } from "node:test";
import { parse } from "yaml";
import { concatBytes, utf8 } from "../lib/bytes.ts";
import { decode, render } from "./format.ts";
import { formatHex, hexRow, parseHex } from "./hex.ts";
import { highlight } from "./highlight.ts";
import { indentJson } from "./json.ts";
import { renderPair } from "./pair.ts";
import { loadTable } from "./schema.ts";
import { wrapLines } from "./text.ts";

const table = await loadTable();

function field(number: number, ...parts: (string | Uint8Array)[]): Uint8Array {
  const varint = (n: number): number[] => (n < 128 ? [n] : [(n & 127) | 128, ...varint(n >> 7)]);
  const body = concatBytes(...parts.map((part) => (typeof part === "string" ? utf8(part) : part)));
  return concatBytes(Uint8Array.from([...varint(number * 8 + 2), ...varint(body.length)]), body);
}

function builtIn(...fields: Uint8Array[]): Uint8Array {
  const type = field(1, field(1, "apps/v1"), field(2, "Deployment"));
  return concatBytes(utf8("k8s\0"), type, field(2, ...fields));
}

const DEPLOYMENT = builtIn(
  field(
    1,
    field(1, "web"),
    field(2, ""),
    field(3, "shop"),
    field(8, Uint8Array.of(0x08, 0x80, 0xe2, 0xcf, 0xaa, 0x06)),
    field(11, field(1, "tier"), field(2, "front")),
  ),
  field(2, Uint8Array.of(0x08, 3), field(2, "a"), field(2, "b"), field(3, Uint8Array.of(0xff))),
);

test("each kind of value is detected", () => {
  const best = (value: string) => decode(utf8(value)).formats[0];
  assert.equal(best('\ufeff {"a": 1}'), "json");
  assert.equal(best("{broken"), "text");
  assert.equal(best("42"), "text");
  assert.equal(best("# settings\r\na: 1\r\nb: 2\r\n"), "yaml");
  assert.equal(best("error: disk full"), "text");
  assert.equal(best("a\0b"), "hex");
  assert.equal(best('{"apiVersion":"x/v1","kind":"Gadget","metadata":{"name":"g"}}'), "kubernetes");
  assert.equal(best("[".repeat(5000) + "]".repeat(5000)), "text");
  assert.deepEqual(decode(Uint8Array.of(0xe9)).formats, ["hex"]);
});

test("an envelope with JSON shows its kind and its JSON", () => {
  const wrap = (json: string) =>
    decode(concatBytes(builtIn(utf8(json)), field(4, "application/json")));
  const decoded = wrap('{"a":1}');
  assert.equal(render(decoded, "kubernetes"), "apiVersion: apps/v1\nkind: Deployment\na: 1");
  assert.deepEqual(JSON.parse(render(decoded, "json")), { a: 1 });
  assert.ok(wrap('{"a":').isMalformedObject);
});

test("damaged and deeply nested objects are shown without an exception", () => {
  for (let length = 4; length < DEPLOYMENT.length; length++) {
    assert.deepEqual(decode(DEPLOYMENT.subarray(0, length)).formats, ["hex"]);
    assert.ok(decode(DEPLOYMENT.subarray(0, length)).isMalformedObject);
    const decoded = decode(DEPLOYMENT.with(length, 0xff), table);
    assert.notEqual(render(decoded, decoded.formats[0]), "");
  }
  let nested = field(1, "core");
  for (let depth = 0; depth < 5000; depth++) nested = field(2, nested);
  assert.ok(render(decode(builtIn(field(1), nested)), "kubernetes").split("\n").length < 100);
});

test("an encrypted value names its provider and key", () => {
  const { encryption } = decode(utf8("k8s:enc:aescbc:v1:key1:\x01\x02"));
  assert.deepEqual(encryption, { provider: "aescbc:v1", key: "key1" });
});

test("indenting keeps numbers, escapes and duplicate keys", () => {
  const indented = indentJson('{"n":12345678901234567890,"n":[1.0,{},[]],"s":"\\u00e9,\\":{"}');
  const expected = `{
  "n": 12345678901234567890,
  "n": [
    1.0,
    {},
    []
  ],
  "s": "\\u00e9,\\":{"
}`;
  assert.equal(indented, expected);
});

test("the YAML form of JSON means the same to a YAML parser", () => {
  const strings = [
    "",
    "no",
    "12",
    "a: b",
    "a #b",
    "x:",
    " x",
    "a\nb",
    "a\n\nb\n",
    "a\n\n",
    "\u202e\r",
  ];
  const value = { strings, "a b": [[1, [null]], { k: { deep: [] }, l: "x\n y" }], "": true };
  assert.deepEqual(parse(render(decode(utf8(JSON.stringify(value))), "yaml")), value);
});

test("values that differ never look alike in a diff", () => {
  assert.equal(renderPair(utf8('{"a":1}'), utf8('{"a":2}'), false).format, "json");
  assert.equal(renderPair(utf8('{"a":1}'), utf8('{"a": 1}'), false).format, "text");
  assert.equal(renderPair(utf8('{"a":1}'), utf8('{"a":2}\n'), true).format, "text");
  assert.equal(renderPair(utf8("a\r\n"), utf8("a\n"), true).before, "a‹\\r›\n");
  assert.equal(renderPair(utf8("\r"), utf8("‹\\r›"), true).format, "hex");
  assert.equal(renderPair(new Uint8Array(), DEPLOYMENT, false).format, "kubernetes");
  const [absent, empty] = [builtIn(field(1)), builtIn(field(1, field(2)))];
  assert.equal(renderPair(absent, empty, false, { table }).format, "hex");
});

test("a small change in a large value gives a small diff", () => {
  const padding = "x".repeat(5000);
  const text = renderPair(utf8(`${padding}old${padding}`), utf8(`${padding}new!${padding}`), true);
  const omitted = "‹4,800 unchanged characters›";
  assert.equal(text.after, `${omitted}${"x".repeat(200)}new!${"x".repeat(200)}${omitted}`);
  assert.equal(text.before, text.after.replace("new!", "old"));
  const all = Uint8Array.from({ length: 256 }, (_, byte) => byte);
  const hex = renderPair(all, concatBytes(Uint8Array.of(0xff), all), true);
  assert.equal(hex.after, `ff\n${hex.before}`);
});

test("hex is read back exactly, and a mistake names its line", () => {
  const all = Uint8Array.from({ length: 259 }, (_, byte) => byte);
  assert.deepEqual(parseHex(formatHex(all)), all);
  assert.deepEqual(parseHex("0aFF\r\n 10"), Uint8Array.of(10, 255, 16));
  assert.throws(() => parseHex("00\n1 2"), /Line 2/);
  assert.throws(() => parseHex("0g"), /Line 1/);
  assert.equal(hexRow(all, 4).ascii, "@ABCDEFGHIJKLMNO");
  assert.equal(hexRow(all, 16).digits.trim(), "00 01 02");
});

test("wrapping and colouring lose no character", () => {
  assert.deepEqual(wrapLines("a😀bc\n", 2), [
    { number: 1, text: "a😀" },
    { text: "bc" },
    { number: 2, text: "" },
  ]);
  for (const line of ['  "a\\"": [1, "x"],', "- - a b: 1 # c\r", '"open', "\u2028: x"]) {
    for (const syntax of ["json", "yaml"] as const) {
      assert.equal(
        highlight(line, syntax)
          .map(({ text }) => text)
          .join(""),
        line,
      );
    }
  }
});
