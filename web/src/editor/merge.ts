// Combines two edits of a text, if they are in different parts of it.

interface Edit {
  from: number;
  to: number;
  lines: string[];
}

/** The smallest single range of lines whose replacement turns `base` into `edited`. */
function findEdit(base: string[], edited: string[]): Edit {
  const shared = Math.min(base.length, edited.length);
  let from = 0;
  while (from < shared && base[from] === edited[from]) from += 1;
  let tail = 0;
  while (tail < shared - from && base.at(-1 - tail) === edited.at(-1 - tail)) tail += 1;
  return { from, to: base.length - tail, lines: edited.slice(from, edited.length - tail) };
}

/** Undefined if the edits overlap or touch, because their order would then be a guess. */
export function mergeEdits(base: string, ours: string, theirs: string): string | undefined {
  const lines = base.split("\n");
  const a = findEdit(lines, ours.split("\n"));
  const b = findEdit(lines, theirs.split("\n"));
  const [first, second] = a.from <= b.from ? [a, b] : [b, a];
  if (first.to >= second.from) return undefined;
  const between = lines.slice(first.to, second.from);
  const parts = [lines.slice(0, first.from), first.lines, between, second.lines];
  return [...parts.flat(), ...lines.slice(second.to)].join("\n");
}
