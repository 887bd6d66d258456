// Turns the members' counters, which the page polls, into rates and latencies over time.
import type { Counters, OverviewResponse } from "../api/index.ts";
import { spaceOf } from "./summary.ts";

export const POLL_MS = 2000;
export const MAX_AGE_MS = 10 * 60_000;
/** A longer time between two samples is drawn as a gap. */
const MAX_INTERVAL_MS = 15_000;

export interface Sample {
  time: number;
  members: Map<bigint, { counters?: Counters; size?: number }>;
}

/** The value is undefined where it is unknown. */
export interface Point {
  time: number;
  value: number | undefined;
}

export function addSample(samples: Sample[], overview: OverviewResponse, time: number): Sample[] {
  const members: Sample["members"] = new Map();
  for (const state of overview.members) {
    members.set(state.member.ID, { counters: state.counters, size: spaceOf(state)?.used });
  }
  // The second condition keeps the samples in order if the clock is set back.
  const kept = samples.filter((sample) => sample.time >= time - MAX_AGE_MS && sample.time < time);
  return [...kept, { time, members }];
}

/** Computes a value from the counters at the start and at the end of an interval. */
export type Measure = (before: Counters, after: Counters, seconds: number) => number | undefined;

export function rate(name: keyof Counters): Measure {
  return (before, after, seconds) => (after[name] - before[name]) / seconds;
}

/** The mean duration in milliseconds. It is unknown for an interval without operations. */
export function latency(count: keyof Counters, microseconds: keyof Counters): Measure {
  return (before, after) => {
    const operations = after[count] - before[count];
    if (operations === 0) return undefined;
    return (after[microseconds] - before[microseconds]) / operations / 1000;
  };
}

const TOTALS = [
  "applied",
  "reads",
  "watch_events",
  "wal_syncs",
  "wal_sync_us",
  "database_commits",
  "database_commit_us",
] as const;

export function measured(samples: Sample[], member: bigint, measure: Measure): Point[] {
  return samples.map(({ time, members }, i) => {
    const previous = samples[i - 1];
    const before = previous?.members.get(member)?.counters;
    const after = members.get(member)?.counters;
    const isComparable = previous && before && after && time - previous.time <= MAX_INTERVAL_MS;
    // A total that has fallen shows a restart, which spoils the other totals too.
    if (!isComparable || TOTALS.some((name) => after[name] < before[name])) {
      return { time, value: undefined };
    }
    return { time, value: measure(before, after, (time - previous.time) / 1000) };
  });
}

export function sizes(samples: Sample[], member: bigint): Point[] {
  return samples.map(({ time, members }, i) => {
    const isAfterGap = time - (samples[i - 1]?.time ?? time) > MAX_INTERVAL_MS;
    return { time, value: isAfterGap ? undefined : members.get(member)?.size };
  });
}
