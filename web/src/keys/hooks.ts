// Hooks that the views and dialogs of the Keys page share.

import { useEffect, useLayoutEffect, useRef } from "preact/hooks";
import { type Load, useLoad } from "../lib/load.ts";
import { usePage } from "./parts.tsx";

/**
 * Like `useLoad`, but it also loads again after a write or a refresh. The old data stays on the
 * screen meanwhile, and with it the focus and the scroll position.
 */
export function usePageLoad<T>(
  read: (signal: AbortSignal) => Promise<T>,
  dependencies: unknown[],
): Load<T> {
  const { generation } = usePage();
  const load = useLoad(read, dependencies);
  const first = useRef(generation);
  useLayoutEffect(() => {
    if (generation !== first.current) load.reload();
  }, [generation]);
  return load;
}

/** Protects unfinished work: the back button stays on the page, and closing the tab asks first. */
export function useLeaveGuard(isNeeded: boolean) {
  useEffect(() => {
    if (!isNeeded) return;
    const { hash } = location;
    const listening = new AbortController();
    const { signal } = listening;
    addEventListener("beforeunload", (event) => event.preventDefault(), { signal });
    // This event comes before the `hashchange` at which the router reads the location.
    addEventListener("popstate", () => history.pushState(null, "", hash), { signal });
    return () => listening.abort();
  }, [isNeeded]);
}
