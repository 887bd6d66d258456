// Decides whether the user can attach a key to an existing lease.
//
// Invariant: a write that names such a lease is offered only after this check. A key that keeps its
// lease does not name it, and needs no permission on the lease's other keys.

import { getLease } from "../leases/load.ts";
import type { Rights } from "../lib/rights.ts";

export const ENDED = "has ended";
export const SHARED = "is shared with keys that you may not change";

export interface Attachment {
  /** The seconds that the lease has left. */
  ttl: number;
  /** Completes a sentence about the lease. Undefined if a key can be attached. */
  obstacle?: typeof ENDED | typeof SHARED;
}

export async function checkLease(
  rights: Rights,
  id: bigint,
  signal?: AbortSignal,
): Promise<Attachment> {
  const { ttl, keys } = await getLease(id, rights.grants !== undefined, signal);
  if (ttl < 0) return { ttl, obstacle: ENDED };
  return rights.leaseObstacle(keys) ? { ttl, obstacle: SHARED } : { ttl };
}

/** Returns a function that finds the obstacle of a lease, and asks only once for each lease. */
export function leaseObstacles(rights: Rights, signal: AbortSignal) {
  const known = new Map<bigint, Attachment>();
  return async (id: bigint) => {
    if (id && !known.has(id)) known.set(id, await checkLease(rights, id, signal));
    return known.get(id)?.obstacle;
  };
}
