// The progress of an operation on a prefix, and afterwards the account of what it did.

import { toApiError } from "../../api/index.ts";
import { download } from "../../lib/download.ts";
import { formatCount, plural } from "../../lib/format.ts";
import { ErrorNotice, Notice } from "../../ui/index.ts";
import { showKey } from "../key.ts";
import type { Operation, Plan, Step } from "./plan.ts";
import { PAST_TENSE, STEPS_SHOWN, StepTable } from "./plan-view.tsx";
import { notStarted, type Outcome, type Report } from "./run.ts";

const NOTES: Record<Outcome, string> = {
  done: "done",
  changed: "changed after the preview",
  "too large": "too large for one request",
  "lease ended": "its lease has ended",
  unknown: "outcome unknown",
};
/** The permissions that each operation needs. */
export const NEEDS: Record<Operation, string> = {
  copy: "You must be allowed to read all keys with either prefix, and to write the new keys and all keys of their leases.",
  rename: "You must be allowed to read and write both prefixes, and all keys of their leases.",
  delete: "You must be allowed to read and write all keys with the prefix. Choose a longer prefix.",
  undo: "You must be allowed to read the prefix, and to write the keys and all keys of their leases.",
  import: "You must be allowed to read and write the imported keys.",
};

interface Props {
  plan: Plan;
  report: Report;
}

/** Every key of the operation, with a note on what happened to it. */
function account({ plan, report }: Props): { step: Step; note: string }[] {
  const skipped = plan.overwrites ? [] : plan.conflicts;
  return [
    ...report.steps.map((step) => {
      const outcome = report.outcomes.get(step);
      return { step, note: outcome ? NOTES[outcome] : "not started" };
    }),
    ...skipped.map((step) => ({ step, note: "exists, skipped" })),
    ...(plan.skipped ?? []),
  ];
}

function downloadAccount(props: Props) {
  const line = ({ step, note }: { step: Step; note: string }) =>
    `${note}\t${showKey(step.source)}\t${showKey(step.target?.key ?? "")}\n`;
  download(`${props.plan.operation}-report.txt`, account(props).map(line));
}

export function Progress({ report }: { report: Report | undefined }) {
  const handled = report && report.total - notStarted(report);
  return (
    <div class="stack" aria-busy="true">
      <progress aria-label="Progress" max={report?.total} value={handled} />
      <p>
        {report ? `${formatCount(handled ?? 0)} of ${plural(report.total, "key")}` : "Working…"}
      </p>
    </div>
  );
}

export function ReportView({ plan, report }: Props) {
  const { counts, error } = report;
  const verb = PAST_TENSE[plan.operation];
  const others = Object.entries({
    "changed after the preview, and left alone": counts.changed,
    "too large for one request, and left alone": counts["too large"],
    "left alone, because the lease ended after the preview": counts["lease ended"],
    "skipped, as in the preview": plan.skipped?.length ?? 0,
    "skipped, because the new name is taken": plan.overwrites ? 0 : plan.conflicts.length,
    [`in a request whose outcome is unknown, and perhaps ${verb}`]: counts.unknown,
    "not started": notStarted(report),
  }).filter(([, count]) => count > 0);
  const open = account({ plan, report }).filter(({ note }) => note !== NOTES.done);
  return (
    <>
      <ErrorNotice
        error={error === undefined ? undefined : toApiError(error)}
        needs={NEEDS[plan.operation]}
      />
      <Notice tone={others.length > 0 ? "warning" : "good"}>
        <strong>
          {plural(counts.done, "key was", "keys were")} {verb}.
        </strong>
        {others.map(([text, count]) => (
          <p>
            {plural(count, "key")}: {text}.
          </p>
        ))}
      </Notice>
      {open.length > 0 && <StepTable rows={open.slice(0, STEPS_SHOWN)} />}
      {report.steps.length > 0 && (
        <div>
          <button class="small" onClick={() => downloadAccount({ plan, report })}>
            Download the list of all keys
          </button>
        </div>
      )}
    </>
  );
}
