// The preview of an operation on a prefix: what it will do to which keys, and its command.

import { isSecret } from "../../lib/bytes.ts";
import { formatCount, plural } from "../../lib/format.ts";
import { useLoad } from "../../lib/load.ts";
import { Badge, Command, Notice } from "../../ui/index.ts";
import { readKey } from "../cluster.ts";
import { txnCommand } from "../commands.ts";
import { keyBytes } from "../key.ts";
import { Name } from "../parts.tsx";
import { overlaps, type Plan, type Step } from "./plan.ts";
import { guards, writesOf } from "./run.ts";

/** A longer value would drown the example of a transaction. */
const EXAMPLE_BYTES_MAX = 100;
export const STEPS_SHOWN = 100;
export const PAST_TENSE = {
  copy: "copied",
  rename: "renamed",
  delete: "deleted",
  undo: "reverted",
  import: "imported",
};

export function StepTable({ rows }: { rows: { step: Step; note?: string }[] }) {
  const hasNotes = rows.some(({ note }) => note);
  const hasTargets = rows[0]?.step.target !== undefined;
  return (
    <div class="key-table steps" role="region" aria-label="Affected keys" tabIndex={0}>
      <table>
        <thead>
          <tr>
            <th>Key</th>
            {hasTargets && <th>New key</th>}
            {hasNotes && <th class="number">Note</th>}
          </tr>
        </thead>
        <tbody>
          {rows.map(({ step, note }) => (
            <tr>
              <td>
                <Name of={step.source} />
              </td>
              {step.target && (
                <td>
                  <Name of={step.target.key} />
                </td>
              )}
              {hasNotes && <td class="number">{note && <Badge tone="warning">{note}</Badge>}</td>}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}

/** etcdctl cannot copy a prefix, so this shows the transaction of the first key. */
function TransferCommand({ plan, step }: Props & { step: Step }) {
  const { data: entry } = useLoad((signal) => readKey(step.source, signal), [step.source]);
  if (!entry) return null;
  const isOmitted = isSecret(keyBytes(entry.key)) || entry.value.length > EXAMPLE_BYTES_MAX;
  const shown = isOmitted ? { ...entry, value: keyBytes("VALUE") } : entry;
  return (
    <>
      <small class="muted">
        etcdctl has no command for this. It takes one transaction like this for each key
        {isOmitted && ", with the key's value in place of VALUE"}:
      </small>
      <Command of={txnCommand(guards(step), writesOf(plan, step, shown))} />
    </>
  );
}

interface Props {
  plan: Plan;
}

export function PlanView({ plan }: Props) {
  const { operation, steps, conflicts, total } = plan;
  const isDelete = operation === "delete";
  const leased = steps.filter((step) => step.sourceLease).length;
  const losing = steps.filter((step) => step.losesLease).length;
  const note = (step: Step) =>
    !plan.overwrites
      ? "exists, skipped"
      : step.losesLease
        ? "overwritten, loses its lease"
        : "overwritten";
  const rows = [
    ...conflicts.slice(0, STEPS_SHOWN).map((step) => ({ step, note: note(step) })),
    ...steps
      .filter(({ target }) => !target?.revision)
      .slice(0, STEPS_SHOWN)
      .map((step) => ({ step })),
  ].slice(0, STEPS_SHOWN);
  return (
    <>
      <p role="status">
        <strong>
          {plural(isDelete ? total : steps.length, "key")} will be {PAST_TENSE[operation]}.
        </strong>{" "}
        {leased > 0 && !plan.dropsLeases && `${plural(leased, "key")} will keep the lease. `}
        Keys that change after this preview, at revision {plan.revision}, are left as they are.
      </p>
      {isDelete && total > 0 && (
        <p class="muted">
          Keys with a lease, such as held locks, are deleted too. Undo skips them unless you include
          them.
        </p>
      )}
      {conflicts.length > 0 && (
        <Notice tone="warning">
          {plural(conflicts.length, "new name is", "new names are")} taken.{" "}
          {plan.overwrites
            ? "The existing keys will be overwritten."
            : "These keys will be skipped."}
          {losing > 0 &&
            ` ${plural(losing, "of them loses its lease", "of them lose their leases")}.`}
        </Notice>
      )}
      {plan.dropsLeases && leased > 0 && (
        <Notice tone="warning">
          {plural(leased, "key")} will be copied without the lease. Such a copy never expires.
        </Notice>
      )}
      {!isDelete && overlaps(plan) && (
        <Notice>The prefixes overlap. Each key is {PAST_TENSE[operation]} only once.</Notice>
      )}
      {rows.length > 0 && <StepTable rows={rows} />}
      {total > rows.length && (
        <small class="muted">And {formatCount(total - rows.length)} more.</small>
      )}
      {isDelete ? (
        <>
          <small class="muted">
            Unlike the button, this command also deletes keys that change after the preview:
          </small>
          <Command of={{ run: "del --prefix", args: [keyBytes(plan.source)] }} />
        </>
      ) : (
        steps[0] && <TransferCommand plan={plan} step={steps[0]} />
      )}
    </>
  );
}
