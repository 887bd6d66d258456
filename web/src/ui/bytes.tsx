// Shows stored bytes, with their escape sequences highlighted.
import { segments, utf8 } from "../lib/bytes.ts";
import { href } from "../lib/router.ts";

/** `limit` is the number of bytes after which the text is cut off. */
export function Bytes({ value, limit = 4096 }: { value: Uint8Array | string; limit?: number }) {
  const bytes = typeof value === "string" ? utf8(value) : value;
  let end = Math.min(limit, bytes.length);
  // Do not cut a character in two.
  while (end > Math.max(0, limit - 3) && ((bytes[end] ?? 0) & 0xc0) === 0x80) end--;
  return (
    <span class="bytes">
      {segments(bytes.subarray(0, end)).map(({ text, isEscape }) =>
        isEscape ? <span class="escape">{text}</span> : text,
      )}
      {end < bytes.length && <span class="escape">…</span>}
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
