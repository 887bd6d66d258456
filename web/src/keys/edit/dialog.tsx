// Creates, edits or reverts a key: the editor, then a diff, then a transaction that checks the key.

import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { useIsOverdue, useLoad } from "../../lib/load.ts";
import { useRights } from "../../lib/rights.ts";
import { Dialog, ErrorNotice, Field, Loaded, Notice } from "../../ui/index.ts";
import { belongsToKubernetes } from "../../values/format.ts";
import { useLeaveGuard } from "../hooks.ts";
import type { Key } from "../key.ts";
import { KEY_HINT, Name } from "../parts.tsx";
import { ValueForm } from "./form.tsx";
import { mergedValue, Review } from "./review.tsx";
import { type Edit, type EditRequest, readStart, type Start, useEdit } from "./use-edit.ts";

interface Props extends EditRequest {
  onSaved: (key: Key) => void;
  onClose: () => void;
}

function titleOf({ base, revert }: EditRequest): string {
  return revert ? `Revert to revision ${revert.revision}` : base ? "Edit key" : "New key";
}

function NewKeyFields({ edit }: { edit: Edit }) {
  return (
    <div class="new-key">
      <Field label="Key" hint={KEY_HINT}>
        <input
          class="mono"
          spellcheck={false}
          value={edit.typedName}
          onInput={(event) => edit.setTypedName(event.currentTarget.value)}
        />
      </Field>
      <Field label="TTL in seconds">
        <input
          inputMode="numeric"
          placeholder="Never expires"
          value={edit.typedTtl}
          onInput={(event) => edit.setTypedTtl(event.currentTarget.value)}
        />
      </Field>
    </div>
  );
}

function Buttons({ edit, onCancel }: { edit: Edit; onCancel: () => void }) {
  const { change, saving } = edit;
  const merged = useMemo(() => change && mergedValue(change), [change]);
  const isOverwrite = change?.conflict !== undefined && change.base !== undefined;
  const dropsLease = change?.former?.isAttached === false;
  const verb = (isOverwrite ? "Overwrite" : "Save") + (dropsLease ? " without a lease" : "");
  return (
    <>
      <button onClick={onCancel}>Cancel</button>
      {change && (
        <button disabled={saving.isRunning} onClick={edit.back}>
          Back to the editor
        </button>
      )}
      {change && merged && (
        <button disabled={saving.isRunning} onClick={() => edit.merge(change, merged)}>
          Merge both changes
        </button>
      )}
      {/* Another element than the button before it, so that a repeated Enter does not confirm. */}
      <button
        key={!change ? "review" : `${verb} ${change.base?.modRevision}`}
        class={isOverwrite || dropsLease ? "primary danger" : "primary"}
        aria-busy={saving.isRunning || edit.reviewing.isRunning}
        onClick={(event) => event.detail < 2 && (change ? edit.save(change) : edit.review())}
      >
        {!change ? "Review" : verb}
      </button>
    </>
  );
}

function StartedDialog(props: Props & { start: Start }) {
  const { name, base, revert, onClose } = props;
  const edit = useEdit(props, props.start, props.onSaved);
  const { change, syntax } = edit;
  const [isLeaving, setLeaving] = useState(false);
  const isUnfinished = edit.isDirty || edit.mayBeSaved;
  useLeaveGuard(isUnfinished);
  const isOverdue = useIsOverdue(edit.saving.isRunning);
  const isNew = !base && !revert;
  const stored = props.start.base?.value ?? revert?.value;
  const isKubernetes = useMemo(() => stored && belongsToKubernetes(stored), [stored]);
  // The button that led to the diff has gone, so the focus needs a new place.
  const subject = useRef<HTMLParagraphElement>(null);
  useEffect(
    () => change && subject.current?.focus(),
    [change?.value, change?.conflict, change?.former?.obstacle],
  );
  const onCancel = () => {
    if (isUnfinished) setLeaving(!isLeaving);
    else onClose();
  };
  const leaving = (
    <>
      <span role="alert">
        {edit.mayBeSaved
          ? "A save has had no answer, so the value may have been saved."
          : "Your changes are not saved."}
      </span>
      <button onClick={() => setLeaving(false)}>Keep editing</button>
      <button class="primary danger" onClick={onClose}>
        {edit.mayBeSaved ? "Close" : "Discard"}
      </button>
    </>
  );
  return (
    <Dialog
      title={titleOf(props)}
      isWide
      onClose={onCancel}
      actions={isLeaving ? leaving : <Buttons edit={edit} onCancel={onCancel} />}
    >
      {isNew && !change ? (
        <NewKeyFields edit={edit} />
      ) : (
        <p class="dialog-subject" ref={subject} tabIndex={-1}>
          <Name of={change?.key ?? name} />
        </p>
      )}
      {isKubernetes && (
        <Notice tone="warning">
          This is a Kubernetes object. A change here bypasses the API server’s validation, and a
          value that it cannot decode breaks every list of this kind. Use kubectl if you can.
        </Notice>
      )}
      {!change && base && props.start.base?.modRevision !== base.modRevision && (
        <Notice>
          The key has changed since the page was loaded. You are editing its new value.
        </Notice>
      )}
      {change ? (
        <Review
          change={change}
          syntax={syntax}
          isRevealed={!isNew}
          isExact={!revert}
          onChange={edit.setChange}
        />
      ) : (
        <ValueForm
          draft={edit.draft}
          syntax={syntax}
          takesFocus={!isNew}
          onChange={edit.setDraft}
        />
      )}
      <ErrorNotice error={edit.reviewing.error} />
      {edit.problem && <Notice tone="bad">{edit.problem}</Notice>}
      <ErrorNotice
        error={edit.saving.error}
        needs="You must be allowed to read and write the key."
      />
      {(isOverdue || (edit.mayBeSaved && !edit.saving.isRunning)) && (
        <Notice tone="bad">
          <strong>The value may have been saved.</strong>{" "}
          {isOverdue
            ? "No answer has come yet."
            : "It is safe to save again, which checks the key first."}
        </Notice>
      )}
    </Dialog>
  );
}

export function EditDialog(props: Props) {
  const rights = useRights();
  const load = useLoad((signal) => readStart(rights, props, signal), []);
  if (load.data) return <StartedDialog {...props} start={load.data} />;
  const cancel = <button onClick={props.onClose}>Cancel</button>;
  return (
    <Dialog title={titleOf(props)} isWide onClose={props.onClose} actions={cancel}>
      <Loaded load={load}>{() => null}</Loaded>
    </Dialog>
  );
}
