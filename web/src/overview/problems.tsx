// Everything that needs the operator, each with its remedy.
import type { Alarm } from "../api/index.ts";
import { formatId, formatPercent } from "../lib/format.ts";
import { href } from "../lib/router.ts";
import { Command, Notice } from "../ui/index.ts";
import type { BackupSummary } from "./backup.ts";
import { quorumProblem, quotaFraction, quotaTone } from "./summary.ts";
import type { Condition, MemberSummary, Summary } from "./summary.ts";

const REMEDIES: Record<Exclude<Condition, "healthy">, [problem: string, remedy: string]> = {
  unstarted: ["was added but has never started", "Start it, or remove it from the cluster."],
  unreachable: ["is unreachable", "Start it, or check the network and its TLS settings."],
  unknown: ["does not report its state", "It is not counted as healthy."],
  "no leader": ["has no leader", "Check its connections to the other members."],
  "not serving": ["does not keep up with the leader", "Check its disk and its network."],
  diverged: [
    "has different data than other members",
    "If most members are healthy, replace it. Otherwise, first find out which data is right.",
  ],
};

interface Props {
  summary: Summary;
  alarms: Alarm[];
  backup: BackupSummary | undefined;
}

export function Problems({ summary, alarms, backup }: Props) {
  const { members, healthyVoters, quorum } = summary;
  const raisers = (kind: Alarm["alarm"]) =>
    alarms
      .filter(({ alarm }) => alarm === kind)
      .map(({ memberID: id }) => members.find((m) => m.member.ID === id)?.name ?? formatId(id))
      .join(", ");
  const diverged = members.filter((m) => m.condition === "diverged" && m.role !== "learner");
  const nearlyFull = members.filter((member) => quotaTone(quotaFraction(member)));
  return (
    <>
      {healthyVoters + diverged.length < quorum && (
        <Notice tone="bad">
          <strong>{quorumProblem(summary)}</strong> Start or reconnect the members. If a majority is
          lost for good, <code>quorate utl rescue</code> creates a new cluster from the data
          directory of a surviving member. If no directory is left, restore a backup.
        </Notice>
      )}
      {raisers("CORRUPT") && (
        <Notice tone="bad">
          <strong>Alarm CORRUPT for {raisers("CORRUPT")}: the members' data differs.</strong> The
          log names the member whose data differs. Stop that member, remove it, and add it again
          with an empty data directory. Keep its old directory until the removal has succeeded.
        </Notice>
      )}
      {raisers("NOSPACE") ? (
        <NoSpace raisers={raisers("NOSPACE")} members={members} />
      ) : (
        nearlyFull.length > 0 && <NearlyFull members={nearlyFull} />
      )}
      {members.map(({ member, name, condition, error }) => {
        if (condition === "healthy") return null;
        const [problem, remedy] = REMEDIES[condition];
        return (
          <Notice key={member.ID} tone={condition === "diverged" ? "bad" : "warning"}>
            <strong>
              {name} {problem}.
            </strong>{" "}
            {remedy} <span class="mono muted">{error}</span>
          </Notice>
        );
      })}
      {backup?.problems.map((problem) => (
        <Notice tone="warning">
          <strong>Backup problem:</strong> {problem}.
        </Notice>
      ))}
    </>
  );
}

const SPACE_LINK = <a href={href("keys", { view: "space" })}>See what takes the space</a>;

function NearlyFull({ members }: { members: MemberSummary[] }) {
  const fraction = Math.max(...members.map(quotaFraction));
  return (
    <Notice tone={quotaTone(fraction)}>
      <strong>The database takes {formatPercent(fraction)} of its quota.</strong> At the quota, the
      cluster rejects writes. {SPACE_LINK}, then delete keys, compact the history or raise{" "}
      <code>--quota-backend-bytes</code>.
    </Notice>
  );
}

function NoSpace({ raisers, members }: { raisers: string; members: MemberSummary[] }) {
  const hasEtcd = members.some(({ status, quorate_version }) => status && !quorate_version);
  const revision = Math.max(...members.map(({ status }) => status?.header.revision ?? 0));
  return (
    <Notice tone="bad">
      <div class="stack">
        <p>
          <strong>Alarm NOSPACE from {raisers}: the cluster rejects writes.</strong> {SPACE_LINK},
          then delete keys or raise <code>--quota-backend-bytes</code>. The commands below remove
          all history up to now and clear the alarm.{" "}
          {!hasEtcd && "By default, a member clears its alarm by itself below 90% of the quota."}
        </p>
        <Command
          of={[
            { run: `compaction ${revision}` },
            ...(hasEtcd ? [{ run: "defrag --cluster" }] : []),
            { run: "alarm disarm" },
          ]}
        />
      </div>
    </Notice>
  );
}
