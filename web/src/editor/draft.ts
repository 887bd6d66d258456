// Converts between a value and the text in the editor, so that unedited bytes stay as they are.

import { formatHex, parseHex } from "../values/hex.ts";
import { readableText } from "../values/text.ts";

export interface Draft {
  mode: "text" | "hex";
  text: string;
  /** The value begins with a byte order mark, which the editor does not show. */
  hasBom: boolean;
  /** Every line ends in CRLF. The editor has LF instead. In mixed text it shows each CR. */
  isCrlf: boolean;
}

export function hexDraft(value: Uint8Array): Draft {
  return { mode: "hex", text: formatHex(value), hasBom: false, isCrlf: false };
}

/** A text draft if the value is text, and otherwise a hex draft. */
export function toDraft(value: Uint8Array): Draft {
  const whole = readableText(value);
  if (whole === undefined) return hexDraft(value);
  const hasBom = whole.startsWith("\ufeff");
  const text = hasBom ? whole.slice(1) : whole;
  const isCrlf = text.includes("\r\n") && !/[\r\n]/.test(text.replaceAll("\r\n", ""));
  return { mode: "text", text: isCrlf ? text.replaceAll("\r\n", "\n") : text, hasBom, isCrlf };
}

/** Throws a SyntaxError if the draft does not stand for any bytes. */
export function fromDraft(draft: Draft): Uint8Array {
  if (draft.mode === "hex") return parseHex(draft.text);
  if (/\p{Cs}/u.test(draft.text)) {
    throw new SyntaxError("The text has half of a surrogate pair, which UTF-8 cannot store.");
  }
  const text = draft.isCrlf ? draft.text.replace(/\r?\n/g, "\r\n") : draft.text;
  return new TextEncoder().encode(draft.hasBom ? `\ufeff${text}` : text);
}
