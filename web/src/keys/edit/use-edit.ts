// The state of an edit of one key: the draft, the change under review, and the save.

import { useMemo, useState } from "preact/hooks";
import { isRejection, toApiError } from "../../api/error.ts";
import { fromDraft, toDraft } from "../../editor/draft.ts";
import { equalBytes } from "../../lib/bytes.ts";
import { formatCount } from "../../lib/format.ts";
import { useAction } from "../../lib/load.ts";
import { type Rights, useRights } from "../../lib/rights.ts";
import { reportLate, useClosing } from "../../ui/late-answers.tsx";
import { decode } from "../../values/format.ts";
import type { Syntax } from "../../values/highlight.ts";
import { readableText } from "../../values/text.ts";
import { readKey } from "../cluster.ts";
import { type Key, parseKey, showKey } from "../key.ts";
import type { Entry } from "../store.ts";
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

/** A new value has no stored one to go by. This passes over an INI section and a template. */
function isMeantAsJson(value: Uint8Array): boolean {
  return /^\s*(\{(?![{%])|\[\s*[[{"\d])/.test(readableText(value) ?? "");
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
  // Stays set, because no later attempt shows what became of a save without an answer.
  const [hasLostAnswer, setLostAnswer] = useState(false);
  const closing = useClosing(`Save ${showKey(change?.key ?? name)}`);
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
  /** Returns whether the value is saved. Otherwise the review shows why it is not. */
  const attempt = async (change: Change) => {
    try {
      if (await commit(change)) return true;
    } catch (error) {
      if (toApiError(error).isOutcomeOpen) setLostAnswer(true);
      if (!change.former?.isAttached || !isRejection(error)) throw error;
      // The lease may have ended, or got another key, since the review.
      const former = await formerLease(rights, change.former.id, undefined);
      if (!former?.obstacle) throw error;
      setChange({ ...change, former });
      return false;
    }
    const base = await readKey(change.key);
    const lacksLease = (change.ttl ?? change.former?.isAttached) && !base?.lease;
    if (hasLostAnswer && base && !lacksLease && equalBytes(base.value, change.value)) return true;
    const former = await formerLease(rights, lease, base);
    setChange({ ...change, base, former, conflict: { seen, hasLostAnswer } });
    return false;
  };
  const save = (change: Change) =>
    saving.run(async () => {
      const isSaved = await attempt(change).catch(closing.fail);
      if (closing.signal.aborted) {
        const outcome = isSaved
          ? "was saved"
          : "or its lease had changed, so that save did nothing";
        reportLate(`${showKey(change.key)} ${outcome}.`, !isSaved);
      }
      if (isSaved) onSaved(change.key);
    });
  const merge = (change: Change, value: Uint8Array) => {
    setDraft(toDraft(value));
    setSeen(change.base);
    setChange({ ...change, value, conflict: undefined });
  };
  const back = () => setChange(undefined);
  const stored = useMemo(() => syntaxOf(original), []);
  const syntax = !original.length && change && isMeantAsJson(change.value) ? "json" : stored;
  const mayBeSaved = hasLostAnswer || saving.isRunning;
  const isDirty = draft.text !== first.text;
  const fields = { draft, setDraft, typedName, setTypedName, typedTtl, setTypedTtl };
  const steps = { review, reviewing, back, save, saving, merge };
  return { ...fields, ...steps, problem, syntax, isDirty, mayBeSaved, change, setChange };
}
