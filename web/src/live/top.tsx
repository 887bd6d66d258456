// Shows which prefixes and users cause the traffic, and the slowest requests.
import { useState } from "preact/hooks";
import { api, type TopResponse } from "../api/index.ts";
import { formatDuration, formatRate, formatSize } from "../lib/format.ts";
import { setParams, useRoute } from "../lib/router.ts";
import { useSession } from "../lib/session.ts";
import { Command, Failure, Field, Loading, Notice, Panel, Stat } from "../ui/index.ts";
import { PauseButton, PrefixField, StreamBadge } from "./controls.tsx";
import { useIsTabVisible, useStream } from "./stream.ts";
import { prefixCell, SlowTable, TrafficTable, userCell } from "./top-tables.tsx";
import { average, COLUMNS, MAX_REPORTS } from "./traffic.ts";

const DEPTHS = [1, 2, 3, 4, 5, 6];
const DEFAULT_DEPTH = 2;

export function Top() {
  const { params, bytes } = useRoute();
  const prefix = bytes("prefix");
  const depth = DEPTHS.find((depth) => String(depth) === params.depth) ?? DEFAULT_DEPTH;
  const subject = `${depth} ${params.prefix ?? ""}`;
  const [pausedSubject, setPausedSubject] = useState<string>();
  const isPaused = pausedSubject === subject;
  const [received, setReceived] = useState({ subject, reports: [] as TopResponse[] });
  const reports = received.subject === subject ? received.reports : [];
  // Members count traffic only while a stream is open.
  const isWanted = useIsTabVisible() && !isPaused;
  const stream = useStream(
    (signal) => (isWanted ? withPredecessors(api.top({ prefix, depth }, signal)) : undefined),
    (reports) => setReceived({ subject, reports }),
    [subject, isWanted],
  );
  const { error, retry } = stream;
  return (
    <>
      <div class="row fields">
        <PrefixField />
        <Field label="Group by">
          <select value={depth} onChange={(e) => setParams({ depth: e.currentTarget.value })}>
            {DEPTHS.map((depth) => (
              <option value={depth}>{depth === 1 ? "1 level" : `${depth} levels`}</option>
            ))}
          </select>
        </Field>
        <span class="grow" />
        <div class="row">
          <StreamBadge stream={stream} isPaused={isPaused} />
          <PauseButton
            isPaused={isPaused}
            toggle={() => setPausedSubject(isPaused ? undefined : subject)}
          />
        </div>
      </div>
      {error && <Failure error={error} retry={retry} />}
      {!error && reports.length > 0 && <Tables reports={reports} />}
      {!error && !reports.length && !isPaused && <Loading label="Measuring…" />}
      <Command
        of={{ tool: "quorate", run: `top --depth ${depth}`, args: prefix.length ? [prefix] : [] }}
      />
    </>
  );
}

/** Yields the latest reports after each new one. */
async function* withPredecessors(stream: AsyncIterable<TopResponse>) {
  let reports: TopResponse[] = [];
  for await (const report of stream) {
    reports = [...reports, report].slice(-MAX_REPORTS);
    yield reports;
  }
}

function Tables({ reports }: { reports: TopResponse[] }) {
  const { sort } = useRoute().params;
  const { mode } = useSession();
  const order = COLUMNS.find((column) => column === sort);
  const { seconds, total, prefixes, users, slowest } = average(reports, order);
  const { is_writes_only: isWritesOnly = false, warnings = [] } = reports.at(-1) ?? {};
  const figure = (label: string, count = 0, bytes = 0) => (
    <Stat label={label} detail={`${formatSize(bytes)}/s`}>
      {formatRate(count)}/s
    </Stat>
  );
  const unit = <small class="muted">per second</small>;
  const table = { order, isWritesOnly };
  return (
    <>
      {isWritesOnly && (
        <Notice>
          etcd does not report its traffic. These figures come from a watch, which shows only
          writes.
        </Notice>
      )}
      {warnings.map((warning) => (
        <Notice tone="warning">{warning}</Notice>
      ))}
      <dl class="stats">
        {figure("Writes", total?.writes, total?.write_bytes)}
        {!isWritesOnly && figure("Reads", total?.reads, total?.read_bytes)}
        {!isWritesOnly && figure("Watch events", total?.watch_events, total?.watch_bytes)}
        <Stat
          label="Averaged over"
          detail={mode === "member" ? "Only the clients of this member" : "All members"}
        >
          {formatDuration(Math.round(seconds) * 1000)}
        </Stat>
      </dl>
      <Panel title="By prefix" actions={unit} class="top-table" flush>
        <TrafficTable heading="Prefix" rows={prefixes} name={prefixCell} {...table} />
      </Panel>
      {!isWritesOnly && (
        <>
          <Panel title="By user" actions={unit} class="top-table" flush>
            <TrafficTable heading="User or host" rows={users} name={userCell} {...table} />
          </Panel>
          <Panel title="Slowest requests" flush>
            <SlowTable requests={slowest} />
          </Panel>
        </>
      )}
    </>
  );
}
