// The changes of one key, the diff of the selected change, and the way back to its value.

import type { ComponentChildren } from "preact";
import { api, type HistoryResponse, type KeyEvent, toApiError } from "../../api/index.ts";
import { Diff } from "../../editor/components.tsx";
import { formatSize } from "../../lib/format.ts";
import { useLoad } from "../../lib/load.ts";
import { setParams, useRoute } from "../../lib/router.ts";
import { Badge, Empty, Loaded } from "../../ui/index.ts";
import { ValueViewer } from "../../values/viewer.tsx";
import { usePageLoad } from "../hooks.ts";
import { type Key, keyBytes } from "../key.ts";
import { ReadCommand, TaskButton } from "../parts.tsx";
import { browse } from "../quorum.ts";
import type { Entry } from "../store.ts";

const PAGE_CHANGES = 25;
const NOTHING = new Uint8Array();

interface Props {
  name: Key;
  entry: Entry | undefined;
  /** What to show instead of any value, if the key is a secret. */
  hidden: ComponentChildren;
}

function ChangeBadge({ event }: { event: KeyEvent }) {
  if (event.type === "DELETE") return <Badge tone="bad">deleted</Badge>;
  return event.kv.version === 1 ? <Badge tone="good">created</Badge> : <Badge>changed</Badge>;
}

function ChangeDiff({ event, previous }: { event: KeyEvent; previous: KeyEvent | undefined }) {
  const { kv } = event;
  // The change before the last one of a page is on the next page, or it was compacted.
  const load = useLoad(
    async (signal) => {
      if (kv.version === 1) return { before: NOTHING };
      if (previous) return { before: previous.kv.value };
      const request = { key: kv.key, revision: kv.mod_revision - 1, limit: 1 };
      const older = await browse(api.history, request, signal).catch((thrown: unknown) => {
        if (toApiError(thrown).kind !== "compacted") throw thrown;
      });
      return { before: older?.events[0]?.kv.value };
    },
    [kv.mod_revision],
  );
  return (
    <Loaded load={load}>
      {({ before }) =>
        before ? (
          <Diff before={before} after={kv.value} />
        ) : (
          <>
            <p class="muted">The previous version was compacted, so there is no diff.</p>
            {event.type === "PUT" && <ValueViewer value={kv.value} />}
          </>
        )
      }
    </Loaded>
  );
}

function Revert({ name, entry, hidden, event }: Props & { event: KeyEvent }) {
  if (event.type === "DELETE") return null;
  const { value, lease, mod_revision: revision } = event.kv;
  return (
    <TaskButton
      class="small"
      task={{ kind: "edit", name, revert: { value, lease, revision } }}
      obstacle={!!hidden && "Show the value first."}
    >
      {entry ? "Revert to this value" : "Restore this value"}
    </TaskButton>
  );
}

function Changes(props: Props & { page: HistoryResponse; children: ComponentChildren }) {
  const { events, next, compact_revision: compacted } = props.page;
  const chosen = Number(useRoute().params.revision);
  const found = events.findIndex(({ kv }) => kv.mod_revision === chosen);
  // For a deleted key, the interesting change is the last one that has a value.
  const initial = events[0]?.type === "DELETE" && events[1] ? 1 : 0;
  const index = found < 0 ? initial : found;
  const event = events[index];
  return (
    <div class="key-history">
      <div class="stack">
        <ul aria-label="Changes">
          {events.map((change, at) => (
            <li key={change.kv.mod_revision}>
              <button
                aria-pressed={at === index}
                onClick={() => setParams({ revision: change.kv.mod_revision }, { replace: true })}
              >
                <span class="grow">Revision {change.kv.mod_revision}</span>
                <ChangeBadge event={change} />
              </button>
            </li>
          ))}
        </ul>
        {next === 0 && compacted > 0 && (
          <small class="muted">The history before revision {compacted} was compacted.</small>
        )}
        {props.children}
      </div>
      {event ? (
        <div class="stack">
          <div class="row">
            <h3>Revision {event.kv.mod_revision}</h3>
            <span class="muted grow">
              {event.type === "PUT" &&
                `version ${event.kv.version}, ${formatSize(event.kv.value.length)}`}
            </span>
            <Revert {...props} event={event} />
          </div>
          {props.hidden || <ChangeDiff event={event} previous={events[index + 1]} />}
        </div>
      ) : (
        <Empty title="No changes">The store has no version of this key.</Empty>
      )}
    </div>
  );
}

/** Removes the history's page and selection from a link that leads elsewhere. */
export const NO_HISTORY_PARAMS = { pages: undefined, revision: undefined };

export function History(props: Props) {
  const key = keyBytes(props.name);
  // The revision at which each page after the first begins.
  const starts = (useRoute().params.pages ?? "")
    .split("-")
    .map(Number)
    .filter((start) => Number.isSafeInteger(start) && start > 0);
  const setStarts = (changed: number[]) =>
    setParams({ pages: changed.join("-"), revision: undefined });
  const revision = starts.at(-1) ?? 0;
  const load = usePageLoad(
    async (signal) => {
      const request = { key, revision, limit: PAGE_CHANGES };
      const page = await browse(api.history, request, signal).catch((thrown: unknown) => {
        if (toApiError(thrown).kind !== "compacted") throw thrown;
      });
      const isCompacted = revision > 0 && page?.events.length === 0 && page.compact_revision > 0;
      return { page: isCompacted ? undefined : page };
    },
    [revision],
  );
  const pager = (next: number) => (
    <div class="row">
      <button class="small" disabled={!revision} onClick={() => setStarts(starts.slice(0, -1))}>
        Newer
      </button>
      <button class="small" disabled={!next} onClick={() => setStarts([...starts, next])}>
        Older
      </button>
    </div>
  );
  return (
    <>
      <Loaded load={load}>
        {({ page }) =>
          page ? (
            <Changes key={page.events[0]?.kv.mod_revision} {...props} page={page}>
              {(page.next > 0 || revision > 0) && pager(page.next)}
            </Changes>
          ) : (
            <div class="stack">
              <Empty title="Older versions were compacted">
                The store no longer has the changes of this page.
              </Empty>
              {pager(0)}
            </div>
          )
        }
      </Loaded>
      <ReadCommand of={{ tool: "quorate", run: "history", args: [key] }} />
    </>
  );
}
