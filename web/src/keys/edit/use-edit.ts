// The state of an edit of one key: the draft, the change under review, and the save.

import { useMemo, useState } from "preact/hooks";
import { fromDraft, toDraft } from "../../editor/draft.ts";
import { equalBytes } from "../../lib/bytes.ts";
import { formatCount } from "../../lib/format.ts";
import { useAction } from "../../lib/load.ts";
import { type Rights, useRights } from "../../lib/rights.ts";
import { decode } from "../../values/format.ts";
import type { Syntax } from "../../values/highlight.ts";
import { readKey } from "../cluster.ts";
import { type Key, parseKey, showKey } from "../key.ts";
import { type Entry, isRejection } from "../store.ts";
import { keyObstacle } from "../task.ts";
import { type Change, commit, formerLease } from "./change.ts";

/** etcd's limit. */
const TTL_SECONDS_MAX = 9_000_000_000;

export interface EditRequest {
  /** The key, or the suggested beginning of a new key. */
  name: Key;
  /** The version on the page, if that is to be edited. */
  base?: Entry;
  revert?: { value: Uint8Array; lease: bigint; revision: number };
}

export type Start = Pick<Change, "base" | "former">;

/** Reads the key again, because the page may have been open for a long time. */
export async function readStart(
  rights: Rights,
  { name, base, revert }: EditRequest,
  signal: AbortSignal,
): Promise<Start> {
  if (!base && !revert) return { base };
  const current = await readKey(name, signal);
  // The value of a key that has been deleted can still be edited. The save reports the deletion.
  return { base: current ?? base, former: await formerLease(rights, revert?.lease ?? 0n, current) };
}

function syntaxOf(value: Uint8Array): Syntax {
  const { text, formats } = decode(value);
  if (text === undefined) return "none";
  return formats.find((format) => format === "json" || format === "yaml") ?? "none";
}

function parseTtl(text: string): number | undefined {
  if (text === "") return undefined;
  const seconds = Number(text);
  if (/^\d+$/.test(text) && seconds > 0 && seconds <= TTL_SECONDS_MAX) return seconds;
  throw new Error(`Enter a TTL of 1 to ${formatCount(TTL_SECONDS_MAX)} whole seconds, or none.`);
}

export type Edit = ReturnType<typeof useEdit>;

export function useEdit({ name, revert }: EditRequest, start: Start, onSaved: (key: Key) => void) {
  const rights = useRights();
  const original = useMemo(() => revert?.value ?? start.base?.value ?? new Uint8Array(), []);
  const first = useMemo(() => toDraft(original), []);
  const [draft, setDraft] = useState(first);
  const [typedName, setTypedName] = useState(showKey(name));
  const [typedTtl, setTypedTtl] = useState("");
  // The version that the draft derives from. Only a merge moves it, so that going back to the
  // editor after a conflict cannot turn an overwrite into an ordinary save.
  const [seen, setSeen] = useState(start.base);
  const [change, setChange] = useState<Change | undefined>(
    revert && { key: name, value: revert.value, ...start },
  );
  const [problem, setProblem] = useState("");
  const reviewing = useAction();
  const saving = useAction();
  const lease = revert?.lease || seen?.lease || (start.base?.lease ?? 0n);

  const show = async (drafted: Change) => {
    const isSame = seen && !revert && equalBytes(seen.value, drafted.value);
    if (isSame && (await readKey(name))?.modRevision === seen.modRevision) {
      return setProblem("The value has not changed.");
    }
    setChange({ ...drafted, former: await formerLease(rights, lease, seen) });
  };
  const review = () => {
    try {
      const [key, value, ttl] = [parseKey(typedName), fromDraft(draft), parseTtl(typedTtl.trim())];
      const obstacle = key === "" ? "Enter the name of the key." : keyObstacle(rights, key);
      setProblem(obstacle ?? "");
      if (!obstacle) reviewing.run(() => show({ key, value, ttl, base: seen }));
    } catch (error) {
      setProblem(error instanceof Error ? error.message : String(error));
    }
  };
  const save = (change: Change) =>
    saving.run(async () => {
      try {
        if (await commit(change)) return onSaved(change.key);
      } catch (error) {
        if (!change.former?.isAttached || !isRejection(error)) throw error;
        // The lease may have ended, or got another key, since the review.
        const former = await formerLease(rights, change.former.id, undefined);
        if (!former?.obstacle) throw error;
        return setChange({ ...change, former });
      }
      const base = await readKey(change.key);
      // An earlier attempt whose answer was lost may have saved the value.
      const lacksLease = (change.ttl ?? change.former?.isAttached) && !base?.lease;
      if (saving.error && base && !lacksLease && equalBytes(base.value, change.value)) {
        return onSaved(change.key);
      }
      const former = await formerLease(rights, lease, base);
      setChange({ ...change, base, former, conflict: { seen } });
    });
  const merge = (change: Change, value: Uint8Array) => {
    setDraft(toDraft(value));
    setSeen(change.base);
    setChange({ ...change, value, conflict: undefined });
  };
  const back = () => setChange(undefined);
  const syntax = useMemo(() => syntaxOf(original), []);
  const isDirty = draft.text !== first.text;
  const fields = { draft, setDraft, typedName, setTypedName, typedTtl, setTypedTtl };
  const steps = { review, reviewing, back, save, saving, merge };
  return { ...fields, ...steps, problem, syntax, isDirty, change, setChange };
}
