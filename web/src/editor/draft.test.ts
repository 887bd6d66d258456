// Tests that editing changes only the bytes that the user changed.

import assert from "node:assert/strict";
import { test } from "node:test";
import { utf8 } from "../lib/bytes.ts";
import { fromDraft, toDraft } from "./draft.ts";
import { mergeEdits } from "./merge.ts";

test("every short value survives the way through a draft", () => {
  const pieces = [...["a", "\r", "\n", "\ufeff", "\0"].map(utf8), Uint8Array.of(0xff)];
  const check = (bytes: number[], depth: number) => {
    const value = Uint8Array.from(bytes);
    assert.deepEqual(fromDraft(toDraft(value)), value);
    if (depth < 5) for (const piece of pieces) check([...bytes, ...piece], depth + 1);
  };
  check([], 0);
});

test("new lines get the line ending of the value, after its byte order mark", () => {
  const draft = toDraft(utf8("\ufeffa\r\n"));
  assert.deepEqual(
    fromDraft({ ...draft, text: `z\n${draft.text}b\r\n` }),
    utf8("\ufeffz\r\na\r\nb\r\n"),
  );
});

test("text that UTF-8 cannot store is rejected", () => {
  assert.throws(() => fromDraft({ ...toDraft(utf8("")), text: "\ud83d" }), /surrogate/);
});

test("edits are merged only if they are apart", () => {
  assert.equal(mergeEdits("a\nb\nc", "A\nb\nc", "a\nb\nc\nd"), "A\nb\nc\nd");
  assert.equal(mergeEdits("a\nb\nc", "a\nb", "A\nb\nc"), "A\nb");
  assert.equal(mergeEdits("a\nb\nc", "a\nB\nc", "a\nX\nc"), undefined);
  assert.equal(mergeEdits("a\nb", "a\nx\nb", "a\ny\nb"), undefined);
});
