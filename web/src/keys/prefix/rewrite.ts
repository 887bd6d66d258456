// Plans an undo or an import: the writes that give keys a wanted state.
//
// Contract: the rules of `quorate ctl undo` for leases, and the order of its preview.

import { equalBytes } from "../../lib/bytes.ts";
import type { Rights } from "../../lib/rights.ts";
import { leaseObstacles } from "../attach.ts";
import type { Key } from "../key.ts";
import type { Entry, Store } from "../store.ts";
import { keyObstacle } from "../task.ts";
import type { Plan, Step } from "./plan.ts";
import { withEntries } from "./values.ts";

export interface Wanted {
  key: Key;
  /** Undefined if the key should not exist. */
  value: Uint8Array | undefined;
  /** "lost" is a lease that the key cannot get back. With it or "any", the key keeps its own. */
  lease: bigint | "any" | "lost";
  /** If set, the key is written only if this is its revision. */
  revision?: number;
}

export interface Rewrite {
  operation: "undo" | "import";
  prefix: Key;
  /** Whether keys are changed that have a lease, or that would get a live one back. */
  includesLeased: boolean;
  /** Whether keys with a lost lease are written too. */
  includesLost: boolean;
  rights: Rights;
}

/** Undefined if the key has the wanted state already. */
function stepFor({ key, value, lease }: Wanted, current: Entry | undefined): Step | undefined {
  const step = { source: key, sourceRevision: current?.modRevision ?? 0 };
  if (!value) return current && step;
  const before = current?.lease ?? 0n;
  const after = typeof lease === "bigint" ? lease : before;
  if (current && after === before && equalBytes(current.value, value)) return undefined;
  const losesLease = before ? after !== before : lease === "lost";
  return { ...step, put: { value, lease: before && !losesLease ? "keep" : after }, losesLease };
}

/** Deletions come first, then overwritten keys, and then new ones. */
const rankOf = ({ put, sourceRevision }: Step) => (!put ? 0 : sourceRevision ? 1 : 2);

export async function planRewrite(
  store: Store,
  request: Rewrite,
  wanted: Wanted[],
  signal: AbortSignal,
): Promise<Plan> {
  const { operation, prefix, includesLeased, includesLost, rights } = request;
  const steps: Step[] = [];
  const skipped: Plan["skipped"] = [];
  const skip = (source: Key, note: string) =>
    skipped.push({ step: { source, sourceRevision: 0 }, note });
  const allowed: Wanted[] = [];
  for (const item of wanted) {
    if (!keyObstacle(rights, item.key)) allowed.push(item);
    else skip(item.key, "you may not change it");
  }
  const obstacleOf = leaseObstacles(rights, signal);
  for await (const [item, current] of withEntries(store, allowed, 0, signal)) {
    const step = stepFor(item, current);
    if (!step) continue;
    if (item.revision !== undefined && item.revision !== step.sourceRevision) {
      skip(item.key, "changed again later");
      continue;
    }
    if (current?.lease && !includesLeased) {
      skip(item.key, "it has a lease");
      continue;
    }
    const lease = typeof step.put?.lease === "bigint" ? step.put.lease : 0n;
    const obstacle = await obstacleOf(lease);
    if (!obstacle && item.lease !== "lost") {
      if (lease && !includesLeased) skip(item.key, "its lease is still live");
      else steps.push(step);
      continue;
    }
    const withoutLease = includesLost && stepFor({ ...item, lease: "lost" }, current);
    if (withoutLease) steps.push(withoutLease);
    else skip(item.key, obstacle ? `its lease ${obstacle}` : "it had a lease");
  }
  steps.sort((a, b) => rankOf(a) - rankOf(b) || (a.source < b.source ? -1 : 1));
  const conflicts = steps.filter((step) => step.sourceRevision > 0);
  const scope = { operation, source: prefix, target: prefix, overwrites: true, revision: 0 };
  return { ...scope, total: wanted.length, steps, conflicts, skipped };
}
