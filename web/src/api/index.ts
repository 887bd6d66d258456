// The calls that the console makes. Each takes a request and an optional signal that cancels it.
import type { Decoder } from "./decode.ts";
import * as etcd from "./etcd.ts";
import * as explorer from "./explorer.ts";
import { call, stream } from "./transport.ts";

export { ApiError, toApiError } from "./error.ts";
export type * from "./etcd.ts";
export type * from "./explorer.ts";

type Empty = Record<string, never>;

/** Defines a call in two steps, so that the response's type is inferred. */
function unary<Request extends object>(path: string) {
  return <Response>(decode: Decoder<Response>) =>
    (request: Request, signal?: AbortSignal) =>
      call(path, request, decode, signal);
}

/** Defines a call whose response has only a header. */
function change<Request extends object>(path: string) {
  return unary<Request>(path)(etcd.emptyResponse);
}

export const api = {
  range: unary<etcd.RangeRequest>("v3/kv/range")(etcd.rangeResponse),
  txn: unary<etcd.TxnRequest>("v3/kv/txn")(etcd.txnResponse),
  watch: (request: etcd.WatchRequest, signal?: AbortSignal) =>
    stream("v3/watch", { create_request: request }, etcd.watchResponse, signal),

  leases: unary<Empty>("v3/lease/leases")(etcd.leasesResponse),
  timeToLive: unary<{ ID: bigint; keys?: boolean }>("v3/lease/timetolive")(etcd.timeToLiveResponse),
  revokeLease: unary<{ ID: bigint }>("v3/lease/revoke")(etcd.emptyResponse),
  grantLease: unary<{ TTL: number }>("v3/lease/grant")(etcd.grantResponse),

  members: unary<{ linearizable: boolean }>("v3/cluster/member/list")(etcd.membersResponse),

  authenticate: unary<{ name: string; password: string }>("v3/auth/authenticate")(
    etcd.authenticateResponse,
  ),
  authStatus: unary<Empty>("v3/auth/status")(etcd.authStatusResponse),
  users: unary<Empty>("v3/auth/user/list")(etcd.usersResponse),
  user: unary<{ name: string }>("v3/auth/user/get")(etcd.rolesResponse),
  roles: unary<Empty>("v3/auth/role/list")(etcd.rolesResponse),
  role: unary<{ role: string }>("v3/auth/role/get")(etcd.roleResponse),
  addUser: change<{ name: string; password?: string; options?: { no_password: boolean } }>(
    "v3/auth/user/add",
  ),
  changePassword: change<{ name: string; password: string }>("v3/auth/user/changepw"),
  deleteUser: change<{ name: string }>("v3/auth/user/delete"),
  grantRole: change<{ user: string; role: string }>("v3/auth/user/grant"),
  revokeRole: change<{ name: string; role: string }>("v3/auth/user/revoke"),
  addRole: change<{ name: string }>("v3/auth/role/add"),
  deleteRole: change<{ role: string }>("v3/auth/role/delete"),
  grantPermission: change<{ name: string; perm: etcd.Permission }>("v3/auth/role/grant"),
  revokePermission: change<{ role: string } & etcd.KeyRange>("v3/auth/role/revoke"),

  status: unary<Empty>("v3/maintenance/status")(etcd.status),
  alarm: unary<etcd.AlarmRequest>("v3/maintenance/alarm")(etcd.alarmResponse),
  compact: change<{ revision: number; physical: boolean }>("v3/kv/compaction"),
  snapshot: (signal: AbortSignal) =>
    stream("v3/maintenance/snapshot", {}, etcd.snapshotResponse, signal),

  list: unary<explorer.ListRequest>("quorate/v1/list")(explorer.listResponse),
  usage: unary<explorer.UsageRequest>("quorate/v1/usage")(explorer.usageResponse),
  find: unary<explorer.FindRequest>("quorate/v1/find")(explorer.findResponse),
  history: unary<explorer.HistoryRequest>("quorate/v1/history")(explorer.historyResponse),
  overview: unary<Empty>("quorate/v1/overview")(explorer.overviewResponse),
  top: (request: explorer.TopRequest, signal?: AbortSignal) =>
    stream("quorate/v1/top", request, explorer.topResponse, signal),
};
