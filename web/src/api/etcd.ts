// The messages of etcd's API that the console uses. Fields have their names from the wire.
import { big, bool, bytes, enumeration, int, list, message, optional, text } from "./decode.ts";
import type { Decoded } from "./decode.ts";

export const header = message({ cluster_id: big, member_id: big, revision: int, raft_term: int });

const keyValue = message({
  key: bytes,
  value: bytes,
  create_revision: int,
  mod_revision: int,
  version: int,
  lease: big,
});
export type KeyValue = Decoded<typeof keyValue>;

export const event = message({
  type: enumeration("PUT", "DELETE"),
  kv: keyValue,
  prev_kv: optional(keyValue),
});
export type KeyEvent = Decoded<typeof event>;

export interface KeyRange {
  key: Uint8Array;
  range_end?: Uint8Array;
}

export interface RangeRequest extends KeyRange {
  limit?: number;
  revision?: number;
  sort_order?: "NONE" | "ASCEND" | "DESCEND";
  sort_target?: "KEY" | "VERSION" | "CREATE" | "MOD" | "VALUE";
  serializable?: boolean;
  keys_only?: boolean;
  count_only?: boolean;
  min_mod_revision?: number;
  max_mod_revision?: number;
  min_create_revision?: number;
  max_create_revision?: number;
}
export const rangeResponse = message({ header, kvs: list(keyValue), more: bool, count: int });
export type RangeResponse = Decoded<typeof rangeResponse>;

export interface PutRequest {
  key: Uint8Array;
  value?: Uint8Array;
  lease?: bigint;
  prev_kv?: boolean;
  ignore_value?: boolean;
  ignore_lease?: boolean;
}
export const putResponse = message({ header, prev_kv: optional(keyValue) });

export interface DeleteRequest extends KeyRange {
  prev_kv?: boolean;
}
export const deleteResponse = message({ header, deleted: int, prev_kvs: list(keyValue) });

export interface Compare extends KeyRange {
  result: "EQUAL" | "GREATER" | "LESS" | "NOT_EQUAL";
  target: "VERSION" | "CREATE" | "MOD" | "VALUE" | "LEASE";
  version?: number;
  create_revision?: number;
  mod_revision?: number;
  value?: Uint8Array;
  lease?: bigint;
}
export type Operation =
  | { request_range: RangeRequest }
  | { request_put: PutRequest }
  | { request_delete_range: DeleteRequest };
export interface TxnRequest {
  compare?: Compare[];
  success?: Operation[];
  failure?: Operation[];
}
export const txnResponse = message({
  header,
  succeeded: bool,
  responses: list(
    message({
      response_range: optional(rangeResponse),
      response_put: optional(putResponse),
      response_delete_range: optional(deleteResponse),
    }),
  ),
});
export type TxnResponse = Decoded<typeof txnResponse>;

export interface WatchRequest extends KeyRange {
  start_revision?: number;
  prev_kv?: boolean;
  progress_notify?: boolean;
  fragment?: boolean;
}
export const watchResponse = message({
  header,
  created: bool,
  canceled: bool,
  compact_revision: int,
  cancel_reason: text,
  fragment: bool,
  events: list(event),
});
export type WatchResponse = Decoded<typeof watchResponse>;

export const grantResponse = message({ header, ID: big });
export const leasesResponse = message({ header, leases: list(message({ ID: big })) });
export const timeToLiveResponse = message({
  header,
  ID: big,
  TTL: int,
  grantedTTL: int,
  keys: list(bytes),
});
export type TimeToLiveResponse = Decoded<typeof timeToLiveResponse>;

const permission = message({
  permType: enumeration("READ", "WRITE", "READWRITE"),
  key: bytes,
  range_end: bytes,
});
export type Permission = Decoded<typeof permission>;
export const authStatusResponse = message({ header, enabled: bool, authRevision: int });
export const authenticateResponse = message({ token: text });
export const usersResponse = message({ header, users: list(text) });
export const rolesResponse = message({ header, roles: list(text) });
export const roleResponse = message({ header, perm: list(permission) });
export const emptyResponse = message({ header });

export const member = message({
  ID: big,
  name: text,
  peerURLs: list(text),
  clientURLs: list(text),
  isLearner: bool,
});

export const membersResponse = message({ header, members: list(member) });

export const status = message({
  header,
  version: text,
  dbSize: int,
  dbSizeInUse: int,
  dbSizeQuota: int,
  leader: big,
  raftIndex: int,
  raftTerm: int,
  raftAppliedIndex: int,
  errors: list(text),
  isLearner: bool,
});

export const alarm = message({ memberID: big, alarm: enumeration("NONE", "NOSPACE", "CORRUPT") });
export type Alarm = Decoded<typeof alarm>;
export type AlarmRequest = { action: "GET" } | ({ action: "DEACTIVATE" } & Alarm);
export const alarmResponse = message({ alarms: list(alarm) });

export const snapshotResponse = message({ remaining_bytes: int, blob: bytes });
export type SnapshotResponse = Decoded<typeof snapshotResponse>;
