// The messages of quorate.v1. crates/core/proto/proto/quorate.proto documents their fields.
import { bool, bytes, int, list, message, optional, text, type Decoded } from "./decode.ts";
import { alarm, event, header, member, status } from "./etcd.ts";

interface PageRequest {
  prefix?: Uint8Array;
  start?: Uint8Array;
  limit?: number;
  serializable?: boolean;
}

export interface ListRequest extends PageRequest {
  separator?: Uint8Array;
  revision?: number;
}
const listEntry = message({
  key: bytes,
  is_directory: bool,
  keys: int,
  bytes: int,
  mod_revision: int,
  version: int,
});
export type ListEntry = Decoded<typeof listEntry>;
export const listResponse = message({ header, entries: list(listEntry), next: bytes, keys: int });
export type ListResponse = Decoded<typeof listResponse>;

export interface UsageRequest extends PageRequest {
  separator?: Uint8Array;
  order?: "SIZE" | "KEY";
  largest?: number;
}
const usageEntry = message({
  key: bytes,
  is_directory: bool,
  keys: int,
  live_bytes: int,
  history_revisions: int,
  history_bytes: int,
});
export type UsageEntry = Decoded<typeof usageEntry>;
export const usageResponse = message({
  header,
  entries: list(usageEntry),
  next: bytes,
  total: usageEntry,
  total_entries: int,
  largest: list(usageEntry),
  is_history_unknown: bool,
});
export type UsageResponse = Decoded<typeof usageResponse>;

export interface FindRequest extends PageRequest {
  pattern: Uint8Array;
  revision?: number;
  target?: "KEYS" | "VALUES" | "KEYS_AND_VALUES";
  is_regex?: boolean;
  ignore_case?: boolean;
}
const findMatch = message({ key: bytes, bytes: int, mod_revision: int, excerpt: bytes });
export type FindMatch = Decoded<typeof findMatch>;
export const findResponse = message({
  header,
  matches: list(findMatch),
  next: bytes,
  searched: int,
  keys: int,
});
export type FindResponse = Decoded<typeof findResponse>;

export interface HistoryRequest {
  key: Uint8Array;
  revision?: number;
  limit?: number;
  serializable?: boolean;
}
export const historyResponse = message({
  header,
  events: list(event),
  next: int,
  compact_revision: int,
});
export type HistoryResponse = Decoded<typeof historyResponse>;

export interface TopRequest {
  prefix?: Uint8Array;
  separator?: Uint8Array;
  depth?: number;
  interval_ms?: number;
  limit?: number;
}
const traffic = message({
  name: bytes,
  writes: int,
  write_bytes: int,
  reads: int,
  read_bytes: int,
  watch_events: int,
  watch_bytes: int,
});
export type Traffic = Decoded<typeof traffic>;
const slowRequest = message({
  method: text,
  key: bytes,
  range_end: bytes,
  user: text,
  client: text,
  duration_us: int,
  response_bytes: int,
});
export type SlowRequest = Decoded<typeof slowRequest>;
export const topResponse = message({
  header,
  interval_ms: int,
  total: traffic,
  prefixes: list(traffic),
  users: list(traffic),
  slowest: list(slowRequest),
  is_writes_only: bool,
  warnings: list(text),
});
export type TopResponse = Decoded<typeof topResponse>;

const counters = message({
  keys: int,
  watchers: int,
  applied: int,
  reads: int,
  watch_events: int,
  wal_syncs: int,
  wal_sync_us: int,
  database_commits: int,
  database_commit_us: int,
  leader_changes: int,
});
export type Counters = Decoded<typeof counters>;
const backupState = message({
  is_uploading: bool,
  lag_ms: int,
  restorable_revision: int,
  failing: list(text),
  verified_at: int,
  verification_failed_at: int,
  verified_revision: int,
});
export type BackupState = Decoded<typeof backupState>;
const memberState = message({
  member,
  status: optional(status),
  error: text,
  is_reachable: bool,
  quorate_version: text,
  counters: optional(counters),
  backup: optional(backupState),
  condition: text,
  role: text,
  lag: int,
  quota_used: int,
});
export type MemberState = Decoded<typeof memberState>;
const remedyCommand = message({ arguments: text, endpoint: text, timeout: text });
export type RemedyCommand = Decoded<typeof remedyCommand>;
const finding = message({
  kind: text,
  severity: text,
  summary: text,
  evidence: list(text),
  remedy: list(message({ text, commands: list(remedyCommand), is_last_resort: bool })),
  root: int,
  cause: text,
});
export type Finding = Decoded<typeof finding>;
const diagnosis = message({
  title: text,
  findings: list(finding),
  unchecked: list(text),
  also_logged: list(text),
  voters: int,
  healthy_voters: int,
  quorum: int,
  may_fail: int,
});
export type Diagnosis = Decoded<typeof diagnosis>;
export const overviewResponse = message({
  header,
  members: list(memberState),
  alarms: list(alarm),
  diagnosis,
  is_auth_enabled: bool,
  user: text,
});
export type OverviewResponse = Decoded<typeof overviewResponse>;
