// Locks and elections, each with its holder and its waiters in order.
import { api, type KeyValue, type RangeResponse } from "../api/index.ts";
import { isSecret, prefixRange, showBytes } from "../lib/bytes.ts";
import { formatCount, plural } from "../lib/format.ts";
import { useLoad } from "../lib/load.ts";
import { useRights } from "../lib/rights.ts";
import { href, hrefWith, setParams, useRoute } from "../lib/router.ts";
import type { CommandSpec } from "../lib/shell.ts";
import { Filter } from "../ui/filter.tsx";
import { Badge, Bytes, Command, Empty, KeyLink, Loaded, Notice, Panel } from "../ui/index.ts";
import { REFRESH_MS, findLocks, queuePrefix, useLease, usePolled } from "./load.ts";
import type { LockSearch } from "./load.ts";
import { CONTENDER_PATTERN, contendedName, nestedName } from "./model.ts";
import { LeaseLink, Refresh, Remaining } from "./parts.tsx";
import { RevokeButton, type AskRevoke } from "./revoke.tsx";

const MAX_ROWS_IN_LIST = 5;
const MAX_ROWS_IN_DETAILS = 100;
const MAX_VALUE_BYTES = 120;

export function Locks({ ask }: { ask: AskRevoke }) {
  const route = useRoute();
  const [prefix, start] = [route.bytes("prefix"), route.bytes("start")];
  const search = usePolled((signal) => findLocks(prefix, start, signal), [prefix, start]);
  const command: CommandSpec = {
    tool: "quorate",
    run: "find --regex",
    flags: { "--prefix": prefix.length ? prefix : undefined },
    args: [CONTENDER_PATTERN],
  };
  return (
    <>
      <div class="row">
        <Filter
          label="Filter by the start of the name"
          value={route.params.prefix ?? ""}
          onChange={(prefix) => setParams({ prefix, start: undefined }, { replace: true })}
        />
        <span class="grow" />
        <Refresh load={search} />
      </div>
      <Loaded load={search} needs="You may read no key with this prefix.">
        {(found) => (
          <>
            {found.names.map((name) => (
              <Queue key={showBytes(name)} name={name} limit={MAX_ROWS_IN_LIST} ask={ask} />
            ))}
            {found.names.length === 0 && <NoLocks found={found} prefix={prefix} start={start} />}
            <Extent found={found} start={start} />
          </>
        )}
      </Loaded>
      <Command of={command} />
    </>
  );
}

function NoLocks(props: { found: LockSearch; prefix: Uint8Array; start: Uint8Array }) {
  const { found, prefix, start } = props;
  const isPartial = start.length > 0 || found.next.length > 0;
  const where = isPartial ? "this part of the keys" : plural(found.keys, "key");
  return (
    <Panel>
      <Empty title={`No locks or elections in ${where}`}>
        A lock or an election exists only while a client holds it or waits for it. The search misses
        clients that choose short lease IDs themselves.{" "}
        {prefix.length > 0 && (
          <a href={href("leases", { tab: "locks", name: prefix })}>
            Open <Bytes value={prefix} /> as a lock
          </a>
        )}
      </Empty>
    </Panel>
  );
}

/** Says which keys the search has not covered. */
function Extent({ found: { next }, start }: { found: LockSearch; start: Uint8Array }) {
  if (!start.length && !next.length) return null;
  return (
    <Notice>
      {start.length > 0 && (
        <p>
          The search began at <Bytes value={start} />.{" "}
          <a href={hrefWith({ start: undefined })}>Back to the first key</a>
        </p>
      )}
      {next.length > 0 && (
        <p>
          The keys from <Bytes value={next} /> on have not been searched.{" "}
          <a href={hrefWith({ start: next })}>Search further</a>
        </p>
      )}
    </Notice>
  );
}

export function LockDetails({ name, ask }: { name: Uint8Array; ask: AskRevoke }) {
  const run = "get --prefix --sort-by=CREATE --order=ASCEND";
  return (
    <>
      <Queue name={name} limit={MAX_ROWS_IN_DETAILS} ask={ask} />
      <Command of={{ run, args: [queuePrefix(name)] }} />
    </>
  );
}

function QueueLink({ name }: { name: Uint8Array }) {
  return (
    <a href={href("leases", { tab: "locks", name: queuePrefix(name) })}>
      <Bytes value={name.length ? name : "/"} />
    </a>
  );
}

