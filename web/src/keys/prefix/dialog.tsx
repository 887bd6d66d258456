// Copies, renames or deletes a prefix.

import { useEffect, useState } from "preact/hooks";
import { ApiError } from "../../api/index.ts";
import { type Rights, useRights } from "../../lib/rights.ts";
import { Field } from "../../ui/index.ts";
import { leaseObstacles, SHARED } from "../attach.ts";
import { cluster } from "../cluster.ts";
import { type Key, parseKey, showKey } from "../key.ts";
import { Check, KEY_HINT, Name } from "../parts.tsx";
import { keyObstacle } from "../task.ts";
import type { Operation, Plan } from "./plan.ts";
import { PlanView } from "./plan-view.tsx";
import { preview } from "./preview.ts";
import { StagedDialog, useStages, VERBS } from "./stages.tsx";

interface Choices {
  target: string;
  overwrites: boolean;
  keepsLeases: boolean;
}

interface FormProps {
  operation: Operation;
  choices: Choices;
  isLocked: boolean;
  onChange: (choices: Choices) => void;
  onSubmit: () => void;
}

function ChoicesForm({ operation, choices, isLocked, onChange, onSubmit }: FormProps) {
  const checkbox = (name: "overwrites" | "keepsLeases", label: string) => (
    <Check
      isChecked={choices[name]}
      isLocked={isLocked}
      onChange={(isChecked) => onChange({ ...choices, [name]: isChecked })}
    >
      {label}
    </Check>
  );
  return (
    <>
      <Field label="New prefix" hint={KEY_HINT}>
        <input
          class="mono"
          spellcheck={false}
          value={choices.target}
          readOnly={isLocked}
          onInput={(event) => onChange({ ...choices, target: event.currentTarget.value })}
          onKeyDown={(event) => event.key === "Enter" && onSubmit()}
        />
      </Field>
      <div class="row checks">
        {checkbox("overwrites", "Overwrite existing keys")}
        {operation === "copy" && checkbox("keepsLeases", "Attach each copy to its source's lease")}
      </div>
    </>
  );
}

/** Rejects the whole plan, so that a missing permission does not leave a prefix half renamed. */
async function checkPermissions(rights: Rights, plan: Plan, signal: AbortSignal) {
  const obstacleOf = leaseObstacles(rights, signal);
  for (const { source, sourceLease = 0n, target } of plan.steps) {
    if (target && keyObstacle(rights, target.key)) {
      throw new ApiError("refused", `you may not write ${showKey(target.key)}`);
    }
    if (!plan.dropsLeases && (await obstacleOf(sourceLease)) === SHARED) {
      const cause = `the lease of ${showKey(source)} ${SHARED}`;
      throw new ApiError("refused", `${cause}; you can copy the keys without their leases`);
    }
  }
}

interface Props {
  operation: Operation;
  prefix: Key;
  /** `destination` is the new prefix, if keys were written to it. */
  onClose: (destination?: Key) => void;
}

export function PrefixDialog({ operation, prefix, onClose }: Props) {
  const initial = { target: showKey(prefix), overwrites: false, keepsLeases: true };
  const [choices, setChoices] = useState<Choices>(initial);
  const { overwrites, keepsLeases } = choices;
  const request = { operation, source: prefix, target: parseKey(choices.target), overwrites };
  const rights = useRights();
  const stages = useStages(async (signal) => {
    const plan = await preview(cluster, { ...request, dropsLeases: !keepsLeases }, signal);
    if (rights.grants) await checkPermissions(rights, plan, signal);
    return plan;
  });
  useEffect(() => {
    if (operation === "delete") stages.showPreview();
  }, []);
  const change = (changed: Choices) => {
    setChoices(changed);
    stages.reset();
  };
  return (
    <StagedDialog
      {...{ operation, stages, onClose }}
      title={`${VERBS[operation]} prefix`}
      subject={<Name of={prefix} />}
      view={(plan) => <PlanView plan={plan} />}
    >
      {operation !== "delete" && (
        <ChoicesForm
          {...{ operation, choices }}
          isLocked={stages.previewing.isRunning}
          onChange={change}
          onSubmit={stages.showPreview}
        />
      )}
    </StagedDialog>
  );
}
