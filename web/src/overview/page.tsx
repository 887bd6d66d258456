// The Overview page: the health of the cluster, its members, and charts of their activity.
import { api, type OverviewResponse } from "../api/index.ts";
import * as format from "../lib/format.ts";
import { OVERDUE_MS, useIsOverdue, useLoad } from "../lib/load.ts";
import { Command, Loaded, Page, Panel, Stat, type Tone } from "../ui/index.ts";
import { summarizeBackup } from "./backup.ts";
import { Chart, seriesColor } from "./chart.tsx";
import { MemberTable } from "./members.tsx";
import { Notes, Problems, RecentTrouble } from "./problems.tsx";
import { addSample, latency, measured, POLL_MS, rate, sizes } from "./samples.ts";
import type { Measure, Sample } from "./samples.ts";
import {
  healthyMembers,
  isAboutSpace,
  isStillServing,
  quotaFraction,
  summarize,
  toneOf,
} from "./summary.ts";
import type { MemberSummary, Summary } from "./summary.ts";
import "./overview.css";

/** The samples outlive the page, so that a visit to another page does not empty the charts. */
let recorded: Sample[] = [];

/** A server that hangs must not leave the last healthy state on the screen. */
const TIMEOUT_MS = 15_000;

async function poll(signal: AbortSignal) {
  // The members are asked at the start of the call, but a dead member delays its end.
  const time = Date.now();
  const overview = await api.overview(
    {},
    AbortSignal.any([signal, AbortSignal.timeout(TIMEOUT_MS)]),
  );
  recorded = addSample(recorded, overview, time);
  return { overview, samples: recorded, durationMs: Date.now() - time };
}

export function OverviewPage() {
  const load = useLoad(poll, [], { refreshMs: POLL_MS });
  const overview = load.data?.overview;
  // A member that hangs delays every answer, so only a further delay casts doubt on the last one.
  const isOverdue = useIsOverdue(load.isLoading, (load.data?.durationMs ?? 0) + OVERDUE_MS);
  const facts = overview && (
    <span class="muted">
      Cluster <span class="mono">{format.formatId(overview.header.cluster_id)}</span> ·
      Authentication {overview.is_auth_enabled ? "enabled" : "disabled"}
    </span>
  );
  return (
    <Page title="Overview" actions={facts}>
      <Loaded load={load}>
        {(data) => <Cluster {...data} isStale={Boolean(load.error)} isOverdue={isOverdue} />}
      </Loaded>
      <Command of={{ tool: "quorate", run: "cluster status" }} />
    </Page>
  );
}

interface Verdict {
  tone: Tone;
  title: string;
  detail: string;
}

interface ClusterProps {
  overview: OverviewResponse;
  samples: Sample[];
  /** Whether the last request has failed, and whether the current one takes too long. */
  isStale: boolean;
  isOverdue: boolean;
}

function Cluster({ overview, samples, isStale, isOverdue }: ClusterProps) {
  const summary = summarize(overview);
  const lastSeen = `Last answer at ${format.formatTime(samples.at(-1)?.time ?? 0)}`;
  const isServing = isStillServing(summary) && overview.alarms.length === 0;
  const detail = healthyMembers(summary) + (isServing ? "; requests are still served" : "");
  const health: Verdict =
    isStale || isOverdue
      ? { tone: "neutral", title: "Unknown", detail: lastSeen }
      : {
          tone: toneOf(summary.findings) ?? (summary.title === "Healthy" ? "good" : "neutral"),
          title: summary.title,
          detail,
        };
  return (
    <>
      <Figures summary={summary} health={health} />
      {!isStale && <Problems diagnosis={summary} />}
      <Panel title="Members" flush>
        <MemberTable members={summary.members} isStale={isStale || isOverdue} />
      </Panel>
      {!isStale && <RecentTrouble diagnosis={summary} />}
      <Charts members={summary.members} samples={samples} />
      {!isStale && <Notes diagnosis={summary} />}
    </>
  );
}

