// Renders two values in a common format, as the two sides of a diff.

import { equalBytes } from "../lib/bytes.ts";
import { formatCount } from "../lib/format.ts";
import { decode, type Format, render } from "./format.ts";
import { formatHex } from "./hex.ts";
import { canFold } from "./kubernetes.ts";
import { NO_TABLE } from "./schema.ts";
import { markInvisible } from "./text.ts";

/** How much of a long line is kept before and after the change in it. */
const CONTEXT_LENGTH = 200;
const LINE_FEED = 0x0a;

interface Pair {
  format: Format;
  before: string;
  after: string;
  /** Whether there are managedFields, and folding them leaves a difference. */
  isFoldable?: boolean;
}

/** The lengths of the common beginning and the common end, which do not overlap. */
function sharedEnds<T>(a: ArrayLike<T>, b: ArrayLike<T>): { head: number; tail: number } {
  const length = Math.min(a.length, b.length);
  let head = 0;
  while (head < length && a[head] === b[head]) head += 1;
  let tail = 0;
  while (head + tail < length && a[a.length - 1 - tail] === b[b.length - 1 - tail]) tail += 1;
  return { head, tail };
}

/** The common end starts a new row, because an inserted byte would otherwise change all rows. */
function hexPair(before: Uint8Array, after: Uint8Array): Pair {
  const tail = before.length === after.length ? 0 : sharedEnds(before, after).tail;
  const rows = (value: Uint8Array) =>
    [value.subarray(0, value.length - tail), value.subarray(value.length - tail)]
      .filter((part) => part.length > 0)
      .map(formatHex)
      .join("\n");
  return { format: "hex", before: rows(before), after: rows(after) };
}

/** Leaves out the unchanged ends of long changed lines. The diff can fold only whole lines. */
function shorten({ format, before, after }: Pair): Pair {
  const { head, tail } = sharedEnds(before, after);
  const omit = (text: string, from: number, to: number) =>
    to - from > CONTEXT_LENGTH
      ? `${text.slice(0, from)}‹${formatCount(to - from)} unchanged characters›${text.slice(to)}`
      : text;
  const cut = (text: string) => {
    const end = text.length - tail;
    const lineStart = text.slice(0, head).lastIndexOf("\n") + 1;
    const lineEnd = `${text}\n`.indexOf("\n", end);
    return omit(omit(text, end + CONTEXT_LENGTH, lineEnd), lineStart, head - CONTEXT_LENGTH);
  };
  return { format, before: cut(before), after: cut(after) };
}

/**
 * Values that differ never render alike: if indenting or decoding hides the difference, a more
 * literal format is used. `isExact` keeps the stored layout, unless that is JSON on a single line.
 */
export function renderPair(
  before: Uint8Array,
  after: Uint8Array,
  isExact: boolean,
  { table = NO_TABLE, isFolded = true } = {},
): Pair {
  const sides = [decode(before, table), decode(after, table)] as const;
  const hasLines = before.includes(LINE_FEED) || after.includes(LINE_FEED);
  const exact: Format[] = hasLines ? ["text"] : ["json", "text"];
  const show = (format: Format, folds: boolean): Pair => {
    const [before = "", after = ""] = sides.map((side) =>
      side.value.length > 0 ? markInvisible(render(side, format, folds)) : "",
    );
    return { format, before, after };
  };
  for (const format of isExact ? exact : (["kubernetes", "json", "text"] as const)) {
    if (!sides.every((side) => side.value.length === 0 || side.formats.includes(format))) continue;
    const pair = show(format, false);
    if (format === "kubernetes" && sides.some((side) => canFold(side.object))) {
      const folded = show(format, true);
      if (folded.before !== folded.after) {
        return { ...shorten(isFolded ? folded : pair), isFoldable: true };
      }
    }
    if (pair.before !== pair.after || equalBytes(before, after)) return shorten(pair);
  }
  return hexPair(before, after);
}
