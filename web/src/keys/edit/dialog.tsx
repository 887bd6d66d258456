// Creates, edits or reverts a key: the editor, then a diff, then a transaction that checks the key.

import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { fromDraft, toDraft } from "../../editor/draft.ts";
import { equalBytes } from "../../lib/bytes.ts";
import { useAction } from "../../lib/load.ts";
import { Dialog, ErrorNotice, Field, Notice } from "../../ui/index.ts";
import { decode } from "../../values/format.ts";
import type { Syntax } from "../../values/highlight.ts";
import { cluster, readKey } from "../cluster.ts";
import { useLeaveGuard } from "../hooks.ts";
import { type Key, parseKey, showKey } from "../key.ts";
import { KEY_HINT, Name } from "../parts.tsx";
import type { Entry } from "../store.ts";
import { ValueForm } from "./form.tsx";
import { type Change, mergedValue, Review, transactionOf } from "./review.tsx";

export interface EditRequest {
  /** The key, or the suggested beginning of a new key. */
  name: Key;
  /** Absent if the key does not exist. */
  base?: Entry;
  revert?: { value: Uint8Array; revision: number };
}

interface Props extends EditRequest {
  onSaved: (key: Key) => void;
  onClose: () => void;
}

function syntaxOf(value: Uint8Array): Syntax {
  const { text, formats } = decode(value);
  if (text === undefined) return "none";
  return formats.find((format) => format === "json" || format === "yaml") ?? "none";
}

function useEdit({ name, base, revert, onSaved }: Props) {
  const original = useMemo(() => revert?.value ?? base?.value ?? new Uint8Array(), []);
  const first = useMemo(() => toDraft(original), []);
  const [draft, setDraft] = useState(first);
  const [typedName, setTypedName] = useState(showKey(name));
  // The version that the draft derives from. Only a merge moves it, so that going back to the
  // editor after a conflict cannot turn an overwrite into an ordinary save.
  const [seen, setSeen] = useState(base);
  const [change, setChange] = useState<Change | undefined>(
    revert && { key: name, value: revert.value, base },
  );
  const [problem, setProblem] = useState("");
  const saving = useAction();

  const review = () => {
    try {
      const [key, value] = [parseKey(typedName), fromDraft(draft)];
      if (key === "") throw new Error("Enter the name of the key.");
      if (seen && equalBytes(seen.value, value)) throw new Error("The value has not changed.");
      setChange({ key, value, base: seen });
      setProblem("");
    } catch (error) {
      setProblem(error instanceof Error ? error.message : String(error));
    }
  };
  const save = (change: Change) =>
    saving.run(async () => {
      if (await cluster.commit(...transactionOf(change))) return onSaved(change.key);
      const current = await readKey(change.key);
      // An earlier attempt whose answer was lost may have saved the value.
      if (saving.error && current && equalBytes(current.value, change.value)) {
        return onSaved(change.key);
      }
      setChange({ ...change, base: current, conflict: { seen } });
    });
  const merge = ({ key, base }: Change, value: Uint8Array) => {
    setDraft(toDraft(value));
    setSeen(base);
    setChange({ key, value, base });
  };
  const syntax = useMemo(() => syntaxOf(original), []);
  const isDirty = draft.text !== first.text;
  const form = { draft, setDraft, typedName, setTypedName, problem, syntax, isDirty };
  return { ...form, change, review, back: () => setChange(undefined), save, saving, merge };
}

function Buttons({ edit, onCancel }: { edit: ReturnType<typeof useEdit>; onCancel: () => void }) {
  const { change, saving } = edit;
  const merged = useMemo(() => change && mergedValue(change), [change]);
  const isOverwrite = change?.conflict !== undefined && change.base !== undefined;
  return (
    <>
      <button onClick={onCancel}>Cancel</button>
      {change && <button onClick={edit.back}>Back to the editor</button>}
      {change && merged && (
        <button onClick={() => edit.merge(change, merged)}>Merge both changes</button>
      )}
      {/* Another element than the button before it, so that a repeated Enter does not confirm. */}
      <button
        key={!change ? "review" : `save ${change.base?.modRevision}`}
        class={isOverwrite ? "primary danger" : "primary"}
        aria-busy={saving.isRunning}
        onClick={(event) => event.detail < 2 && (change ? edit.save(change) : edit.review())}
      >
        {!change ? "Review" : isOverwrite ? "Overwrite" : "Save"}
      </button>
    </>
  );
}

export function EditDialog(props: Props) {
  const { name, base, revert, onClose } = props;
  const edit = useEdit(props);
  const { change, syntax } = edit;
  const [isLeaving, setLeaving] = useState(false);
  useLeaveGuard(edit.isDirty);
  const isNew = !base && !revert;
  // The button that led to the diff has gone, so the focus needs a new place.
  const subject = useRef<HTMLParagraphElement>(null);
  useEffect(() => change && subject.current?.focus(), [change]);
  const onCancel = () => {
    if (edit.isDirty) setLeaving(!isLeaving);
    else onClose();
  };
  const leaving = (
    <>
      <span role="alert">Your changes are not saved.</span>
      <button onClick={() => setLeaving(false)}>Keep editing</button>
      <button class="primary danger" onClick={onClose}>
        Discard
      </button>
    </>
  );
  return (
    <Dialog
      title={revert ? `Revert to revision ${revert.revision}` : isNew ? "New key" : "Edit key"}
      isWide
      onClose={onCancel}
      actions={isLeaving ? leaving : <Buttons edit={edit} onCancel={onCancel} />}
    >
      {isNew && !change ? (
        <Field label="Key" hint={KEY_HINT}>
          <input
            class="mono"
            spellcheck={false}
            value={edit.typedName}
            onInput={(event) => edit.setTypedName(event.currentTarget.value)}
          />
        </Field>
      ) : (
        <p class="dialog-subject" ref={subject} tabIndex={-1}>
          <Name of={change?.key ?? name} />
        </p>
      )}
      {change ? (
        <Review change={change} syntax={syntax} isRevealed={!isNew} isExact={!revert} />
      ) : (
        <ValueForm
          draft={edit.draft}
          syntax={syntax}
          takesFocus={!isNew}
          onChange={edit.setDraft}
        />
      )}
      {edit.problem && <Notice tone="bad">{edit.problem}</Notice>}
      <ErrorNotice
        error={edit.saving.error}
        needs="You must be allowed to read and write the key."
      />
      {(edit.saving.error?.isTransient || edit.saving.error?.kind === "full") && (
        <p>The value may have been saved. It is safe to save again, which checks the key first.</p>
      )}
    </Dialog>
  );
}
