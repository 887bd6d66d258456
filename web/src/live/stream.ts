// Keeps a streaming call open for as long as a component needs it.
import { useEffect, useState } from "preact/hooks";
import { ApiError, toApiError } from "../api/error.ts";
import { connection } from "../api/transport.ts";
import { byContent, RETRY_MS } from "../lib/load.ts";
import { useStore } from "../lib/store.ts";

export interface Stream {
  /** Whether the current call has delivered a message. */
  isOpen: boolean;
  error: ApiError | undefined;
  retry: () => void;
}

/**
 * Passes the messages of `open` to `receive`, and opens the stream again when a dependency changes
 * or after an outage. `open` may return undefined to stay closed.
 */
export function useStream<T>(
  open: (signal: AbortSignal) => AsyncIterable<T> | undefined,
  receive: (message: T) => void,
  dependencies: unknown[],
): Stream {
  const [state, setState] = useState<{ isOpen: boolean; error?: ApiError }>({ isOpen: false });
  const [attempt, setAttempt] = useState(0);
  const retry = () => setAttempt((count) => count + 1);
  const subject = byContent(dependencies);

  useEffect(() => setState({ isOpen: false }), subject);
  useEffect(() => {
    const controller = new AbortController();
    const { signal } = controller;
    let openedAt: number | undefined;
    const read = async () => {
      const messages = open(signal);
      if (!messages) return;
      for await (const message of messages) {
        if (signal.aborted) return;
        receive(message);
        if (openedAt === undefined) setState({ isOpen: true });
        openedAt ??= performance.now();
      }
      throw new ApiError("unavailable", "the server closed the stream");
    };
    read().catch((thrown) => {
      if (signal.aborted) return;
      const error = toApiError(thrown);
      // A proxy ends idle streams. That is an outage only if the next attempt fails too.
      const hasLasted = openedAt !== undefined && performance.now() - openedAt > RETRY_MS;
      setState({ isOpen: false, error: error.isTransient && hasLasted ? undefined : error });
      if (error.isTransient && hasLasted) retry();
    });
    return () => controller.abort();
  }, [...subject, attempt]);

  const { epoch } = useStore(connection);
  useEffect(() => {
    if (state.error) retry();
  }, [epoch]);
  useEffect(() => {
    if (!state.error?.isTransient) return;
    const timer = setTimeout(retry, RETRY_MS);
    return () => clearTimeout(timer);
  }, [state.error]);

  return { isOpen: state.isOpen, error: state.error, retry };
}

export function useIsTabVisible(): boolean {
  const [isVisible, setVisible] = useState(!document.hidden);
  useEffect(() => {
    const update = () => setVisible(!document.hidden);
    document.addEventListener("visibilitychange", update);
    return () => document.removeEventListener("visibilitychange", update);
  }, []);
  return isVisible;
}
