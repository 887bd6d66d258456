// The write of one key: which lease the key gets, the transaction, and the equivalent commands.

import { isRejection } from "../../api/error.ts";
import { api } from "../../api/index.ts";
import type { Rights } from "../../lib/rights.ts";
import type { CommandSpec } from "../../lib/shell.ts";
import { type Attachment, checkLease } from "../attach.ts";
import { cluster } from "../cluster.ts";
import { expiringPutCommands, txnCommand } from "../commands.ts";
import type { Key } from "../key.ts";
import type { Entry, KeyGuard, Write } from "../store.ts";

/** A lease that the value had, and that the key does not have now. */
export interface FormerLease extends Attachment {
  id: bigint;
  isAttached: boolean;
}

/** A value for a key, to be written only if the key is still `base`. */
export interface Change {
  key: Key;
  value: Uint8Array;
  base: Entry | undefined;
  /** The TTL of a new lease for the key, in seconds. */
  ttl?: number;
  former?: FormerLease;
  /** Set if a save failed. `seen` is the version that the edit started from. */
  conflict?: { seen: Entry | undefined; hasLostAnswer: boolean };
}

/** A key that has a lease keeps it. Any other key gets the lease `id` back, if possible. */
export async function formerLease(
  rights: Rights,
  id: bigint,
  base: Entry | undefined,
): Promise<FormerLease | undefined> {
  if (!id || base?.lease) return undefined;
  const lease = await checkLease(rights, id);
  return { ...lease, id, isAttached: !lease.obstacle };
}

function guardOf({ key, base }: Change): KeyGuard {
  return { key, revision: base?.modRevision ?? 0 };
}

function writeOf({ key, value, base, former }: Change): Write {
  return { put: key, value, lease: former?.isAttached ? former.id : base ? "keep" : 0n };
}

export function commandsOf(change: Change): CommandSpec[] {
  if (change.ttl) return expiringPutCommands(guardOf(change), change.value, change.ttl);
  return [txnCommand([guardOf(change)], [writeOf(change)])];
}

/** Returns false if the key is no longer `base`. */
export async function commit(change: Change): Promise<boolean> {
  const send = async (write: Write) => !!(await cluster.commit([guardOf(change)], [write]));
  if (!change.ttl) return send(writeOf(change));
  const { ID } = await api.grantLease({ TTL: change.ttl });
  // If this fails, the unused lease still expires.
  const revoke = () => api.revokeLease({ ID }).catch(() => undefined);
  try {
    if (await send({ put: change.key, value: change.value, lease: ID })) return true;
    await revoke();
    return false;
  } catch (error) {
    // After any other error the key may exist, and revoking would delete it.
    if (isRejection(error)) await revoke();
    throw error;
  }
}
