// Averages the last reports of Top, so that the rows do not jump with every report.
import type { SlowRequest, TopResponse, Traffic } from "../api/index.ts";
import { showBytes } from "../lib/bytes.ts";

export const MAX_REPORTS = 10;
export const MAX_SLOW_REQUESTS = 10;

export const COLUMNS = [
  "writes",
  "write_bytes",
  "reads",
  "read_bytes",
  "watch_events",
  "watch_bytes",
] as const;
export type Column = (typeof COLUMNS)[number];

/** All traffic is per second. */
export interface Average {
  seconds: number;
  total: Traffic | undefined;
  prefixes: Traffic[];
  users: Traffic[];
  slowest: SlowRequest[];
}

/** The value by which rows are sorted: a column, or else the number of all operations. */
export function weightOf(row: Traffic, order: Column | undefined): number {
  return order ? row[order] : row.writes + row.reads + row.watch_events;
}

export function average(reports: TopResponse[], order?: Column): Average {
  const seconds = reports.reduce((sum, report) => sum + report.interval_ms, 0) / 1000;
  const merge = (rows: Traffic[]) =>
    sumByName(rows, seconds || 1).sort((a, b) => weightOf(b, order) - weightOf(a, order));
  const slowest = reports.flatMap((report) => report.slowest);
  return {
    seconds,
    total: merge(reports.map((report) => ({ ...report.total, name: new Uint8Array() })))[0],
    prefixes: merge(reports.flatMap((report) => report.prefixes)),
    users: merge(reports.flatMap((report) => report.users)),
    slowest: slowest.sort((a, b) => b.duration_us - a.duration_us).slice(0, MAX_SLOW_REQUESTS),
  };
}

function sumByName(rows: Traffic[], seconds: number): Traffic[] {
  const sums = new Map<string, Traffic>();
  for (const row of rows) {
    const name = showBytes(row.name);
    const sum = sums.get(name);
    if (sum) for (const column of COLUMNS) sum[column] += row[column];
    else sums.set(name, { ...row });
  }
  for (const sum of sums.values()) for (const column of COLUMNS) sum[column] /= seconds;
  return [...sums.values()];
}