function Figures(props: { summary: Summary; health: Verdict }) {
  const { summary, health } = props;
  const { members, leader, may_fail: mayFail, quorum, voters } = summary;
  const latest = (of: (member: MemberSummary) => number | undefined) => {
    const values = members.flatMap((member) => of(member) ?? []);
    return values.length ? format.formatCount(Math.max(...values)) : "–";
  };
  const keys = (leader?.counters ?? members.find(({ counters }) => counters)?.counters)?.keys;
  const term = Math.max(0, ...members.map(({ status }) => status?.raftTerm ?? 0));
  return (
    <dl class="stats">
      <Stat label="Status" tone={health.tone} detail={health.detail}>
        {health.title}
      </Stat>
      <Stat label="Members that may fail" detail={`The quorum is ${quorum} of ${voters}`}>
        {health.title === "Unknown" ? "–" : mayFail}
      </Stat>
      <Stat label="Leader" detail={term > 0 && `Term ${format.formatCount(term)}`}>
        {leader?.name ?? "None"}
      </Stat>
      <Stat label="Keys" detail={`Revision ${latest(({ status }) => status?.header.revision)}`}>
        {keys === undefined ? "–" : format.formatCount(keys)}
      </Stat>
      <SpaceFigure {...summary} />
      <BackupFigure {...summary} />
    </dl>
  );
}

function SpaceFigure({ members, findings }: Summary) {
  const [fullest] = members
    .filter(({ space }) => space)
    .sort((a, b) => quotaFraction(b) - quotaFraction(a));
  if (!fullest?.space) return <Stat label="Database">–</Stat>;
  const { used, quota } = fullest.space;
  const fraction = quotaFraction(fullest);
  const detail = quota
    ? `${format.formatPercent(fraction)} of the ${format.formatSize(quota)} quota`
    : "No quota is reported";
  return (
    <Stat label="Database" tone={toneOf(findings.filter(isAboutSpace))} detail={detail}>
      {format.formatSize(used)}
    </Stat>
  );
}

function BackupFigure({ members, findings }: Summary) {
  const backup = summarizeBackup(members, findings);
  if (!backup) {
    return (
      <Stat label="Continuous backup" tone="neutral" detail="No member reports a backup">
        Off
      </Stat>
    );
  }
  const { uploaders, state, revision, verifiedAt, verifiedRevision, isDamaged } = backup;
  const age = format.formatDuration(Date.now() - verifiedAt * 1000);
  const extent = verifiedRevision ? `, up to revision ${format.formatCount(verifiedRevision)}` : "";
  const verified = verifiedAt ? `Verified ${age} ago${extent}` : "Never verified";
  const detail = (
    <>
      <div>
        {uploaders.length ? `By ${uploaders.join(", ")}` : "No member uploads"}
        {revision > 0 &&
          `${uploaders.length ? "," : "; restorable"} to revision ${format.formatCount(revision)}`}
      </div>
      <div>{isDamaged ? "The last verification failed" : verified}</div>
    </>
  );
  const tone = toneOf(findings.filter(({ kind }) => kind.startsWith("backup-")));
  return (
    <Stat label="Continuous backup" tone={tone} detail={detail}>
      {state}
    </Stat>
  );
}

const RATE = { unit: "per second", format: format.formatRate, minTop: 2 };
const LATENCY = { unit: "mean latency", format: format.formatDuration };

/** A chart without a measure shows the size of the database. */
const CHARTS: (typeof LATENCY & { title: string; measure?: Measure })[] = [
  { title: "Writes applied", measure: rate("applied"), ...RATE },
  { title: "Reads", measure: rate("reads"), ...RATE },
  { title: "Watch events", measure: rate("watch_events"), ...RATE },
  { title: "WAL sync", measure: latency("wal_syncs", "wal_sync_us"), ...LATENCY },
  {
    title: "Database commit",
    measure: latency("database_commits", "database_commit_us"),
    ...LATENCY,
  },
  { title: "Database size", unit: "counted against the quota", format: format.formatSize },
];

function Charts({ members, samples }: { members: MemberSummary[]; samples: Sample[] }) {
  return (
    <div class="charts">
      {CHARTS.map(({ measure, ...chart }) => {
        const series = members.map(({ name, member: { ID } }, i) => ({
          name,
          color: seriesColor(i),
          points: measure ? measured(samples, ID, measure) : sizes(samples, ID),
        }));
        return <Chart key={chart.title} {...chart} series={series} />;
      })}
    </div>
  );
}
