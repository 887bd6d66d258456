// The list of leases, and the details of one lease.
import type { ComponentChildren } from "preact";
import { useMemo } from "preact/hooks";
import { formatCount, formatDuration, formatId, plural } from "../lib/format.ts";
import { hrefWith, setParams, useRoute } from "../lib/router.ts";
import { Command, Empty, Loaded, Notice, Panel } from "../ui/index.ts";
import { Filter } from "../ui/filter.tsx";
import { Pager, usePage } from "../ui/pager.tsx";
import { listLeases, useLease, usePolled, type LeaseList } from "./load.ts";
import { filterIds, parseId } from "./model.ts";
import { LeaseKeys, LeaseLink, Refresh, Remaining } from "./parts.tsx";
import { RevokeButton, type AskRevoke } from "./revoke.tsx";

/** Each row costs a request, because etcd lists only the ids. */
const LEASES_PER_PAGE = 25;
const MAX_KEYS_IN_ROW = 2;
const MAX_KEYS_IN_DETAILS = 500;

export function Leases({ ask }: { ask: AskRevoke }) {
  const list = usePolled(listLeases, []);
  return (
    <>
      <Loaded load={list} needs="You see only the leases of keys that you may read.">
        {(data) => <LeaseTable list={data} refresh={<Refresh load={list} />} ask={ask} />}
      </Loaded>
      <Command of={{ run: "lease list" }} />
    </>
  );
}

function LeaseTable(props: { list: LeaseList; refresh: ComponentChildren; ask: AskRevoke }) {
  const { list, refresh, ask } = props;
  const filter = useRoute().params.filter ?? "";
  const ids = useMemo(() => filterIds(list.ids, filter), [list, filter]);
  const page = usePage(ids, LEASES_PER_PAGE);
  const total = plural(list.ids.length, "lease");
  const actions = (
    <>
      {refresh}
      <Pager page={page} />
      <Filter
        label="Filter by lease ID"
        value={filter}
        onChange={(filter) => setParams({ filter, page: undefined }, { replace: true })}
      />
    </>
  );
  return (
    <>
      {list.sample && <SampleNotice {...list.sample} />}
      <Panel
        flush
        title={filter ? `${formatCount(ids.length)} of ${total}` : total}
        actions={actions}
      >
        {ids.length === 0 ? (
          <NoLeases list={list} filter={filter} />
        ) : (
          <table class="leases">
            <thead>
              <tr>
                <th>Lease</th>
                <th>Remaining</th>
                <th class="number">Granted TTL</th>
                <th>Keys</th>
                <th>
                  <span class="visually-hidden">Actions</span>
                </th>
              </tr>
            </thead>
            <tbody>
              {page.items.map((id) => (
                <LeaseRow key={formatId(id)} id={id} ask={ask} />
              ))}
            </tbody>
          </table>
        )}
      </Panel>
    </>
  );
}

function SampleNotice({ examined, keys }: { examined: number; keys: number }) {
  const isComplete = examined >= keys;
  return (
    <Notice>
      Listing all leases needs permission to read all of their keys. These are the leases of{" "}
      {!isComplete && `${formatCount(examined)} of `}the {plural(keys, "key")} that you may read.
      {!isComplete && " To see another lease, enter its ID or follow the link from its key."}
    </Notice>
  );
}

function NoLeases({ list, filter }: { list: LeaseList; filter: string }) {
  const id = parseId(filter);
  if (!filter) {
    return (
      <Empty title={list.sample ? "None of these keys has a lease" : "No leases"}>
        A lease deletes its keys when its client stops renewing it.
      </Empty>
    );
  }
  return (
    <Empty title="No lease in this list matches the filter">
      {id !== undefined && (
        <a href={hrefWith({ id: formatId(id) })}>Ask the cluster for lease {formatId(id)}</a>
      )}
    </Empty>
  );
}

function LeaseRow({ id, ask }: { id: bigint; ask: AskRevoke }) {
  const load = useLease(id, true);
  const lease = load.data && load.data.ttl >= 0 ? load.data : undefined;
  return (
    <tr>
      <th scope="row">
        <LeaseLink id={id} />
      </th>
      <td>
        <Remaining load={load} />
      </td>
      <td class="number">{lease && formatDuration(lease.grantedTtl * 1000)}</td>
      <td>{lease && <LeaseKeys lease={lease} limit={MAX_KEYS_IN_ROW} />}</td>
      <td class="number">{lease && <RevokeButton id={id} lease={lease} ask={ask} />}</td>
    </tr>
  );
}

export function LeaseDetails({ id, ask }: { id: bigint; ask: AskRevoke }) {
  const load = useLease(id, true);
  const exists = load.data !== undefined && load.data.ttl >= 0;
  return (
    <>
      <Panel
        title={`Lease ${formatId(id)}`}
        actions={exists && load.data && <RevokeButton id={id} lease={load.data} ask={ask} />}
      >
        <Loaded load={load}>
          {(lease) =>
            exists ? (
              <dl class="facts">
                <dt>Remaining</dt>
                <dd>
                  <Remaining load={load} />
                </dd>
                <dt>Granted TTL</dt>
                <dd>{formatDuration(lease.grantedTtl * 1000)}</dd>
                <dt>ID in decimal</dt>
                <dd class="mono">{String(id)}</dd>
                <dt>Keys</dt>
                <dd>
                  <LeaseKeys lease={lease} limit={MAX_KEYS_IN_DETAILS} />
                </dd>
              </dl>
            ) : (
              <Empty title="No such lease">It has expired, was revoked, or never existed.</Empty>
            )
          }
        </Loaded>
      </Panel>
      <Command of={{ run: "lease timetolive --keys", args: [formatId(id)] }} />
    </>
  );
}
