// Shows, on every page, the failures of actions whose dialog was closed while they ran.
import { toApiError } from "../api/error.ts";
import { createStore, useStore } from "../lib/store.ts";
import { Notice } from "./parts.tsx";

const failures = createStore<{ lines: string[] }>({ lines: [] });

export function reportLateFailure(action: string, thrown: unknown) {
  const line = `"${action}" ended with an error: ${toApiError(thrown).message}`;
  failures.update({ lines: [...failures.get().lines, line] });
}

export function LateFailures() {
  const { lines } = useStore(failures);
  if (!lines.length) return null;
  return (
    <Notice tone="bad">
      {lines.map((line) => (
        <div>{line}</div>
      ))}
      <button type="button" onClick={() => failures.update({ lines: [] })}>
        Dismiss
      </button>
    </Notice>
  );
}
