// Says which lease a key will have after a save.

import { formatDuration, formatId } from "../../lib/format.ts";
import { Notice } from "../../ui/index.ts";
import { Check } from "../parts.tsx";
import type { Change } from "./change.ts";

export function LeaseOutcome(props: { change: Change; onChange: (change: Change) => void }) {
  const { change, onChange } = props;
  const { base, ttl, former } = change;
  const current = base?.lease ? formatId(base.lease) : "";
  if (ttl) {
    return (
      <Notice tone={current ? "warning" : "info"}>
        The key gets a new lease{current && ` instead of ${current}`}, and expires{" "}
        {formatDuration(ttl * 1000)} after you save it.
      </Notice>
    );
  }
  if (!former) return current ? <Notice>The key keeps its lease {current}.</Notice> : null;
  const id = formatId(former.id);
  if (former.obstacle) {
    return (
      <Notice tone="warning">
        <strong>
          The lease {id} of this value {former.obstacle}.
        </strong>{" "}
        Without it the key never expires. If it is a lock, the lock stays taken until somebody
        deletes the key.
      </Notice>
    );
  }
  const choose = (isAttached: boolean) =>
    onChange({ ...change, former: { ...former, isAttached } });
  return (
    <Notice tone={former.isAttached ? "info" : "warning"}>
      <Check isChecked={former.isAttached} onChange={choose}>
        Attach the key to its lease {id} again
      </Check>
      <p>
        {former.isAttached
          ? `The key ends with the lease, in ${formatDuration(former.ttl * 1000)} unless that is renewed.`
          : "Without its lease the key never expires."}
      </p>
    </Notice>
  );
}
