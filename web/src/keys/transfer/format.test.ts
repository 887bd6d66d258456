// Tests the reader of exports on damaged and edited files. A browser test compares with `ctl`.

import assert from "node:assert/strict";
import { test } from "node:test";
import { utf8 } from "../../lib/bytes.ts";
import { keyBytes } from "../key.ts";
import { header, parseExport, Summary } from "./format.ts";

const rows = new Map([
  ["/a", { value: utf8('\ufeffé\u202e😀\r\n"'), hasLease: false }],
  ["/\xff", { value: utf8("\x7f"), hasLease: true }],
]);
const summary = new Summary();
const lines = Array.from(rows, ([key, row]) =>
  summary.row(keyBytes(key), row.value, BigInt(row.hasLease)),
);
const sample = header(utf8("/"), 7, true) + lines.join("") + summary.trailer();

test("a file is ASCII, and is read however it was saved", () => {
  assert.match(sample, /^[ -~\n]*$/);
  const windows = `\ufeff# A comment\r\n${sample.replaceAll("\n", " \r\n\r\n")}`;
  const wide = [Buffer.from(windows, "utf16le"), Buffer.from(sample, "utf16le").swap16()];
  for (const bytes of [utf8(sample.trim()), utf8(windows), ...wide]) {
    assert.deepEqual(parseExport(bytes), { prefix: "/", isStale: true, rows });
  }
});

test("every truncation is detected", () => {
  for (let length = 0; length < sample.trim().length; length++) {
    assert.throws(() => parseExport(utf8(sample.slice(0, length))));
  }
});

test("an error names the line and the cause", () => {
  for (const [old, edited, expected] of [
    ['"version":1', '"version":2', /Line 1: expected "version/],
    ['"/a"', '"/b"', /Line 4: the checksum/],
    ['"/a"', '"a"', /Line 2: "a" is not a key/],
    ['"/a"', '"/\\ud800"', /Line 2: expected one string/],
    ['"key":"/a"', '"key_base64":"L/8="', /Line 3: a second line/],
    ['"lease"', '"ttl"', /Line 3: unknown field "ttl"/],
    ['"keys":2', '"keys":3', /Line 4: the trailer/],
    [/$/, "{}", /Line 5: text follows/],
  ] as const) {
    assert.throws(() => parseExport(utf8(sample.replace(old, edited))), expected);
  }
});

test("malformed text is refused", () => {
  const loneSurrogate = Buffer.from(`\ufeff# \ud800\n${sample}`, "utf16le");
  for (const bytes of [Buffer.from(`# caf\xe9\n${sample}`, "latin1"), loneSurrogate]) {
    assert.throws(() => parseExport(bytes), /not text/);
  }
});
