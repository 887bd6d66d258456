// Copies, renames or deletes a prefix.

import { useEffect, useState } from "preact/hooks";
import { ApiError } from "../../api/index.ts";
import { useRights } from "../../lib/rights.ts";
import { Field } from "../../ui/index.ts";
import { cluster } from "../cluster.ts";
import { type Key, parseKey, showKey } from "../key.ts";
import { Check, KEY_HINT, Name } from "../parts.tsx";
import { keyObstacle } from "../task.ts";
import type { Operation } from "./plan.ts";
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
    const denied = plan.steps.find(
      ({ target }) => target && keyObstacle(rights, target.key),
    )?.target;
    if (denied) throw new ApiError("refused", `you may not write ${showKey(denied.key)}`);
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
