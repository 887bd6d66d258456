// Shows bytes as hexadecimal digits, and reads such digits back.

export const BYTES_PER_ROW = 16;

const DIGITS = Array.from({ length: 256 }, (_, byte) => byte.toString(16).padStart(2, "0"));

export function hexDigits(bytes: Uint8Array, separator = " "): string {
  return Array.from(bytes, (byte) => DIGITS[byte]).join(separator);
}

export function hexRowCount(value: Uint8Array): number {
  return Math.ceil(value.length / BYTES_PER_ROW);
}

/** One row of a hex dump. Rows are computed on demand, so the size of the value does not matter. */
export function hexRow(value: Uint8Array, row: number) {
  const offset = row * BYTES_PER_ROW;
  const bytes = value.subarray(offset, offset + BYTES_PER_ROW);
  const printable = (byte: number) => (byte >= 0x20 && byte < 0x7f ? byte : 0x2e);
  return {
    offset: offset.toString(16).padStart(8, "0"),
    digits: `${hexDigits(bytes.subarray(0, 8))}  ${hexDigits(bytes.subarray(8))}`.padEnd(48),
    ascii: String.fromCharCode(...bytes.map(printable)),
  };
}

/** The whole value as lines of digits, for editing and comparing. */
export function formatHex(value: Uint8Array): string {
  const line = (_: unknown, row: number) =>
    hexDigits(value.subarray(row * BYTES_PER_ROW, (row + 1) * BYTES_PER_ROW));
  return Array.from({ length: hexRowCount(value) }, line).join("\n");
}

/** Reads pairs of digits, with any white space between the pairs. Throws a SyntaxError. */
export function parseHex(text: string): Uint8Array {
  const bytes = new Uint8Array(text.length >> 1);
  let length = 0;
  for (const match of text.matchAll(/\S+/g)) {
    const word = match[0];
    if (word.length % 2 === 1 || /[^0-9a-f]/i.test(word)) {
      const line = text.slice(0, match.index).split("\n").length;
      throw new SyntaxError(`Line ${line}: write each byte as two hexadecimal digits, such as 0a.`);
    }
    for (let at = 0; at < word.length; at += 2) {
      bytes[length++] = parseInt(word.slice(at, at + 2), 16);
    }
  }
  return bytes.slice(0, length);
}
