// Plans a copy, rename or deletion of all keys with a prefix, from a listing at one revision.

import type { Key } from "../key.ts";

export type Operation = "copy" | "rename" | "delete" | "undo" | "import";

export interface Listed {
  key: Key;
  modRevision: number;
  lease: bigint;
}

/** The work for one key. It is done only while both keys have the revisions of the preview. */
export interface Step {
  source: Key;
  sourceRevision: number;
  /** Only in a copy or a rename. Its revision is 0 if the key must not exist. */
  target?: { key: Key; revision: number };
  /** Only in a copy or a rename. 0 if the source has no lease. */
  sourceLease?: bigint;
  /** What an undo or an import writes to `source`. A step without this or a target deletes it. */
  put?: { value: Uint8Array; lease: bigint | "keep" };
  /** Set if the written key ends up without a lease that it has now, or that its value had. */
  losesLease?: boolean;
}

export interface Request {
  operation: Operation;
  source: Key;
  target: Key;
  overwrites: boolean;
  /** Whether the new keys of a copy do not get the leases of their sources. */
  dropsLeases?: boolean;
}

export interface Plan extends Request {
  /** The revision of the preview, or 0 if it has read each key at the latest revision. */
  revision: number;
  /** The number of keys with the source prefix. */
  total: number;
  /** In the order of execution. For a deletion, only the first keys. */
  steps: Step[];
  /** The steps whose target exists. They are also in `steps` if the request overwrites. */
  conflicts: Step[];
  /** The keys that an undo or an import leaves out, each with the reason. */
  skipped?: { step: Step; note: string }[];
}

export function overlaps({ source, target }: Request): boolean {
  return source.startsWith(target) || target.startsWith(source);
}

/**
 * If the prefixes overlap, the target of one key can be the source of another, which must go first.
 * Every target is longer than its source by the same amount, or shorter, so sorting by length gives
 * such an order.
 */
function inSafeOrder(request: Request, sources: Listed[]): Listed[] {
  if (!overlaps(request)) return sources;
  const growth = request.target.length - request.source.length;
  return [...sources].sort((a, b) => (b.key.length - a.key.length) * growth);
}

/** Plans a copy or a rename. `existing` lists the targets that exist. */
export function planTransfer(
  request: Request,
  revision: number,
  sources: Listed[],
  existing: Listed[],
): Plan {
  const occupied = new Map(existing.map((listed) => [listed.key, listed]));
  const total = sources.length;
  const plan: Plan = { ...request, revision, total, steps: [], conflicts: [] };
  for (const { key, modRevision, lease } of inSafeOrder(request, sources)) {
    const targetKey = request.target + key.slice(request.source.length);
    const taken = occupied.get(targetKey);
    const target = { key: targetKey, revision: taken?.modRevision ?? 0 };
    const losesLease = !!taken?.lease && (request.dropsLeases || taken.lease !== lease);
    const source = { source: key, sourceRevision: modRevision, sourceLease: lease };
    const step = { ...source, target, losesLease };
    if (target.revision !== 0) {
      plan.conflicts.push(step);
      if (!request.overwrites) continue;
    }
    plan.steps.push(step);
    if (request.operation === "rename") occupied.delete(key);
  }
  return plan;
}

/**
 * How many of `steps` fit into one transaction. A transaction cannot both delete and put a key, so
 * the batch ends before a step whose target is the source of an earlier step.
 */
export function batchLength(steps: Step[], size: (step: Step) => number, bytesMax: number): number {
  const sources = new Set<Key>();
  let bytes = 0;
  for (const [index, step] of steps.entries()) {
    bytes += size(step);
    const isChained = step.target !== undefined && sources.has(step.target.key);
    if (index > 0 && (bytes > bytesMax || isChained)) return index;
    sources.add(step.source);
  }
  return steps.length;
}
