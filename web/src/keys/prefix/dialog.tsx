// Copies, renames or deletes a prefix: a form, a preview, the progress and a report.

import { useEffect, useRef, useState } from "preact/hooks";
import { plural } from "../../lib/format.ts";
import { useAction } from "../../lib/load.ts";
import { Dialog, ErrorNotice, Field, Loading } from "../../ui/index.ts";
import { cluster } from "../cluster.ts";
import { useLeaveGuard } from "../hooks.ts";
import { type Key, parseKey, showKey } from "../key.ts";
import { KEY_HINT, Name } from "../parts.tsx";
import type { Operation, Plan, Request } from "./plan.ts";
import { PlanView } from "./plan-view.tsx";
import { preview } from "./preview.ts";
import { NEEDS, Progress, ReportView } from "./report-view.tsx";
import { type Report, run } from "./run.ts";

const VERBS = { copy: "Copy", rename: "Rename", delete: "Delete" };

interface Choices {
  target: string;
  overwrites: boolean;
  keepsLeases: boolean;
}

type Stage =
  | { name: "form" }
  | { name: "preview"; plan: Plan }
  | { name: "running"; plan: Plan; report?: Report }
  | { name: "finished"; plan: Plan; report: Report };

interface FormProps {
  operation: Operation;
  choices: Choices;
  isLocked: boolean;
  onChange: (choices: Choices) => void;
  onSubmit: () => void;
}

function ChoicesForm({ operation, choices, isLocked, onChange, onSubmit }: FormProps) {
  const checkbox = (name: "overwrites" | "keepsLeases", label: string) => (
    <label class="check">
      <input
        type="checkbox"
        checked={choices[name]}
        disabled={isLocked}
        onChange={() => onChange({ ...choices, [name]: !choices[name] })}
      />
      {label}
    </label>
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

function useStages(request: Request, keepsLeases: boolean) {
  const [stage, setStage] = useState<Stage>({ name: "form" });
  const previewing = useAction();
  const controller = useRef<AbortController>(null);
  const begin = () => (controller.current = new AbortController()).signal;
  const stop = () => controller.current?.abort();
  useEffect(() => stop, []);
  const showPreview = () =>
    previewing.run(async () => {
      setStage({ name: "form" });
      setStage({ name: "preview", plan: await preview(cluster, request, begin()) });
    });
  const execute = async (plan: Plan) => {
    setStage({ name: "running", plan });
    const onProgress = (report: Report) => setStage({ name: "running", plan, report });
    const report = await run(cluster, plan, { keepsLeases, signal: begin(), onProgress });
    setStage({ name: "finished", plan, report });
  };
  return { stage, previewing, showPreview, execute, stop, reset: () => setStage({ name: "form" }) };
}

function Buttons({
  stages,
  onClose,
}: {
  stages: ReturnType<typeof useStages>;
  onClose: () => void;
}) {
  const { stage } = stages;
  if (stage.name === "running") return <button onClick={stages.stop}>Stop</button>;
  if (stage.name === "finished") return <button onClick={onClose}>Close</button>;
  const plan = stage.name === "preview" ? stage.plan : undefined;
  const count = plan?.operation === "delete" ? plan.total : (plan?.steps.length ?? 0);
  const isHarmless = plan?.operation !== "delete" && !(plan?.overwrites && plan.conflicts.length);
  return (
    <>
      <button onClick={onClose}>Cancel</button>
      {plan ? (
        <button
          key="confirm"
          class={isHarmless ? "primary" : "primary danger"}
          disabled={count === 0}
          // The second half of a double click on Preview must not confirm.
          onClick={(event) => event.detail < 2 && void stages.execute(plan)}
        >
          {VERBS[plan.operation]} {plural(count, "key")}
        </button>
      ) : (
        <button key="preview" class="primary" onClick={stages.showPreview}>
          Preview
        </button>
      )}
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
  const stages = useStages(request, keepsLeases);
  const { stage, previewing } = stages;
  useLeaveGuard(stage.name === "running");
  useEffect(() => {
    if (operation === "delete") stages.showPreview();
  }, []);
  const close = () => {
    if (stage.name === "running") return stages.stop();
    const hasWritten = stage.name === "finished" && stage.report.counts.done > 0;
    onClose(hasWritten && operation !== "delete" ? stage.plan.target : undefined);
  };
  const change = (changed: Choices) => {
    setChoices(changed);
    stages.reset();
  };
  return (
    <Dialog
      title={`${VERBS[operation]} prefix`}
      isWide
      onClose={close}
      actions={<Buttons stages={stages} onClose={close} />}
    >
      <p>
        <Name of={prefix} />
      </p>
      {operation !== "delete" && (stage.name === "form" || stage.name === "preview") && (
        <ChoicesForm
          {...{ operation, choices }}
          isLocked={previewing.isRunning}
          onChange={change}
          onSubmit={stages.showPreview}
        />
      )}
      {previewing.isRunning && <Loading label="Listing the keys…" />}
      <ErrorNotice error={previewing.error} needs={NEEDS[operation]} />
      {stage.name === "preview" && <PlanView plan={stage.plan} keepsLeases={keepsLeases} />}
      {stage.name === "running" && <Progress report={stage.report} />}
      {stage.name === "finished" && <ReportView plan={stage.plan} report={stage.report} />}
    </Dialog>
  );
}
