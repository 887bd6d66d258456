// Shows, on every page, how actions have ended whose dialog was closed while they ran.
import { useEffect, useLayoutEffect, useMemo } from "preact/hooks";
import { toApiError } from "../api/error.ts";
import { createStore, useStore } from "../lib/store.ts";
import { Notice } from "./parts.tsx";

const MAX_ANSWERS = 10;

const answers = createStore<{ all: { text: string; isFailure: boolean }[] }>({ all: [] });
const dismiss = () => answers.update({ all: [] });

export function reportLate(text: string, isFailure: boolean) {
  answers.update({ all: [...answers.get().all, { text, isFailure }].slice(-MAX_ANSWERS) });
}

/** `signal` is aborted when the dialog closes. `fail` reports a later error, and throws any. */
export function useClosing(action: string) {
  const closing = useMemo(() => new AbortController(), []);
  useLayoutEffect(() => () => closing.abort(), []);
  const fail = (thrown: unknown): never => {
    const { message, isOutcomeOpen } = toApiError(thrown);
    const doubt = isOutcomeOpen ? ". The change may have been made." : "";
    if (closing.signal.aborted) {
      reportLate(`"${action}" ended with an error: ${message}${doubt}`, true);
    }
    throw thrown;
  };
  return { signal: closing.signal, fail };
}

export function LateAnswers() {
  const { all } = useStore(answers);
  // The next user of the tab must not see them.
  useEffect(() => dismiss, []);
  if (!all.length) return null;
  return (
    <Notice tone={all.some(({ isFailure }) => isFailure) ? "bad" : "good"}>
      {all.map(({ text }) => (
        <div>{text}</div>
      ))}
      <button type="button" onClick={dismiss}>
        Dismiss
      </button>
    </Notice>
  );
}
