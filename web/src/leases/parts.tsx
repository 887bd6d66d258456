// The pieces that the lists of leases and of locks share.
import { useEffect, useState } from "preact/hooks";
import { formatId, plural } from "../lib/format.ts";
import type { Load } from "../lib/load.ts";
import { href } from "../lib/router.ts";
import { Badge, KeyLink, Meter } from "../ui/index.ts";
import type { Lease } from "./load.ts";
import { formatCountdown, secondsLeft } from "./model.ts";

/** A lease with less than this part of its time left has probably lost its client. */
const LOW_FRACTION = 0.25;

export function LeaseLink({ id }: { id: bigint }) {
  return (
    <a class="mono" href={href("leases", { id: formatId(id) })}>
      {formatId(id)}
    </a>
  );
}

/** The remaining time of a lease, which counts down between two loads. */
export function Remaining({ load: { data, error } }: { load: Load<Lease> }) {
  // A countdown without news from the server would show a live lease as expiring.
  if (error) return <span class="muted">Unknown: {error.message}</span>;
  if (!data)
    return (
      <span class="muted" aria-busy="true">
        …
      </span>
    );
  return data.ttl < 0 ? <Badge>Ended</Badge> : <Countdown lease={data} />;
}

function Countdown({ lease }: { lease: Lease }) {
  const [now, setNow] = useState(lease.measuredAt);
  useEffect(() => {
    const timer = setInterval(() => setNow(performance.now()), 1000);
    return () => clearInterval(timer);
  }, []);
  const left = secondsLeft(lease.ttl, now - lease.measuredAt);
  const fraction = left / lease.grantedTtl;
  return (
    <span class="countdown">
      <Meter fraction={fraction} tone={fraction < LOW_FRACTION ? "warning" : "info"} />
      <span role="timer">{formatCountdown(left)}</span>
    </span>
  );
}

/** The first `limit` keys of a lease, and the number of the others. */
export function LeaseKeys({ lease: { keys }, limit }: { lease: Lease; limit: number }) {
  if (!keys) return <span class="muted">Hidden, because you may not read all of them</span>;
  if (!keys.length) return <span class="muted">None</span>;
  return (
    <ul class="lease-keys">
      {keys.slice(0, limit).map((key, index) => (
        <li key={index}>
          <KeyLink value={key} />
        </li>
      ))}
      {keys.length > limit && <li class="muted">and {plural(keys.length - limit, "more key")}</li>}
    </ul>
  );
}

/** Reloads a list that is too large to be refreshed automatically. */
export function Refresh({ load }: { load: Load<{ isCheap: boolean }> }) {
  if (load.data?.isCheap !== false) return null;
  return (
    <>
      <span class="muted">This list is not refreshed automatically.</span>
      <button type="button" disabled={load.isLoading} onClick={load.reload}>
        Refresh
      </button>
    </>
  );
}
