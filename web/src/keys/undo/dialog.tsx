// Undoes one change of a prefix, or all changes since then.

import { useLayoutEffect, useState } from "preact/hooks";
import { useRights } from "../../lib/rights.ts";
import { cluster } from "../cluster.ts";
import type { Key } from "../key.ts";
import { Check, Name } from "../parts.tsx";
import { planRewrite } from "../prefix/rewrite.ts";
import { RewriteView } from "../prefix/rewrite-view.tsx";
import { StagedDialog, useStages } from "../prefix/stages.tsx";
import { readPast, type Undone } from "./past.ts";

interface Props extends Undone {
  onClose: (destination?: Key) => void;
}

export function UndoDialog({ prefix, revision, deleted, onClose }: Props) {
  const rights = useRights();
  const [includesLater, setIncludesLater] = useState(false);
  const [includesLeased, setIncludesLeased] = useState(false);
  const [includesLost, setIncludesLost] = useState(false);
  const stages = useStages(async (signal) => {
    const wanted = await readPast(cluster, { prefix, revision, deleted, includesLater }, signal);
    const request = { operation: "undo", prefix, includesLeased, includesLost, rights } as const;
    return planRewrite(cluster, request, wanted, signal);
  });
  useLayoutEffect(stages.showPreview, [includesLater, includesLeased, includesLost]);
  const isLocked = stages.previewing.isRunning;
  return (
    <StagedDialog
      {...{ stages, onClose }}
      operation="undo"
      title={deleted ? "Undo the deletion" : `Undo revision ${revision}`}
      subject={prefix ? <Name of={prefix} /> : "All keys"}
      view={(plan) => <RewriteView plan={plan} origin={prefix} />}
    >
      <div class="row checks">
        <Check isChecked={includesLater} isLocked={isLocked} onChange={setIncludesLater}>
          Also undo all later changes of this prefix
        </Check>
        <Check isChecked={includesLeased} isLocked={isLocked} onChange={setIncludesLeased}>
          Include keys of live leases
        </Check>
        <Check isChecked={includesLost} isLocked={isLocked} onChange={setIncludesLost}>
          Include keys that cannot get their lease back
        </Check>
      </div>
      <small class="muted">
        Only keys with this prefix are reverted. To undo a rename, choose a prefix that has both
        names, and include the later changes.
      </small>
    </StagedDialog>
  );
}
