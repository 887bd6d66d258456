// Shows the changes under a prefix as they happen.
import { useEffect, useState } from "preact/hooks";
import { api, toApiError, type RangeRequest, type WatchResponse } from "../api/index.ts";
import { connection, credentials, noteError } from "../api/transport.ts";
import { prefixRange, showBytes } from "../lib/bytes.ts";
import { formatCount, plural } from "../lib/format.ts";
import { useRights } from "../lib/rights.ts";
import { hrefWith, setParams, useRoute } from "../lib/router.ts";
import { useSession } from "../lib/session.ts";
import { useStore } from "../lib/store.ts";
import { Command, Empty, Failure, Field, Loading, Notice, Panel } from "../ui/index.ts";
import { ChangeTable } from "./change-table.tsx";
import { PauseButton, PrefixField, StreamBadge } from "./controls.tsx";
import { Feed, filtered, MAX_ROWS, type Change, type Filter } from "./feed.ts";
import { useStream, type Stream } from "./stream.ts";

/** The table is drawn at this interval, however fast the changes arrive. */
const DRAW_MS = 250;
const SAMPLE_KEYS = 100;

/** The feed outlives the page, so that its rows are still there after a look at a key. */
let current: { subject: string; feed: Feed } | undefined;

async function* watch(prefix: Uint8Array, feed: Feed, signal: AbortSignal) {
  const range = prefixRange(prefix);
  const read = (request: RangeRequest) => api.range({ ...request, serializable: true }, signal);
  for (const { request, agrees } of feed.witnesses()) {
    const response = await read(request).catch((thrown: unknown) => {
      const error = toApiError(thrown);
      if (error.isTransient || signal.aborted) throw error;
      // The watch itself shows a compaction, a revision in the future, and a refusal.
    });
    if (response && !agrees(response)) feed.isRewound = true;
  }
  if (feed.nextRevision === 0) {
    const request = { ...range, keys_only: true, limit: SAMPLE_KEYS };
    feed.begin({ request, response: await read(request) });
  }
  const start = { start_revision: feed.nextRevision, progress_notify: true, fragment: true };
  yield* api.watch({ ...range, ...start }, signal);
}

function useWatch(prefix: Uint8Array, feed: Feed, mayRead: boolean): Stream {
  const [, setDrawn] = useState(0);
  useEffect(() => {
    const timer = setInterval(() => setDrawn(feed.received + Number(feed.isRewound)), DRAW_MS);
    return () => clearInterval(timer);
  }, [feed]);
  const open = (signal: AbortSignal) => (mayRead ? watch(prefix, feed, signal) : undefined);
  const receive = (response: WatchResponse) => {
    try {
      feed.receive(response, Date.now());
    } catch (thrown) {
      // A watch reports an expired token in a response, where the transport does not look.
      throw noteError(toApiError(thrown), credentials.token);
    }
  };
  // After a failover, the open watch is still with the member that hangs.
  const { failovers } = useStore(connection);
  return useStream(open, receive, [feed, mayRead, failovers]);
}

export function Changes() {
  const { params, bytes } = useRoute();
  const prefix = bytes("prefix");
  const filter = { text: params.filter ?? "", kind: params.kind ?? "" };
  const subject = `${useSession().visitor} ${params.prefix ?? ""}`;
  if (current?.subject !== subject) current = { subject, feed: new Feed() };
  const { feed } = current;
  const [, setCleared] = useState<Feed>();
  const clear = () => {
    current = undefined;
    setCleared(feed);
  };
  feed.filter = filter;
  const mayRead = useRights().may("READ", prefixRange(prefix));
  const stream = useWatch(prefix, feed, mayRead);
  // While the table is paused, the watch goes on, so that the server need not keep the changes.
  const [frozen, setFrozen] = useState<{ feed: Feed; changes: Change[]; matched: number }>();
  const paused = frozen?.feed === feed ? frozen : undefined;
  const toggle = () =>
    setFrozen(paused ? undefined : { feed, changes: feed.kept(), matched: feed.matched });
  const changes = filtered(paused?.changes ?? feed.kept(), filter);
  const status = (
    <>
      <span class="muted">
        {plural(feed.received, "change")} received
        {paused && `, ${formatCount(feed.matched - paused.matched)} new since the pause`}
        {feed.received > MAX_ROWS && `; rows before the newest ${MAX_ROWS} are dropped`}
      </span>
      <StreamBadge stream={stream} isPaused={Boolean(paused)} />
    </>
  );
  return (
    <>
      <div class="row fields">
        <PrefixField />
        <FilterFields filter={filter} />
        <span class="grow" />
        <PauseButton isPaused={Boolean(paused)} toggle={toggle} />
        <button onClick={clear}>Clear</button>
      </div>
      <Gaps feed={feed} />
      <Panel title="Changes" actions={mayRead && status} class="grow" flush>
        {mayRead ? (
          <Content stream={stream} changes={changes} isFiltered={feed.received > 0} />
        ) : (
          <ReadablePrefixes />
        )}
      </Panel>
      {mayRead && <Command of={{ run: "watch --prefix", args: [prefix] }} />}
    </>
  );
}

function ReadablePrefixes() {
  const { grants = [], may } = useRights();
  const readable = grants.filter(({ key }) => may("READ", prefixRange(key)));
  const prefixes = [...new Set(readable.map(({ key }) => showBytes(key)))].sort();
  return (
    <Empty title="You may not read all of these keys">
      <div class="stack">
        {prefixes.length
          ? "Choose a prefix to watch:"
          : "None of your roles may read a whole prefix."}
        {prefixes.map((prefix) => (
          <a key={prefix} class="bytes" href={hrefWith({ prefix })}>
            {prefix}
          </a>
        ))}
      </div>
    </Empty>
  );
}

function FilterFields({ filter }: { filter: Filter }) {
  return (
    <>
      <Field label="Key contains">
        <input
          class="mono"
          type="search"
          spellcheck={false}
          value={filter.text}
          onInput={(event) => setParams({ filter: event.currentTarget.value }, { replace: true })}
        />
      </Field>
      <Field label="Kind">
        <select value={filter.kind} onChange={(e) => setParams({ kind: e.currentTarget.value })}>
          <option value="">All changes</option>
          <option value="create">Creations</option>
          <option value="update">Updates</option>
          <option value="delete">Deletions</option>
        </select>
      </Field>
    </>
  );
}

function Gaps({ feed: { missed, isRewound } }: { feed: Feed }) {
  return (
    <>
      {missed && (
        <Notice tone="warning">
          <strong>Some changes may be missing.</strong> Revisions between {missed.from} and{" "}
          {missed.to} were compacted before the console could read them.
        </Notice>
      )}
      {isRewound && (
        <Notice tone="warning">
          <strong>The member has gone back to an earlier state.</strong> If the cluster was
          restored, this list has changes that were undone, and lacks newer ones. Press Clear to
          start again.
        </Notice>
      )}
    </>
  );
}

function Content(props: { stream: Stream; changes: Change[]; isFiltered: boolean }) {
  const { stream, changes, isFiltered } = props;
  const { error, isOpen, retry } = stream;
  if (error && !(error.isTransient && changes.length)) {
    const needs = "You must be allowed to read all keys with the prefix. Enter a longer prefix.";
    return <Failure error={error} needs={needs} retry={retry} />;
  }
  if (changes.length) return <ChangeTable changes={changes} />;
  if (!isOpen) return <Loading />;
  return (
    <Empty title={isFiltered ? "No change matches the filter" : "No changes yet"}>
      Changes appear here as they happen, the newest first.
    </Empty>
  );
}
