// Decodes a protobuf message without its schema.

import { asText } from "../lib/bytes.ts";
import { DEPTH_MAX, type Entry, type Item } from "./document.ts";
import { hexDigits } from "./hex.ts";
import { readableText } from "./text.ts";

/** A varint, the bytes of a length-delimited field, or the bytes of a fixed-size number. */
export type Wire = bigint | Uint8Array | { fixed: Uint8Array };
/** The values of each field of a message, by its number. */
export type Fields = Map<number, Wire[]>;

const FIELD_NUMBER_MAX = 2n ** 29n - 1n;
const VARINT_BITS_MAX = 70n;

/** The fields in their stored order, or undefined if the bytes are not a message. */
export function fieldsOf(bytes: Wire | undefined): Fields | undefined {
  if (!(bytes instanceof Uint8Array)) return undefined;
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
  const payload = (wireType: bigint): Wire | undefined => {
    if (wireType === 0n) return varint();
    if (wireType === 2n) return take(Number(varint() ?? -1));
    const fixed = wireType === 1n ? take(8) : wireType === 5n ? take(4) : undefined;
    return fixed && { fixed };
  };
  const fields: Fields = new Map();
  while (at < bytes.length) {
    const tag = varint() ?? 0n;
    const value = payload(tag & 7n);
    if (value === undefined || tag >> 3n < 1n || tag >> 3n > FIELD_NUMBER_MAX) return undefined;
    const values = fields.get(Number(tag >> 3n)) ?? [];
    values.push(value);
    fields.set(Number(tag >> 3n), values);
  }
  return fields;
}

/** The value of a field that is not repeated. */
export function find(fields: Fields | undefined, number: number): Wire | undefined {
  return fields?.get(number)?.at(-1);
}

export function textOf(value: Wire | undefined): string | undefined {
  return value instanceof Uint8Array ? asText(value) : undefined;
}

/** Guesses whether a length-delimited field is a string, a message or binary data. */
function guessValue(value: Wire, depth: number): Item {
  if (typeof value === "bigint") return { literal: String(value) };
  if ("fixed" in value) return { literal: `0x${hexDigits(value.fixed.slice().reverse(), "")}` };
  const text = readableText(value);
  // A message often looks like text that begins with a line feed, which is the tag of field 1.
  if (text !== undefined && !text.startsWith("\n")) return text;
  const fields = depth < DEPTH_MAX ? fieldsOf(value) : undefined;
  if (fields !== undefined) return { map: byNumber(fields, "", depth + 1) };
  return text ?? { literal: `!hex ${hexDigits(value, "")}` };
}

/** One entry for each field, named by `path` and its number. A repeated field becomes a list. */
export function byNumber(fields: Fields, path: string, depth: number): Entry[] {
  return Array.from(fields, ([number, values]) => {
    const list = values.map((value) => guessValue(value, depth));
    return [
      `field ${path}${number}`,
      list.length === 1 && list[0] !== undefined ? list[0] : { list },
    ];
  });
}
