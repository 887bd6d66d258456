// Lets the views read one member's state while the cluster has no quorum.
//
// A read is serializable only while `isStale` is set, and the page then says so. The reads on which
// a write is based do not come through here.

import { useEffect } from "preact/hooks";
import { api, toApiError } from "../api/index.ts";
import { RETRY_MS } from "../lib/load.ts";
import { createStore, useStore } from "../lib/store.ts";

/** A read that takes longer starts a probe. It may just be a large read. */
const SLOW_READ_MS = 500;
/** How long a probe waits for the quorum. An ordinary election takes less. */
const PROBE_MS = 3000;

const quorum = createStore({ isStale: false });
let probing: Promise<void> | undefined;

/** Sends a request that needs a quorum, but no permission, and sets `isStale` by its answer. */
function probe(): Promise<void> {
  const send = async () => {
    // The request goes on, because `quorate console` may still find a member with a quorum.
    const timer = setTimeout(() => quorum.update({ isStale: true }), PROBE_MS);
    const error = await api.members({ linearizable: true }).then(() => undefined, toApiError);
    clearTimeout(timer);
    probing = undefined;
    if (error?.kind !== "disconnected") quorum.update({ isStale: error?.kind === "unavailable" });
  };
  return (probing ??= send());
}

/** Sends a linearizable read, or a serializable one if there turns out to be no quorum. */
export async function browse<Request extends { serializable?: boolean }, Response>(
  send: (request: Request, signal: AbortSignal) => Promise<Response>,
  request: NoInfer<Request>,
  signal: AbortSignal,
): Promise<Response & { isStale: boolean }> {
  if (!quorum.get().isStale) {
    const lost = new AbortController();
    const unsubscribe = quorum.subscribe(() => lost.abort());
    const timer = setTimeout(() => void probe(), SLOW_READ_MS);
    try {
      return { ...(await send(request, AbortSignal.any([signal, lost.signal]))), isStale: false };
    } catch (thrown) {
      if (toApiError(thrown).kind === "unavailable") await probe();
      if (!quorum.get().isStale) throw thrown;
    } finally {
      clearTimeout(timer);
      unsubscribe();
    }
  }
  return { ...(await send({ ...request, serializable: true }, signal)), isStale: true };
}

export function useIsStale(): boolean {
  return useStore(quorum).isStale;
}

/** Keeps probing while the quorum is lost, and calls `refresh` when it is back. */
export function useQuorumRecovery(refresh: () => void) {
  const isStale = useIsStale();
  useEffect(() => {
    if (!isStale) return;
    const timer = setInterval(() => void probe(), RETRY_MS);
    return () => {
      clearInterval(timer);
      refresh();
    };
  }, [isStale]);
}
