// Revokes a lease, after showing what that deletes.
import { api } from "../api/index.ts";
import { formatId } from "../lib/format.ts";
import { useRights, type Rights } from "../lib/rights.ts";
import { Confirm, Offer, type Outcome } from "../ui/confirm.tsx";
import { Command, Notice } from "../ui/index.ts";
import { getLease, type Lease } from "./load.ts";
import { contendedName } from "./model.ts";
import { LeaseKeys } from "./parts.tsx";

const MAX_SHOWN_KEYS = 8;

/** Opens the confirmation. The page owns it, because a row may vanish while it is open. */
export type AskRevoke = (id: bigint) => void;

function obstacleTo({ ttl, keys }: Lease, { leaseObstacle }: Rights) {
  return ttl < 0 ? "This lease has already expired or been revoked." : leaseObstacle(keys);
}

export function RevokeButton({ id, lease, ask }: { id: bigint; lease: Lease; ask: AskRevoke }) {
  return (
    <Offer
      class="small"
      aria-label={`Revoke lease ${formatId(id)}`}
      obstacle={obstacleTo(lease, useRights())}
      onClick={() => ask(id)}
    >
      Revoke…
    </Offer>
  );
}

export function RevokeDialog({ id, ...outcome }: Outcome & { id: bigint }) {
  const rights = useRights();
  return (
    <Confirm
      {...outcome}
      title={`Revoke lease ${formatId(id)}?`}
      verb="Revoke lease"
      isDangerous
      read={(signal) => getLease(id, true, signal)}
      basis={({ ttl, keys }) => [ttl < 0, keys]}
      obstacle={(lease) => obstacleTo(lease, rights)}
      apply={() => api.revokeLease({ ID: id }).then(() => `Lease ${formatId(id)} was revoked.`)}
    >
      {(lease) => (
        <>
          <Consequences id={id} lease={lease} />
          <Command of={{ run: "lease revoke", args: [formatId(id)] }} />
        </>
      )}
    </Confirm>
  );
}

function Consequences({ id, lease }: { id: bigint; lease: Lease }) {
  if (lease.ttl < 0) return null;
  if (lease.keys?.length === 0) return <p>No keys are attached to this lease.</p>;
  return (
    <>
      <p>These keys are deleted with the lease:</p>
      <LeaseKeys lease={lease} limit={MAX_SHOWN_KEYS} />
      {lease.keys?.some((key) => contendedName({ key, lease: id })) && (
        <Notice tone="warning">
          This lease takes part in a lock or an election. If it is the holder, the next waiter takes
          over at once, possibly before the old holder has noticed.
        </Notice>
      )}
    </>
  );
}
