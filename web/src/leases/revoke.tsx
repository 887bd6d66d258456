// Revokes a lease, after showing what that deletes.
import { api } from "../api/index.ts";
import { formatId } from "../lib/format.ts";
import { useAction, useLoad } from "../lib/load.ts";
import { useSession } from "../lib/session.ts";
import { Command, Dialog, ErrorNotice, Loaded, Notice } from "../ui/index.ts";
import { getLease, type Lease } from "./load.ts";
import { contendedName } from "./model.ts";
import { LeaseKeys } from "./parts.tsx";

const MAX_SHOWN_KEYS = 8;

/** Opens the confirmation. The page owns it, because a row may vanish while it is open. */
export type AskRevoke = (id: bigint) => void;

export function RevokeButton({ id, ask }: { id: bigint; ask: AskRevoke }) {
  const { isReadOnly } = useSession();
  return (
    <button
      type="button"
      class="small"
      aria-label={`Revoke lease ${formatId(id)}`}
      disabled={isReadOnly}
      title={isReadOnly ? "The console is read-only." : undefined}
      onClick={() => ask(id)}
    >
      Revoke…
    </button>
  );
}

export function RevokeDialog(props: { id: bigint; onClose: () => void; onRevoked: () => void }) {
  const { id, onClose, onRevoked } = props;
  const lease = useLoad((signal) => getLease(id, true, signal), [id]);
  const action = useAction();
  const revoke = () => action.run(() => api.revokeLease({ ID: id }).then(onRevoked));
  const canRevoke = lease.data !== undefined && lease.data.ttl >= 0 && !action.isRunning;
  const actions = (
    <>
      <button type="button" autofocus onClick={onClose}>
        Cancel
      </button>
      <button type="button" class="primary danger" disabled={!canRevoke} onClick={revoke}>
        Revoke lease
      </button>
    </>
  );
  return (
    <Dialog title={`Revoke lease ${formatId(id)}?`} onClose={onClose} actions={actions}>
      <Loaded load={lease}>{(data) => <Consequences id={id} lease={data} />}</Loaded>
      <Command of={{ run: "lease revoke", args: [formatId(id)] }} />
      <ErrorNotice
        error={action.error}
        needs="You must be allowed to write all keys of the lease."
      />
    </Dialog>
  );
}

function Consequences({ id, lease }: { id: bigint; lease: Lease }) {
  if (lease.ttl < 0) return <p>This lease has already expired or been revoked.</p>;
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
