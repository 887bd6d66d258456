// Hooks that run API calls on behalf of a component.
import { useEffect, useLayoutEffect, useMemo, useState } from "preact/hooks";
import { toApiError, type ApiError } from "../api/error.ts";
import { connection } from "../api/transport.ts";
import { showBytes } from "./bytes.ts";
import { createStore, useStore } from "./store.ts";

export const RETRY_MS = 2000;

export interface Load<T> {
  /** The last result for the current dependencies. It is kept if a reload fails. */
  data: T | undefined;
  error: ApiError | undefined;
  isLoading: boolean;
  reload: () => void;
}

/** Makes bytes comparable by their content in a list of dependencies. */
export function byContent(dependencies: unknown[]): unknown[] {
  return dependencies.map((value) => (value instanceof Uint8Array ? showBytes(value) : value));
}

/**
 * Calls `load` whenever a dependency changes, and cancels the previous call. A call that failed is
 * repeated after a login, and regularly while the cluster is unavailable. With `refreshMs`, the
 * call is also repeated at that interval while the tab is visible.
 */
export function useLoad<T>(
  load: (signal: AbortSignal) => Promise<T>,
  dependencies: unknown[],
  { refreshMs }: { refreshMs?: number } = {},
): Load<T> {
  // The identity of `subject` tells whether a result belongs to the current dependencies.
  const subject = useMemo(() => ({}), byContent(dependencies));
  const [attempt, setAttempt] = useState(0);
  const [result, setResult] = useState<{
    subject: object;
    attempt: number;
    data?: T;
    error?: ApiError;
  }>();
  const { data, error } = result?.subject === subject ? result : ({} as Partial<Load<T>>);
  const isLoading = result?.subject !== subject || result.attempt !== attempt;
  const reload = useMemo(() => () => setAttempt((count) => count + 1), []);

  // A layout effect sends the request without waiting for the next frame.
  useLayoutEffect(() => {
    const controller = new AbortController();
    const { signal } = controller;
    load(signal).then(
      (data) => signal.aborted || setResult({ subject, attempt, data }),
      (thrown) =>
        signal.aborted || setResult({ subject, attempt, data, error: toApiError(thrown) }),
    );
    return () => controller.abort();
  }, [subject, attempt]);

  const { epoch } = useStore(connection);
  useEffect(() => {
    if (error) reload();
  }, [epoch]);

  const delay = error ? (error.isTransient ? RETRY_MS : undefined) : refreshMs;
  useEffect(() => {
    if (isLoading || delay === undefined) return;
    const timer = setInterval(() => document.hidden || reload(), delay);
    return () => clearInterval(timer);
  }, [result, isLoading, delay]);

  return { data, error, isLoading, reload };
}

/** A member that works answers a small request much sooner. */
export const OVERDUE_MS = 3000;

/** Whether `isWaiting` has been true for longer than `limitMs`. */
export function useIsOverdue(isWaiting: boolean, limitMs = OVERDUE_MS): boolean {
  const [isOverdue, setOverdue] = useState(false);
  useLayoutEffect(() => {
    setOverdue(false);
    if (!isWaiting) return;
    const timer = setTimeout(() => setOverdue(true), limitMs);
    return () => clearTimeout(timer);
  }, [isWaiting]);
  return isWaiting && isOverdue;
}

const background = createStore({ generation: 0 });

/** Repeats the background loads now, after an action that may have changed their results. */
export function refreshBackground() {
  background.update({ generation: background.get().generation + 1 });
}

/**
 * Like `useLoad`, for what every page depends on. It also continues after an error. It pauses while
 * a dialog is open, so that the form for an expired login does not interrupt an edit.
 */
export function useBackgroundLoad<T>(load: (signal: AbortSignal) => Promise<T>, refreshMs: number) {
  const loaded = useLoad(load, []);
  const { reload, isLoading } = loaded;
  useEffect(() => background.subscribe(reload), []);
  useEffect(() => {
    if (isLoading) return;
    const refresh = () => document.hidden || document.querySelector("dialog[open]") || reload();
    const timer = setInterval(refresh, refreshMs);
    document.addEventListener("visibilitychange", refresh);
    return () => {
      clearInterval(timer);
      document.removeEventListener("visibilitychange", refresh);
    };
  }, [isLoading]);
  return loaded;
}

export interface Action {
  /** Runs the task unless one is running, and records its error. A task is never retried. */
  run: (task: () => Promise<unknown>) => void;
  isRunning: boolean;
  error: ApiError | undefined;
}

export function useAction(): Action {
  const [state, setState] = useState<{ isRunning: boolean; error?: ApiError; epoch?: number }>({
    isRunning: false,
  });
  const run = (task: () => Promise<unknown>) => {
    if (state.isRunning) return;
    setState({ isRunning: true });
    task().then(
      () => setState({ isRunning: false }),
      (thrown) =>
        setState({ isRunning: false, error: toApiError(thrown), epoch: connection.get().epoch }),
    );
  };
  const { epoch } = useStore(connection);
  const hasLoggedInSince = state.error?.needsLogin && state.epoch !== epoch;
  return { run, isRunning: state.isRunning, error: hasLoggedInSince ? undefined : state.error };
}
