// The preview of an undo or an import: what happens to each key, and the diff of one of them.

import { useState } from "preact/hooks";
import { Diff } from "../../editor/components.tsx";
import { isSecret } from "../../lib/bytes.ts";
import { formatCount, formatId, plural } from "../../lib/format.ts";
import { useLoad } from "../../lib/load.ts";
import { Badge, Loaded, Notice } from "../../ui/index.ts";
import { readKey } from "../cluster.ts";
import { type Key, keyBytes } from "../key.ts";
import { HiddenSecret, Name } from "../parts.tsx";
import type { Plan, Step } from "./plan.ts";
import { STEPS_SHOWN } from "./plan-view.tsx";

const NOTHING = new Uint8Array();
const TONES = { delete: "bad", change: "info", create: "good", skip: "warning" } as const;

interface Row {
  step: Step;
  action: keyof typeof TONES;
  note: string;
}

function rowOf(step: Step): Row {
  if (!step.put) return { step, action: "delete", note: "" };
  const { lease } = step.put;
  const notes = [
    step.losesLease && "loses its lease",
    lease === "keep" ? "keeps its lease" : lease && `gets lease ${formatId(lease)} back`,
  ];
  const action = step.sourceRevision ? "change" : "create";
  return { step, action, note: notes.filter(Boolean).join(", ") };
}

function StepDiff({ step, isHidden }: { step: Step; isHidden: boolean }) {
  const [isRevealed, setRevealed] = useState(false);
  const load = useLoad(async (signal) => ({ entry: await readKey(step.source, signal) }), []);
  if (isHidden && !isRevealed) return <HiddenSecret onReveal={() => setRevealed(true)} />;
  return (
    <Loaded load={load}>
      {({ entry }) =>
        (entry?.modRevision ?? 0) === step.sourceRevision ? (
          <Diff before={entry?.value ?? NOTHING} after={step.put?.value ?? NOTHING} />
        ) : (
          <Notice tone="warning">This key has changed after the preview, so it is skipped.</Notice>
        )
      }
    </Loaded>
  );
}

function Summary({ plan, rows }: { plan: Plan; rows: Row[] }) {
  const counts = Object.keys(TONES).flatMap((action) => {
    const count = rows.filter((row) => row.action === action).length;
    return count > 0 ? `${formatCount(count)} to ${action}` : [];
  });
  const equal = plan.total - rows.length;
  const losing = plan.steps.filter((step) => step.losesLease).length;
  return (
    <>
      <p role="status">
        <strong>{counts.join(", ") || "There is nothing to change"}.</strong>{" "}
        {equal > 0 && `${plural(equal, "key needs", "keys need")} no change. `}
        {plan.steps.length > 0 && "Keys that change after this preview are left as they are."}
      </p>
      {losing > 0 && (
        <Notice tone="warning">
          {plural(losing, "key loses its lease", "keys lose their leases")}. A key without a lease
          never expires.
        </Notice>
      )}
    </>
  );
}

/** `origin` is the prefix that the values come from. */
export function RewriteView({ plan, origin }: { plan: Plan; origin: Key }) {
  const [shown, setShown] = useState(STEPS_SHOWN);
  const [selected, select] = useState<Step>();
  const rows: Row[] = [
    ...plan.steps.map(rowOf),
    ...(plan.skipped ?? []).map((row): Row => ({ ...row, action: "skip" })),
  ];
  const isHidden = ({ source }: Step) =>
    [source, origin + source.slice(plan.target.length)].some((key) => isSecret(keyBytes(key)));
  return (
    <>
      <Summary plan={plan} rows={rows} />
      {rows.length > 0 && (
        <div class="key-table steps" role="region" aria-label="Affected keys" tabIndex={0}>
          <table>
            <thead>
              <tr>
                <th>Action</th>
                <th>Key</th>
                <th class="number">Note</th>
                <th class="number">Value</th>
              </tr>
            </thead>
            <tbody>
              {rows.slice(0, shown).map(({ step, action, note }) => (
                <tr>
                  <td>
                    <Badge tone={TONES[action]}>{action}</Badge>
                  </td>
                  <td class="name">
                    <Name of={step.source} />
                  </td>
                  <td class="number muted">{note}</td>
                  <td class="number">
                    {action !== "skip" && (
                      <button
                        class="small"
                        aria-pressed={step === selected}
                        onClick={() => select(step === selected ? undefined : step)}
                      >
                        Diff
                      </button>
                    )}
                  </td>
                </tr>
              ))}
            </tbody>
          </table>
          {rows.length > shown && (
            <p>
              <button class="small" onClick={() => setShown(shown + STEPS_SHOWN)}>
                Show more of the {formatCount(rows.length)} keys
              </button>
            </p>
          )}
        </div>
      )}
      {selected && (
        <div class="stack conflict-diffs">
          <StepDiff key={selected.source} step={selected} isHidden={isHidden(selected)} />
        </div>
      )}
    </>
  );
}
