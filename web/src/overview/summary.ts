// Derives the health of the cluster from the states of its members.
//
// The rules and the words are those of `ctl cluster status`, with one difference. That command
// writes a log entry to test each voter. The console never writes by itself, so it checks that a
// voter follows the leader and has applied what was committed some seconds ago.
import type { MemberState, OverviewResponse } from "../api/index.ts";
import { showBytes, utf8 } from "../lib/bytes.ts";
import { compareNames, formatId, plural } from "../lib/format.ts";
import type { Tone } from "../ui/index.ts";

export type Condition =
  "healthy" | "unstarted" | "unreachable" | "unknown" | "no leader" | "not serving" | "diverged";

export interface MemberSummary extends MemberState {
  /** The name with its invisible characters escaped, or the id of a member without a name. */
  name: string;
  role: "leader" | "follower" | "voter" | "learner";
  condition: Condition;
  /** The number of committed entries that the member has not applied. */
  lag?: number;
  /** The bytes that count against the quota, and the quota if it is known. */
  space?: { used: number; quota?: number };
}

export interface Summary {
  /** Sorted by name. */
  members: MemberSummary[];
  leader?: MemberSummary;
  voters: number;
  healthyVoters: number;
  quorum: number;
  mayFail: number;
}

/** The highest commit index that any member reports. */
export function committedIndex({ members }: OverviewResponse): number {
  return Math.max(0, ...members.map(({ status }) => status?.raftIndex ?? 0));
}

/** `committedEarlier` is a commit index that a healthy member has had time to apply. */
export function summarize(overview: OverviewResponse, committedEarlier = 0): Summary {
  const committed = committedIndex(overview);
  const leaderId = currentLeader(overview.members);
  const diverged = overview.members.flatMap((state) => state.diverged);
  const describe = (state: MemberState): MemberSummary => {
    const { member, status } = state;
    const condition = conditionOf(state, leaderId, Math.min(committed, committedEarlier));
    const isDiverged = condition === "healthy" && diverged.includes(member.ID.toString(16));
    return {
      ...state,
      name: showBytes(utf8(member.name)) || formatId(member.ID),
      role: roleOf(state, leaderId),
      condition: isDiverged ? "diverged" : condition,
      lag: status && Math.max(0, committed - status.raftAppliedIndex),
      space: spaceOf(state),
    };
  };
  const members = overview.members.map(describe);
  members.sort((a, b) => compareNames(a.name, b.name));
  const voters = members.filter(({ role }) => role !== "learner");
  const healthyVoters = voters.filter(({ condition }) => condition === "healthy").length;
  const quorum = Math.floor(voters.length / 2) + 1;
  return {
    members,
    leader: members.find(({ role }) => role === "leader"),
    voters: voters.length,
    healthyVoters,
    quorum,
    mayFail: Math.max(0, healthyVoters - quorum),
  };
}

/** A member that is cut off may still name a former leader, so the highest term decides. */
function currentLeader(members: MemberState[]): bigint | undefined {
  const claims = members.flatMap(({ status }) => (status?.leader ? [status] : []));
  return claims.sort((a, b) => b.raftTerm - a.raftTerm)[0]?.leader;
}

function hasLeader({ status }: MemberState): boolean {
  if (!status) return false;
  // A status that was derived from etcd's metrics has no term, and may not name the leader.
  if (status.raftTerm === 0) return !status.errors.some((error) => error.includes("no leader"));
  return status.leader !== 0n;
}

function conditionOf(state: MemberState, leader: bigint | undefined, due: number): Condition {
  const { status, member } = state;
  if (!status) {
    if (state.is_reachable) return "unknown";
    return member.clientURLs.length ? "unreachable" : "unstarted";
  }
  if (!hasLeader(state)) return "no leader";
  const followsAnother = status.leader !== 0n && status.leader !== leader;
  return followsAnother || status.raftAppliedIndex < due ? "not serving" : "healthy";
}

function roleOf(state: MemberState, leader: bigint | undefined): MemberSummary["role"] {
  const { member, status } = state;
  if (member.isLearner) return "learner";
  if (member.ID === leader) return "leader";
  return hasLeader(state) && status?.leader !== member.ID ? "follower" : "voter";
}

/** etcd counts the size of the file against the quota, and Quorate only the bytes in use. */
export function spaceOf({ status, quorate_version }: MemberState): MemberSummary["space"] {
  if (!status) return undefined;
  return {
    used: quorate_version ? status.dbSizeInUse : status.dbSize,
    quota: status.dbSizeQuota > 0 ? status.dbSizeQuota : undefined,
  };
}

export function quotaFraction({ space }: MemberSummary): number {
  return space?.quota ? space.used / space.quota : 0;
}

/** The limits are those of the alert `etcdDatabaseQuotaLowSpace`. */
export function quotaTone(fraction: number): Tone | undefined {
  if (fraction > 0.95) return "bad";
  return fraction > 0.8 ? "warning" : undefined;
}

/** Says why fewer than a quorum of the voters are healthy. */
export function quorumProblem({ members, leader, voters, healthyVoters, quorum }: Summary): string {
  const need = `Writes need ${quorum} of ${plural(voters, "voter")}`;
  const only = (count: number, one: string, many: string) =>
    count === 0 ? `none ${one}` : `only ${count} ${count === 1 ? one : many}`;
  const answering = members.filter((m) => m.role !== "learner" && (m.status || m.is_reachable));
  if (answering.length < quorum)
    return `${need}, but ${only(answering.length, "answers", "answer")}.`;
  if (!leader && answering.every(({ status }) => status)) {
    return `${need}. Enough voters answer, but they have no leader.`;
  }
  return `${need}, but ${only(healthyVoters, "is", "are")} known to be healthy.`;
}

export interface Verdict {
  tone: Tone;
  title: string;
  detail: string;
}

export function verdict(summary: Summary, alarms: number): Verdict {
  const { members, voters, healthyVoters, quorum } = summary;
  const detail = `${healthyVoters} of ${plural(voters, "voter")} healthy`;
  if (!members.some(({ status }) => status)) {
    return { tone: "bad", title: "Unknown", detail: "No member reports its state" };
  }
  if (members.some(({ condition }) => condition === "diverged")) {
    return { tone: "bad", title: "Data differs", detail };
  }
  if (healthyVoters === 0) {
    return { tone: "bad", title: "No quorum", detail: `It takes ${quorum} of ${voters} voters` };
  }
  if (alarms > 0) return { tone: "bad", title: "Alarm", detail };
  if (healthyVoters < quorum) return { tone: "bad", title: "Quorum unconfirmed", detail };
  if (members.some(({ condition }) => condition !== "healthy")) {
    return { tone: "warning", title: "Degraded", detail };
  }
  return { tone: "good", title: "Healthy", detail };
}