function Queue({ name, limit, ask }: { name: Uint8Array; limit: number; ask: AskRevoke }) {
  // Clients wait for every older key with the prefix, so keys of any other form count too.
  const range = prefixRange(queuePrefix(name));
  const queue = useLoad(
    (signal) => api.range({ ...range, limit, sort_target: "CREATE", sort_order: "ASCEND" }, signal),
    [name, limit],
    { refreshMs: REFRESH_MS },
  );
  const { kvs = [], count = 0 } = queue.data ?? {};
  // Locks and elections have the same keys, but only candidates put a value.
  const own = kvs.filter((kv) => !nestedName(kv, name));
  const isElection = own.some((kv) => contendedName(kv) && kv.value.length > 0);
  const waiting = own.filter((kv) => kv !== kvs[0]).length;
  const further = count - kvs.length;
  const summary = count > 0 && (
    <>
      <span class="muted">
        {further > 0
          ? `${plural(count - 1, "key")} behind the first`
          : waiting > 0
            ? `${waiting} waiting`
            : "No waiters"}
      </span>
      <Badge>{isElection ? "Election" : "Lock"}</Badge>
    </>
  );
  return (
    <Panel flush class="queue" title={<QueueLink name={name} />} actions={summary}>
      <Loaded load={queue} needs="This view needs permission to read all keys of the lock.">
        {(data) => <QueueTable queue={data} {...{ name, isElection, ask }} />}
      </Loaded>
    </Panel>
  );
}

interface TableProps {
  name: Uint8Array;
  queue: RangeResponse;
  isElection: boolean;
  ask: AskRevoke;
}

/** It offers no revocation, because the key may hold the other lock. */
function NestedRow({ kv, name }: { kv: KeyValue; name: Uint8Array }) {
  return (
    <tr>
      <th scope="row">
        <Badge tone="warning">Nested</Badge>
      </th>
      <td>
        <KeyLink value={kv.key} />
      </td>
      <td class="number">{formatCount(kv.create_revision)}</td>
      <td colSpan={3}>
        Belongs to <QueueLink name={name} />, and blocks later clients here.
      </td>
    </tr>
  );
}

function QueueTable({ name, queue, isElection, ask }: TableProps) {
  const waiters = queue.kvs.slice(1).filter((kv) => !nestedName(kv, name));
  if (!queue.kvs.length) return <Empty title="Free">No client holds it or waits for it.</Empty>;
  const first = <Badge tone="good">{isElection ? "Leader" : "Holder"}</Badge>;
  return (
    <table>
      <thead>
        <tr>
          <th>Position</th>
          <th>{isElection ? "Candidate" : "Key"}</th>
          <th class="number">Since revision</th>
          <th>Lease</th>
          <th>Remaining</th>
          <th>
            <span class="visually-hidden">Actions</span>
          </th>
        </tr>
      </thead>
      <tbody>
        {queue.kvs.map((kv, place) => {
          const nested = nestedName(kv, name);
          if (nested) return <NestedRow key={showBytes(kv.key)} kv={kv} name={nested} />;
          return (
            <tr key={showBytes(kv.key)}>
              <th scope="row">
                {place === 0 ? first : <span class="muted">Waiter {waiters.indexOf(kv) + 1}</span>}
              </th>
              <td>
                <Contender kv={kv} />
              </td>
              <td class="number">{formatCount(kv.create_revision)}</td>
              {kv.lease === 0n ? (
                <td colSpan={3}>
                  <Badge tone="warning">No lease</Badge> Later clients wait until this key is
                  deleted.
                </td>
              ) : (
                <LeaseCells id={kv.lease} ask={ask} />
              )}
            </tr>
          );
        })}
        {queue.more && (
          <tr>
            <td colSpan={6} class="muted">
              and {plural(queue.count - queue.kvs.length, "more key")}
            </td>
          </tr>
        )}
      </tbody>
    </table>
  );
}

/** A candidate is known by its value, and any other contender by its key. */
function Contender({ kv }: { kv: KeyValue }) {
  if (!kv.value.length || !contendedName(kv) || isSecret(kv.key)) return <KeyLink value={kv.key} />;
  return (
    <a href={href("keys", { key: kv.key })}>
      <Bytes value={kv.value} limit={MAX_VALUE_BYTES} />
    </a>
  );
}

function LeaseCells({ id, ask }: { id: bigint; ask: AskRevoke }) {
  // The keys decide whether a restricted user may revoke the lease.
  const load = useLease(id, useRights().grants !== undefined);
  return (
    <>
      <td>
        <LeaseLink id={id} />
      </td>
      <td>
        <Remaining load={load} />
      </td>
      <td class="number">{load.data && <RevokeButton id={id} lease={load.data} ask={ask} />}</td>
    </>
  );
}
