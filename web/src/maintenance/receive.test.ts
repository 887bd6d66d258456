// Tests that only a complete snapshot is accepted.
import assert from "node:assert/strict";
import { test } from "node:test";
import { receiveSnapshot } from "./receive.ts";

const MESSAGES = [
  { blob: new Uint8Array(9 << 20).fill(1), remaining_bytes: 32 },
  { blob: new Uint8Array(32).fill(2), remaining_bytes: 0 },
  { blob: new Uint8Array(32).fill(3), remaining_bytes: 0 },
];

async function* first(count: number) {
  yield* MESSAGES.slice(0, count);
}

test("the parts are joined in order", async () => {
  const file = await receiveSnapshot(first(3), () => undefined);
  const expected = Buffer.concat(MESSAGES.map(({ blob }) => blob));
  assert.ok(expected.equals(Buffer.from(await file.arrayBuffer())));
});

test("a stream that ends early is an error", async () => {
  for (const count of [0, 1, 2]) {
    await assert.rejects(
      receiveSnapshot(first(count), () => undefined),
      /incomplete/,
    );
  }
});
