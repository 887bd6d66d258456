// Inputs for tests: pseudo-random mixtures of everything that quoting and escaping can get wrong.
import { concatBytes, utf8 } from "./bytes.ts";

const PIECES = [
  ..."\\'\"$`!%-=~*?#&;|<>(){}[]+ \t\r\n\0\x1b\x7fanx07é\u0301\u202e\ufeff\ufffd🙂",
  "\\x41",
  "\\u{41}",
].map(utf8);
PIECES.push(...[0x80, 0xc3, 0xe2, 0xf0, 0xff].map((byte) => Uint8Array.of(byte)));

/** Always returns the same strings. */
export function oddByteStrings(count: number): Uint8Array[] {
  let state = 1;
  const below = (limit: number) => (state = (state * 48271) % 0x7fffffff) % limit;
  const piece = () => PIECES[below(PIECES.length)] ?? new Uint8Array();
  return Array.from({ length: count }, () =>
    concatBytes(...Array.from({ length: below(7) }, piece)),
  );
}
