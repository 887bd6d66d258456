// The second step of an edit: the diff, the command, and what happened if the save conflicted.

import { useMemo, useState } from "preact/hooks";
import { Diff } from "../../editor/components.tsx";
import { mergeEdits } from "../../editor/merge.ts";
import { isSecret, utf8 } from "../../lib/bytes.ts";
import { formatCount } from "../../lib/format.ts";
import { useLoad } from "../../lib/load.ts";
import { Command, Notice } from "../../ui/index.ts";
import type { Syntax } from "../../values/highlight.ts";
import { readableText } from "../../values/text.ts";
import { keyBytes } from "../key.ts";
import { HiddenSecret } from "../parts.tsx";
import { type Change, commandsOf } from "./change.ts";
import { LeaseOutcome } from "./lease.tsx";

const NOTHING = new Uint8Array();

/** The user's value with the other writer's change applied too, if the two do not overlap. */
export function mergedValue({ value, base, conflict }: Change): Uint8Array | undefined {
  if (!base || !conflict?.seen) return undefined;
  const [seen, ours, theirs] = [conflict.seen.value, value, base.value].map(readableText);
  if (seen === undefined || ours === undefined || theirs === undefined) return undefined;
  const merged = mergeEdits(seen, ours, theirs);
  return merged === undefined ? undefined : utf8(merged);
}

function ConflictNotice({ change: { base, conflict } }: { change: Change }) {
  const cause = !base
    ? "Somebody deleted this key meanwhile. Saving creates it again."
    : conflict?.seen
      ? `Somebody changed this key meanwhile, at revision ${base.modRevision}.`
      : "This key exists already.";
  return (
    <Notice tone="bad">
      <strong>
        {conflict?.hasLostAnswer ? "This attempt saved nothing." : "Nothing was saved."}
      </strong>{" "}
      {cause}
    </Notice>
  );
}

function SyntaxWarning({ value, syntax }: { value: Uint8Array; syntax: Syntax }) {
  // An object is compared by its identity, which is cheaper than the content of a large value.
  const compared = useMemo(() => ({}), [value]);
  const load = useLoad(async () => {
    const text = readableText(value);
    if (syntax === "none" || text === undefined) return undefined;
    return (await import("../../editor/validate.ts")).syntaxError(text, syntax);
  }, [syntax, compared]);
  if (!load.data) return null;
  return (
    <Notice tone="warning">
      The new value is not valid {syntax.toUpperCase()}: {load.data}
    </Notice>
  );
}

interface Props {
  change: Change;
  syntax: Syntax;
  /** Whether the user asked to see the stored value before the edit began. */
  isRevealed: boolean;
  isExact: boolean;
  onChange: (change: Change) => void;
}

export function Review({ change, syntax, isExact, onChange, ...props }: Props) {
  const { key, value, base, conflict } = change;
  const [isRevealed, setRevealed] = useState(props.isRevealed);
  const command = useMemo(() => <Command of={commandsOf(change)} />, [change]);
  const diffs = (
    <div class={conflict?.seen && base ? "stack conflict-diffs" : "stack"}>
      {conflict?.seen && base && (
        <>
          <h3>Their change</h3>
          <Diff before={conflict.seen.value} after={base.value} isExact={isExact} />
          <h3>What overwriting would change</h3>
        </>
      )}
      <Diff before={base?.value ?? NOTHING} after={value} isExact={isExact} />
    </div>
  );
  const isHidden = base !== undefined && isSecret(keyBytes(key)) && !isRevealed;
  return (
    <>
      {conflict && <ConflictNotice change={change} />}
      <SyntaxWarning value={value} syntax={syntax} />
      {isHidden ? <HiddenSecret onReveal={() => setRevealed(true)} /> : diffs}
      <p class="muted">
        {base
          ? `From ${formatCount(base.value.length)} to ${formatCount(value.length)} bytes. ` +
            `It is saved only if the key is still at revision ${base.modRevision}.`
          : "It is saved only if the key does not exist."}
      </p>
      <LeaseOutcome change={change} onChange={onChange} />
      {command}
    </>
  );
}
