// Deletes one key, if it is still the version that the user saw.

import { useState } from "preact/hooks";
import { useAction } from "../../lib/load.ts";
import { Command, Dialog, ErrorNotice, Notice } from "../../ui/index.ts";
import { reportLate, useClosing } from "../../ui/late-answers.tsx";
import { belongsToKubernetes } from "../../values/format.ts";
import { cluster } from "../cluster.ts";
import { txnCommand } from "../commands.ts";
import { showKey } from "../key.ts";
import { Name } from "../parts.tsx";
import type { Entry } from "../store.ts";

/** `onClose` also reads the key again, so after a conflict the user sees the new version. */
export function DeleteDialog({ entry, onClose }: { entry: Entry; onClose: () => void }) {
  const deleting = useAction();
  const [isConflict, setConflict] = useState(false);
  const guards = [{ key: entry.key, revision: entry.modRevision }];
  const writes = [{ delete: entry.key }];
  const closing = useClosing(`Delete ${showKey(entry.key)}`);
  const confirm = () =>
    deleting.run(async () => {
      const isDeleted = await cluster.commit(guards, writes).catch(closing.fail);
      if (closing.signal.aborted) {
        const outcome = isDeleted ? "was deleted" : "had changed, so that deletion did nothing";
        reportLate(`${showKey(entry.key)} ${outcome}.`, !isDeleted);
      }
      if (isDeleted) onClose();
      else setConflict(true);
    });
  const actions = (
    <>
      <button onClick={onClose}>
        {isConflict ? "Show the key" : deleting.isRunning ? "Close" : "Cancel"}
      </button>
      <button
        class="primary danger"
        disabled={isConflict}
        aria-busy={deleting.isRunning}
        onClick={confirm}
      >
        Delete
      </button>
    </>
  );
  return (
    <Dialog title="Delete key" onClose={onClose} actions={actions}>
      <p>
        <Name of={entry.key} />
      </p>
      {belongsToKubernetes(entry.value) && (
        <Notice tone="warning">
          This is a Kubernetes object. Deleting it here bypasses the API server and the object’s
          finalizers. Use kubectl if you can.
        </Notice>
      )}
      <p class="muted">Until the next compaction, you can restore the key from its history.</p>
      <Command of={txnCommand(guards, writes)} />
      {isConflict && (
        <Notice tone="bad">
          <strong>This attempt deleted nothing.</strong> The key was changed or deleted after you
          opened it.
        </Notice>
      )}
      <ErrorNotice error={deleting.error} needs="You must be allowed to read and write the key." />
      {deleting.error?.isOutcomeOpen && <p>The key may have been deleted.</p>}
    </Dialog>
  );
}
