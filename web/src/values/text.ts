// Decides whether a value is text, and finds the characters that a reader could not see.

import { asText } from "../lib/bytes.ts";

/** Control characters other than tab, line feed, carriage return and escape. */
// eslint-disable-next-line no-control-regex
const BINARY = /[\x00-\x08\x0b\x0c\x0e-\x1a\x1c-\x1f]/;

/** Characters that have no glyph, look like a space, or reorder the text around them. */
export const INVISIBLE = /((?![\t\n ])[\p{Cc}\p{Cf}\p{Z}])/u;
export const ALL_INVISIBLE = new RegExp(INVISIBLE.source, "gu");

/** The value as a string, or undefined if it is not UTF-8 or looks like binary data. */
export function readableText(value: Uint8Array): string | undefined {
  const text = asText(value);
  return text === undefined || BINARY.test(text) ? undefined : text;
}

/** The escape sequence of one character, as Go and YAML write it. */
export function escapeCharacter(character: string): string {
  if (character === "\r") return "\\r";
  const code = character.codePointAt(0) ?? 0;
  const [letter, width] = code < 0x80 ? ["x", 2] : code < 0x10000 ? ["u", 4] : ["U", 8];
  return `\\${letter}${code.toString(16).padStart(width, "0")}`;
}

/** Replaces each invisible character with its escape sequence in angle brackets. */
export function markInvisible(text: string): string {
  return text.replace(ALL_INVISIBLE, (character) => `‹${escapeCharacter(character)}›`);
}

/** Splits text into rows of at most `width` UTF-16 units, without splitting a character. */
export function wrapLines(text: string, width: number): { number?: number; text: string }[] {
  const rows: { number?: number; text: string }[] = [];
  text.split("\n").forEach((line, index) => {
    let start = 0;
    do {
      let end = start + width;
      if ((line.codePointAt(end - 1) ?? 0) > 0xffff) end += 1;
      const part = line.slice(start, end);
      rows.push(start === 0 ? { number: index + 1, text: part } : { text: part });
      start = end;
    } while (start < line.length);
  });
  return rows;
}
