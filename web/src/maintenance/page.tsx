// The page "Maintenance": snapshots, compaction and alarms, with the space of each member.
import { useState } from "preact/hooks";
import { api } from "../api/index.ts";
import { formatCount, formatPercent, formatSize } from "../lib/format.ts";
import { useBackgroundLoad } from "../lib/load.ts";
import { useRights } from "../lib/rights.ts";
import { type MemberSummary, quotaFraction, summarize } from "../overview/summary.ts";
import { Offer } from "../ui/confirm.tsx";
import { Loaded, Meter, Notice, Page, Panel } from "../ui/index.ts";
import { AlarmList, DisarmDialog } from "./alarms.tsx";
import { CompactDialog } from "./compact.tsx";
import "./maintenance.css";
import { SnapshotDialog } from "./snapshot.tsx";

const REFRESH_MS = 5000;
const DIALOGS = { Download: SnapshotDialog, Compact: CompactDialog, Disarm: DisarmDialog };
type Task = keyof typeof DIALOGS;

async function read(signal: AbortSignal) {
  const overview = await api.overview({}, signal);
  return { members: summarize(overview).members, alarms: overview.alarms };
}

export function MaintenancePage() {
  const load = useBackgroundLoad(read, REFRESH_MS);
  const { adminObstacle } = useRights();
  const [task, setTask] = useState<Task>();
  const [report, setReport] = useState<{ task?: Task; text: string }>();
  // An alarm returns if its cause remains.
  const isOutdated = report?.task === "Disarm" && load.data?.alarms.length !== 0;
  const Open = task && DIALOGS[task];
  const offer = (task: Task, obstacle?: string | false) => (
    <Offer
      obstacle={adminObstacle ?? obstacle}
      onClick={() => (setReport(undefined), setTask(task))}
    >
      {task}…
    </Offer>
  );
  return (
    <Page title="Maintenance" actions={<span class="muted">{adminObstacle}</span>}>
      {report && !isOutdated && <Notice tone="good">{report.text}</Notice>}
      <Loaded load={load}>
        {({ members, alarms }) => (
          <>
            <div class="tasks">
              <Panel title="Snapshot">
                <p>
                  A copy of the whole database in one file, from which a cluster can be restored.
                </p>
                {offer("Download")}
              </Panel>
              <Panel title="History">
                <p>
                  Old revisions of keys take space until they are compacted.{" "}
                  {members.some((state) => state.status && !state.quorate_version) &&
                    "etcd counts that space against its quota until it is also defragmented."}
                </p>
                {offer("Compact")}
              </Panel>
              <Panel title="Alarms">
                <AlarmList alarms={alarms} members={members} />
                {!alarms.length && <p>No member reports an alarm.</p>}
                {offer("Disarm", !alarms.length && "No member reports an alarm.")}
              </Panel>
            </div>
            <Databases members={members} />
          </>
        )}
      </Loaded>
      {Open && (
        <Open onClose={() => setTask(undefined)} onDone={(text) => setReport({ task, text })} />
      )}
    </Page>
  );
}

function Databases({ members }: { members: MemberSummary[] }) {
  return (
    <Panel title="Databases" flush>
      <table>
        <thead>
          <tr>
            <th>Member</th>
            <th class="number">Revision</th>
            <th class="number">On disk</th>
            <th class="number">In use</th>
            <th class="number">Quota</th>
          </tr>
        </thead>
        <tbody>
          {members.map((state) => (
            <tr key={state.member.ID}>
              <th scope="row">{state.name}</th>
              <Sizes state={state} />
            </tr>
          ))}
        </tbody>
      </table>
    </Panel>
  );
}

function Sizes({ state }: { state: MemberSummary }) {
  const { status } = state;
  const used = quotaFraction(state);
  if (!status)
    return (
      <td colSpan={4} class="number muted">
        Not reported
      </td>
    );
  return (
    <>
      <td class="number">{formatCount(status.header.revision)}</td>
      <td class="number">{formatSize(status.dbSize)}</td>
      <td class="number">{formatSize(status.dbSizeInUse)}</td>
      <td class="number">
        {!state.space?.quota ? (
          "–"
        ) : (
          <>
            {formatPercent(used)} of {formatSize(status.dbSizeQuota)} <Meter fraction={used} />
          </>
        )}
      </td>
    </>
  );
}
