// The changes of a prefix, newest first, each with a button that undoes it.

import { useState } from "preact/hooks";
import { api } from "../../api/index.ts";
import { prefixRange } from "../../lib/bytes.ts";
import { formatCount } from "../../lib/format.ts";
import { useLoad } from "../../lib/load.ts";
import { useRights } from "../../lib/rights.ts";
import { useIsTabVisible } from "../../live/stream.ts";
import { Badge, Command, Empty, Loaded, Loading } from "../../ui/index.ts";
import { type Key, keyBytes } from "../key.ts";
import { Name, TaskButton, useLink, usePage } from "../parts.tsx";
import { browse, useIsStale } from "../quorum.ts";
import { keyObstacle, readObstacle } from "../task.ts";
import {
  type Change,
  differs,
  olderPeriod,
  type Period,
  RECENT,
  type Replay,
  replayChanges,
} from "./changes.ts";

const KINDS = [
  ["created", "good"],
  ["changed", "neutral"],
  ["deleted", "bad"],
] as const;

function ChangeRow({ prefix, change }: { prefix: Key; change: Change }) {
  const link = useLink();
  const rights = useRights();
  const { revision, shared, counts } = change;
  const isOneKey = counts.created + counts.changed + counts.deleted === 1;
  const target = isOneKey ? { key: keyBytes(shared), revision } : { prefix: keyBytes(shared) };
  const obstacle = isOneKey ? keyObstacle(rights, shared) : rights.createObstacle(keyBytes(shared));
  return (
    <tr>
      <td class="number">{revision}</td>
      <td class="name truncate">
        <a href={link({ ...target, tab: "history" })}>
          {shared && <Name of={shared} />}
          {!isOneKey && "…"}
        </a>
      </td>
      <td class="number">
        {KINDS.filter(([kind]) => counts[kind] > 0).map(([kind, tone]) => (
          <>
            {" "}
            <Badge tone={tone}>
              {formatCount(counts[kind])} {kind}
            </Badge>
          </>
        ))}
      </td>
      <td class="number">
        <TaskButton class="small" task={{ kind: "undo", prefix, revision }} obstacle={obstacle}>
          Undo
        </TaskButton>
      </td>
    </tr>
  );
}

function useReplay(prefix: Key, period: Period) {
  const { generation } = usePage();
  // The watch holds one of the browser's few connections, which other tabs need too.
  const isVisible = useIsTabVisible();
  const [shown, setShown] = useState<{ replay: Replay; period: Period }>();
  const load = useLoad(
    async (signal) => {
      if (!isVisible) return;
      const request = { key: keyBytes(prefix || "\0"), count_only: true };
      const last = period.last ?? (await browse(api.range, request, signal)).header.revision;
      const show = (replay: Replay) => setShown({ replay, period });
      await replayChanges(prefix, { ...period, last }, show, signal);
    },
    [period, generation, isVisible],
  );
  // A load lasts as long as its watch, so a new attempt has to hide the error of the last one.
  const error = load.isLoading ? undefined : load.error;
  return { ...load, error, data: shown?.period === period ? shown.replay : undefined };
}

function Changes({ prefix }: { prefix: Key }) {
  const [period, setPeriod] = useState(RECENT);
  return (
    <Loaded load={useReplay(prefix, period)}>
      {(replay) => <ChangeTable {...{ prefix, period, setPeriod, replay }} />}
    </Loaded>
  );
}

interface TableProps {
  prefix: Key;
  period: Period;
  setPeriod: (period: Period) => void;
  replay: Replay;
}

/** A watch does not say when it has caught up, but two reads show whether a change must come. */
function NoChanges({
  prefix,
  replay,
  hasOlder,
}: {
  prefix: Key;
  replay: Replay;
  hasOlder: boolean;
}) {
  const { first, last } = replay;
  const load = useLoad((signal) => differs(prefix, replay, signal), [first, last]);
  if (load.isLoading || load.data) return <Loading label="Reading the history…" />;
  return (
    <Empty
      title={first > last ? "No changes" : `No changes found in revisions ${first} to ${last}`}
    >
      {first <= last && !load.error && "The keys were the same before and after them. "}
      {hasOlder ? "Press Older to search further back." : "The cluster has no older history."}
    </Empty>
  );
}

function ChangeTable({ prefix, period, setPeriod, replay }: TableProps) {
  const { changes, first, last } = replay;
  const from = replay.isTruncated ? changes[0]?.revision : first;
  const older = olderPeriod(period, replay);
  return (
    <>
      {changes.length === 0 ? (
        <NoChanges prefix={prefix} replay={replay} hasOlder={older !== undefined} />
      ) : (
        <div class="key-table">
          <table>
            <thead>
              <tr>
                <th class="number">Revision</th>
                <th>Keys</th>
                <th class="number">Change</th>
                <th class="number">Action</th>
              </tr>
            </thead>
            <tbody>
              {changes.toReversed().map((change) => (
                <ChangeRow key={change.revision} prefix={prefix} change={change} />
              ))}
            </tbody>
          </table>
        </div>
      )}
      <div class="row">
        <small class="muted grow">
          {first <= last && `This page covers revisions ${from} to ${last}. `}
          {!older && replay.isCompacted && `The history before revision ${first} was compacted.`}
        </small>
        <button class="small" disabled={!period.last} onClick={() => setPeriod(RECENT)}>
          Newest
        </button>
        <button class="small" disabled={!older} onClick={() => older && setPeriod(older)}>
          Older
        </button>
      </div>
      <Command of={{ run: `watch --prefix --rev=${first}`, args: [keyBytes(prefix)] }} />
    </>
  );
}

export function PrefixHistory({ prefix }: { prefix: Key }) {
  const unreadable = readObstacle(useRights(), prefixRange(keyBytes(prefix)));
  const outage = useIsStale() && "The history of a prefix needs a quorum. That of a key does not.";
  const obstacle = unreadable ?? outage;
  return obstacle ? (
    <Empty title="The history is not available">{obstacle}</Empty>
  ) : (
    <Changes prefix={prefix} />
  );
}
