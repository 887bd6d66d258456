// Decodes a protobuf message without its schema.

import { DEPTH_MAX, type Item } from "./document.ts";
import { hexDigits } from "./hex.ts";
import { readableText } from "./text.ts";

export interface Field {
  number: number;
  /** A varint, the bytes of a length-delimited field, or the bytes of a fixed-size number. */
  value: bigint | Uint8Array | { fixed: Uint8Array };
}

const FIELD_NUMBER_MAX = 2n ** 29n - 1n;
const VARINT_BITS_MAX = 70n;

/** The fields in their stored order, or undefined if the bytes are not a message. */
export function readFields(bytes: Uint8Array): Field[] | undefined {
  let at = 0;
  const varint = (): bigint | undefined => {
    let value = 0n;
    for (let shift = 0n; shift < VARINT_BITS_MAX; shift += 7n) {
      const byte = bytes[at++];
      if (byte === undefined) break;
      value |= BigInt(byte & 0x7f) << shift;
      if (byte < 0x80) return BigInt.asIntN(64, value);
    }
    return undefined;
  };
  const take = (length: number): Uint8Array | undefined =>
    length >= 0 && at + length <= bytes.length ? bytes.subarray(at, (at += length)) : undefined;
  const payload = (wireType: bigint): Field["value"] | undefined => {
    if (wireType === 0n) return varint();
    if (wireType === 2n) return take(Number(varint() ?? -1));
    const fixed = wireType === 1n ? take(8) : wireType === 5n ? take(4) : undefined;
    return fixed && { fixed };
  };
  const fields: Field[] = [];
  while (at < bytes.length) {
    const tag = varint() ?? 0n;
    const value = payload(tag & 7n);
    if (value === undefined || tag >> 3n < 1n || tag >> 3n > FIELD_NUMBER_MAX) return undefined;
    fields.push({ number: Number(tag >> 3n), value });
  }
  return fields;
}

/** Guesses whether a length-delimited field is a string, a message or binary data. */
export function guessValue(value: Field["value"], depth: number): Item {
  if (typeof value === "bigint") return { literal: String(value) };
  if ("fixed" in value) return { literal: `0x${hexDigits(value.fixed.slice().reverse(), "")}` };
  const text = readableText(value);
  // A message often looks like text that begins with a line feed, which is the tag of field 1.
  if (text !== undefined && !text.startsWith("\n")) return text;
  const fields = depth < DEPTH_MAX ? readFields(value) : undefined;
  if (fields !== undefined) return { map: byNumber(fields, depth + 1) };
  return text ?? { literal: `!hex ${hexDigits(value, "")}` };
}

/** One entry for each field number. A repeated field becomes a list. */
export function byNumber(fields: Field[], depth: number): [string, Item][] {
  const groups = new Map<number, Item[]>();
  for (const field of fields) {
    const group = groups.get(field.number) ?? [];
    group.push(guessValue(field.value, depth));
    groups.set(field.number, group);
  }
  return Array.from(groups, ([number, list]) => [
    `field ${number}`,
    list.length === 1 && list[0] !== undefined ? list[0] : { list },
  ]);
}
