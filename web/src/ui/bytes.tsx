// Shows stored bytes, with their escape sequences highlighted.
import { nameSegments, segments } from "../lib/bytes.ts";
import { href } from "../lib/router.ts";

function shownPart(bytes: Uint8Array | string, limit: number) {
  if (typeof bytes === "string") return nameSegments(bytes.slice(0, limit));
  let end = Math.min(limit, bytes.length);
  // Do not cut a character in two.
  while (end > Math.max(0, limit - 3) && ((bytes[end] ?? 0) & 0xc0) === 0x80) end--;
  return segments(bytes.subarray(0, end));
}

/** A string is a name, as of a user. `limit` is the length after which the text is cut off. */
export function Bytes({ value, limit = 4096 }: { value: Uint8Array | string; limit?: number }) {
  return (
    <span class="bytes">
      {shownPart(value, limit).map(({ text, isEscape }) =>
        isEscape ? <span class="escape">{text}</span> : text,
      )}
      {limit < value.length && <span class="escape">…</span>}
    </span>
  );
}

/** A key that links to its value on the Keys page. */
export function KeyLink({ value }: { value: Uint8Array }) {
  return (
    <a href={href("keys", { key: value })}>
      <Bytes value={value} />
    </a>
  );
}
