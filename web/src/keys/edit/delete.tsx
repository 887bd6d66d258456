// Deletes one key, if it is still the version that the user saw.

import { useState } from "preact/hooks";
import { useAction } from "../../lib/load.ts";
import { Command, Dialog, ErrorNotice, Notice } from "../../ui/index.ts";
import { belongsToKubernetes } from "../../values/format.ts";
import { cluster } from "../cluster.ts";
import { txnCommand } from "../commands.ts";
import { Name } from "../parts.tsx";
import type { Entry } from "../store.ts";

/** `onClose` also reads the key again, so after a conflict the user sees the new version. */
export function DeleteDialog({ entry, onClose }: { entry: Entry; onClose: () => void }) {
  const deleting = useAction();
  const [isConflict, setConflict] = useState(false);
  const guards = [{ key: entry.key, revision: entry.modRevision }];
  const writes = [{ delete: entry.key }];
  const confirm = () =>
    deleting.run(async () =>
      (await cluster.commit(guards, writes)) ? onClose() : setConflict(true),
    );
  const actions = (
    <>
      <button onClick={onClose}>{isConflict ? "Show the key" : "Cancel"}</button>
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
          <strong>Nothing was deleted.</strong> The key was changed or deleted after you opened it.
        </Notice>
      )}
      <ErrorNotice error={deleting.error} needs="You must be allowed to read and write the key." />
    </Dialog>
  );
}
