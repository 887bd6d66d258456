// What a view shows instead of its data: loading, empty, refused, disconnected or failed.
import type { ComponentChildren } from "preact";
import type { ApiError, ErrorKind } from "../api/error.ts";
import { connection } from "../api/transport.ts";
import type { Load } from "../lib/load.ts";
import { href } from "../lib/router.ts";
import { useStore } from "../lib/store.ts";
import { Notice } from "./parts.tsx";

export function Loading({ label = "Loading…" }: { label?: string }) {
  return (
    <div class="state loading" role="status" aria-busy="true">
      {label}
    </div>
  );
}

export function Empty({ title, children }: { title: string; children?: ComponentChildren }) {
  return (
    <div class="state">
      <strong>{title}</strong>
      {children && <div>{children}</div>}
    </div>
  );
}

const TITLES: Record<ErrorKind, string> = {
  disconnected: "Disconnected",
  unavailable: "The cluster is unavailable",
  session: "The session has ended",
  login: "Login required",
  refused: "Refused",
  compacted: "The revision was compacted",
  full: "The database is full",
  failed: "The request failed",
};

function sentence(message: string): string {
  // A message may begin with a URL.
  return message.replace(/^(?!\w+:\/\/)./, (first) => first.toUpperCase()).replace(/\.?$/, ".");
}

interface FailureProps {
  error: ApiError;
  /** Says which permission the view needs. It is shown if the request was refused. */
  needs?: ComponentChildren;
  retry?: () => void;
}

export function Failure({ error, needs, retry }: FailureProps) {
  // The error itself would blame the member, which only waits for the others.
  const lacksQuorum = useStore(connection).hasNoLeader && error.kind === "unavailable";
  return (
    <div class="state" role="alert">
      <strong>{lacksQuorum ? "No quorum" : TITLES[error.kind]}</strong>
      <div>
        {lacksQuorum ? "The member has no leader." : sentence(error.message)}{" "}
        {error.kind === "refused" && needs}
        {error.isTransient && "The console keeps trying."}
      </div>
      {retry && !error.isTransient && (
        <button type="button" onClick={retry}>
          Try again
        </button>
      )}
    </div>
  );
}

/** The error of an action, or nothing if there is none. */
export function ErrorNotice({ error, needs }: { error?: ApiError; needs?: ComponentChildren }) {
  if (!error) return null;
  return (
    <Notice tone="bad">
      <strong>{TITLES[error.kind]}.</strong> {sentence(error.message)}{" "}
      {error.kind === "refused" && needs}
      {error.kind === "full" && (
        <>
          Delete keys and compact the history, or raise <code>--quota-backend-bytes</code>, and then
          clear the alarm. The{" "}
          <a href={href("overview")} target="_blank">
            overview
          </a>{" "}
          shows the commands.
        </>
      )}
    </Notice>
  );
}

interface LoadedProps<T> {
  load: Load<T>;
  needs?: ComponentChildren;
  children: (data: T) => ComponentChildren;
}

/** Renders the data of a load, or its state. Old data stays visible during an outage. */
export function Loaded<T>({ load, needs, children }: LoadedProps<T>) {
  const { data, error, reload } = load;
  const keepsData = data !== undefined && (error?.isTransient || error?.needsLogin);
  if (error && !keepsData) return <Failure error={error} needs={needs} retry={reload} />;
  if (data === undefined) return <Loading />;
  return (
    <>
      {error?.kind === "unavailable" && (
        <Notice tone="warning">This view may be out of date. {sentence(error.message)}</Notice>
      )}
      {children(data)}
    </>
  );
}
