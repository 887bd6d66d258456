// Keys and values are bytes. This module compares them and converts them to and from text.

const encoder = new TextEncoder();
const strictDecoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

export function utf8(text: string): Uint8Array {
  return encoder.encode(text);
}

/** Returns undefined if the bytes are not UTF-8. A byte order mark is kept. */
export function asText(bytes: Uint8Array): string | undefined {
  try {
    return strictDecoder.decode(bytes);
  } catch {
    return undefined;
  }
}

export function compareBytes(a: Uint8Array, b: Uint8Array): number {
  const shared = Math.min(a.length, b.length);
  for (let i = 0; i < shared; i++) {
    if (a[i] !== b[i]) return (a[i] ?? 0) - (b[i] ?? 0);
  }
  return a.length - b.length;
}

export function equalBytes(a: Uint8Array, b: Uint8Array): boolean {
  return a.length === b.length && compareBytes(a, b) === 0;
}

export function startsWith(bytes: Uint8Array, prefix: Uint8Array): boolean {
  return equalBytes(bytes.subarray(0, prefix.length), prefix);
}

export function concatBytes(...parts: Uint8Array[]): Uint8Array {
  const joined = new Uint8Array(parts.reduce((sum, part) => sum + part.length, 0));
  let offset = 0;
  for (const part of parts) {
    joined.set(part, offset);
    offset += part.length;
  }
  return joined;
}

/** The first key after all keys with the prefix, or etcd's "\0" if there is no such key. */
export function prefixEnd(prefix: Uint8Array): Uint8Array {
  const last = prefix.findLastIndex((byte) => byte < 0xff);
  if (last < 0) return Uint8Array.of(0);
  return concatBytes(prefix.subarray(0, last), Uint8Array.of((prefix[last] ?? 0) + 1));
}

/** The range of all keys with the prefix. The empty prefix selects the whole key space. */
export function prefixRange(prefix: Uint8Array): { key: Uint8Array; range_end: Uint8Array } {
  return { key: prefix.length ? prefix : Uint8Array.of(0), range_end: prefixEnd(prefix) };
}

/**
 * Whether the key's value must stay hidden until the user asks for it. Kubernetes stores Secrets in
 * the directory `secrets` below a prefix that differs between distributions.
 */
export function isSecret(key: Uint8Array): boolean {
  return `/${new TextDecoder().decode(key)}`.includes("/secrets/");
}

export function hexByte(byte: number): string {
  return byte.toString(16).padStart(2, "0");
}

/** Characters that are invisible, look like a space, or reorder their neighbours. */
const INVISIBLE = /(?! )[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}\u2800]/u;
const PLAIN_ASCII = /^(?! )[ -[\]-~]*(?<! )$/;
const SHORT_ESCAPES: Record<string, string> = { "\\": "\\", "\n": "n", "\r": "r", "\t": "t" };
const UNESCAPED: Record<string, string> = { "\\": "\\", n: "\n", r: "\r", t: "\t" };

export function hasInvisible(text: string): boolean {
  return INVISIBLE.test(text);
}

/** A run of ordinary text, or of escape sequences. */
export interface Segment {
  text: string;
  isEscape: boolean;
}

/** The parts of `showBytes`, for callers that highlight the escape sequences. */
export function segments(bytes: Uint8Array): Segment[] {
  const whole = asText(bytes);
  if (whole !== undefined && PLAIN_ASCII.test(whole)) return [{ text: whole, isEscape: false }];
  const units = whole === undefined ? decodeLeniently(bytes) : [...whole];
  // "é" as one code point and as "e" with a combining accent are different keys.
  const isNormalized = whole === whole?.normalize();
  const first = units.findIndex((unit) => unit !== " ");
  const last = units.findLastIndex((unit) => unit !== " ");
  const result: Segment[] = [];
  units.forEach((unit, i) => {
    const escape = i < first || i > last ? "\\x20" : escapeOf(unit, isNormalized && i > 0);
    const previous = result.at(-1);
    const segment = { text: escape ?? String(unit), isEscape: escape !== undefined };
    if (previous?.isEscape === segment.isEscape) previous.text += segment.text;
    else result.push(segment);
  });
  return result;
}

function escapeOf(unit: string | number, allowsMarks: boolean): string | undefined {
  if (typeof unit === "number") return `\\x${hexByte(unit)}`;
  if (SHORT_ESCAPES[unit]) return `\\${SHORT_ESCAPES[unit]}`;
  const isOdd = hasInvisible(unit) || unit !== unit.normalize();
  if (!isOdd && (allowsMarks || !/\p{M}/u.test(unit))) return undefined;
  const code = unit.codePointAt(0) ?? 0;
  return code < 0x80 ? `\\x${hexByte(code)}` : `\\u{${code.toString(16)}}`;
}

/** Returns the characters, and the bytes that belong to no character as numbers. */
function decodeLeniently(bytes: Uint8Array): (string | number)[] {
  const units: (string | number)[] = [];
  for (let i = 0; i < bytes.length;) {
    const lead = bytes[i] ?? 0;
    const length = lead < 0xc2 ? 1 : lead < 0xe0 ? 2 : lead < 0xf0 ? 3 : 4;
    const isPossible = length > 1 && ((bytes[i + 1] ?? 0) & 0xc0) === 0x80;
    const wide = isPossible ? asText(bytes.subarray(i, i + length)) : undefined;
    units.push(wide ?? (lead < 0x80 ? String.fromCharCode(lead) : lead));
    i += wide ? length : 1;
  }
  return units;
}

/**
 * Shows bytes as one line in which nothing is invisible. Different bytes give different text.
 * The escapes are \\, \n, \r, \t, \xNN for a byte and \u{N} for a character.
 */
export function showBytes(bytes: Uint8Array): string {
  return segments(bytes)
    .map((segment) => segment.text)
    .join("");
}

/** Like `segments`, for a name. Names are typed without escapes, so a backslash stays one. */
export function nameSegments(name: string): Segment[] {
  return segments(utf8(name)).flatMap(({ text, isEscape }) =>
    text
      .split(/(\\\\)/)
      .filter(Boolean)
      .map((part) =>
        part === "\\\\" ? { text: "\\", isEscape: false } : { text: part, isEscape },
      ),
  );
}

export function showName(name: string): string {
  return nameSegments(name)
    .map((segment) => segment.text)
    .join("");
}

/** The inverse of `showBytes`. A backslash that starts no escape sequence stands for itself. */
export function parseBytes(text: string): Uint8Array {
  const parts = text.split(/(\\(?:[\\nrt]|x[0-9a-fA-F]{2}|u\{[0-9a-fA-F]{1,6}\}))/);
  return concatBytes(...parts.map((part, i) => (i % 2 ? parseEscape(part) : utf8(part))));
}

function parseEscape(escape: string): Uint8Array {
  const letter = escape.charAt(1);
  if (letter === "x") return Uint8Array.of(parseInt(escape.slice(2), 16));
  if (letter !== "u") return utf8(UNESCAPED[letter] ?? escape);
  const code = parseInt(escape.slice(3), 16);
  const isCharacter = code <= 0x10ffff && (code < 0xd800 || code > 0xdfff);
  return utf8(isCharacter ? String.fromCodePoint(code) : escape);
}
