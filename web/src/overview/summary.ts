// Prepares the overview for display. All verdicts come from the server's diagnosis.
import type { Diagnosis, Finding, MemberState, OverviewResponse } from "../api/index.ts";
import { showName } from "../lib/bytes.ts";
import { compareNames, formatId, plural } from "../lib/format.ts";
import type { Tone } from "../ui/index.ts";

export interface MemberSummary extends MemberState {
  /** The name with its invisible characters escaped, or the id of a member without a name. */
  name: string;
  /** The bytes that count against the quota, and the quota if it is known. */
  space?: { used: number; quota?: number };
}

export interface Summary extends Diagnosis {
  /** Sorted by name. */
  members: MemberSummary[];
  leader?: MemberSummary;
}

export function summarize(overview: OverviewResponse): Summary {
  const members = overview.members.map((state) => ({
    ...state,
    name: showName(state.member.name) || formatId(state.member.ID),
    space: spaceOf(state),
  }));
  members.sort((a, b) => compareNames(a.name, b.name));
  return { ...overview.diagnosis, members, leader: members.find(({ role }) => role === "leader") };
}

type Counted = Pick<Summary, "voters" | "healthy_voters"> & {
  members: Pick<MemberState, "role" | "condition">[];
};

/** Counts the healthy voters. Replicas are counted apart, because they add nothing to the quorum. */
export function healthyMembers({ voters, healthy_voters: healthy, members }: Counted): string {
  const counts = [`${healthy} of ${plural(voters, "voter")}`];
  // A replica that does not answer is known only as a learner.
  const replicas = members.filter(
    ({ role, condition }) => role === "replica" && condition === "healthy",
  );
  if (replicas.length > 0) counts.push(plural(replicas.length, "replica"));
  return `${counts.join(" and ")} healthy`;
}

/** Whether members have failed, but the others serve all requests. */
export function isStillServing({ voters, healthy_voters, quorum, leader }: Summary): boolean {
  return healthy_voters < voters && healthy_voters >= quorum && leader?.condition === "healthy";
}

/** "Quorate 2.0.0" or "etcd 3.6.9", as `cluster status` says it. */
export function productOf({ status, quorate_version: release }: MemberState): string | undefined {
  if (!release) return status && `etcd ${status.version}`;
  return release === "unknown" ? "Quorate" : `Quorate ${release}`;
}

export function spaceOf({ status, quota_used: used }: MemberState): MemberSummary["space"] {
  return status && { used, quota: status.dbSizeQuota > 0 ? status.dbSizeQuota : undefined };
}

export function quotaFraction({ space }: MemberSummary): number {
  return space?.quota ? space.used / space.quota : 0;
}

const TONES: Record<string, Tone> = { critical: "bad", warning: "warning" };

/** The tone of the worst finding, or undefined if none needs action. */
export function toneOf([worst]: Finding[]): Tone | undefined {
  return worst && TONES[worst.severity];
}

/** The findings about one fault, the worst first. `root` is the one that has the cause. */
export interface Incident {
  headline: Finding;
  root: Finding;
  findings: Finding[];
}

export function incidentsOf({ findings: all }: Pick<Diagnosis, "findings">): Incident[] {
  return all.flatMap((headline) => {
    const findings = all.filter(({ root }) => root === headline.root);
    const root = all[headline.root] ?? headline;
    return findings[0] === headline ? [{ headline, root, findings }] : [];
  });
}

export const isRecentTrouble = ({ kind }: Finding) => kind.startsWith("recent-");

export const isAboutSpace = ({ kind }: Finding) => kind === "quota" || kind === "no-space";
