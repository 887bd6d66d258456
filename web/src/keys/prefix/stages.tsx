// The dialog of every operation on many keys: a form, a preview, the progress and a report.

import type { ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { plural } from "../../lib/format.ts";
import { useAction } from "../../lib/load.ts";
import { Dialog, ErrorNotice, Loading } from "../../ui/index.ts";
import { cluster } from "../cluster.ts";
import { useLeaveGuard } from "../hooks.ts";
import type { Key } from "../key.ts";
import { TaskButton } from "../parts.tsx";
import { KubernetesWarning } from "./kubernetes.tsx";
import type { Operation, Plan } from "./plan.ts";
import { NEEDS, Progress, ReportView } from "./report-view.tsx";
import { type Report, run } from "./run.ts";

export const VERBS = {
  copy: "Copy",
  rename: "Rename",
  delete: "Delete",
  undo: "Revert",
  import: "Import",
};

type Stage =
  | { name: "form" }
  | { name: "preview"; plan: Plan }
  | { name: "running"; plan: Plan; report?: Report }
  | { name: "finished"; plan: Plan; report: Report };

/** `preview` is undefined while the form is incomplete. */
export function useStages(preview: ((signal: AbortSignal) => Promise<Plan>) | undefined) {
  const [stage, setStage] = useState<Stage>({ name: "form" });
  const previewing = useAction();
  const controller = useRef<AbortController>(null);
  const begin = () => (controller.current = new AbortController()).signal;
  const stop = () => controller.current?.abort();
  useEffect(() => stop, []);
  const showPreview = () =>
    previewing.run(async () => {
      setStage({ name: "form" });
      if (preview) setStage({ name: "preview", plan: await preview(begin()) });
    });
  const execute = async (plan: Plan) => {
    setStage({ name: "running", plan });
    const onProgress = (report: Report) => setStage({ name: "running", plan, report });
    const report = await run(cluster, plan, { signal: begin(), onProgress });
    setStage({ name: "finished", plan, report });
  };
  return {
    stage,
    previewing,
    showPreview,
    execute,
    stop,
    isReady: !!preview,
    reset: () => setStage({ name: "form" }),
  };
}

function UndoDeletion({ plan, report }: { plan: Plan; report: Report }) {
  const { firstRevision: revision, steps, outcomes, counts } = report;
  if (plan.operation !== "delete" || revision === undefined || counts.done === 0) return null;
  const done = steps.filter((step) => outcomes.get(step) === "done").map(({ source }) => source);
  // A deletion of the whole prefix lists no keys, and has one revision.
  const deleted = steps.length > 0 ? done : undefined;
  return (
    <TaskButton task={{ kind: "undo", prefix: plan.source, revision, deleted }}>Undo</TaskButton>
  );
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
  if (stage.name === "finished") {
    return (
      <>
        <UndoDeletion {...stage} />
        <button onClick={onClose}>Close</button>
      </>
    );
  }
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
        <button
          key="preview"
          class="primary"
          disabled={!stages.isReady}
          onClick={stages.showPreview}
        >
          Preview
        </button>
      )}
    </>
  );
}

interface Props {
  title: string;
  operation: Operation;
  stages: ReturnType<typeof useStages>;
  subject?: ComponentChildren;
  /** The form, which is shown until the operation starts. */
  children: ComponentChildren;
  view: (plan: Plan) => ComponentChildren;
  /** `destination` is the prefix to which keys were written, if any. */
  onClose: (destination?: Key) => void;
}

export function StagedDialog(props: Props) {
  const { title, operation, stages, subject, children, view, onClose } = props;
  const { stage, previewing } = stages;
  useLeaveGuard(stage.name === "running");
  const close = () => {
    if (stage.name === "running") return stages.stop();
    const hasWritten = stage.name === "finished" && stage.report.counts.done > 0;
    onClose(hasWritten && operation !== "delete" ? stage.plan.target : undefined);
  };
  return (
    <Dialog
      title={title}
      isWide
      onClose={close}
      actions={<Buttons stages={stages} onClose={close} />}
    >
      {subject && <p>{subject}</p>}
      {(stage.name === "form" || stage.name === "preview") && children}
      {previewing.isRunning && <Loading label="Listing the keys…" />}
      <ErrorNotice error={previewing.error} needs={NEEDS[operation]} />
      {stage.name === "preview" && <KubernetesWarning plan={stage.plan} />}
      {stage.name === "preview" && view(stage.plan)}
      {stage.name === "running" && <Progress report={stage.report} />}
      {stage.name === "finished" && <ReportView plan={stage.plan} report={stage.report} />}
    </Dialog>
  );
}
