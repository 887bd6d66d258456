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

export const api = {
  range: unary<etcd.RangeRequest>("v3/kv/range")(etcd.rangeResponse),
  put: unary<etcd.PutRequest>("v3/kv/put")(etcd.putResponse),
  deleteRange: unary<etcd.DeleteRequest>("v3/kv/deleterange")(etcd.deleteResponse),
  txn: unary<etcd.TxnRequest>("v3/kv/txn")(etcd.txnResponse),
  watch: (request: etcd.WatchRequest, signal?: AbortSignal) =>
    stream("v3/watch", { create_request: request }, etcd.watchResponse, signal),

  leases: unary<Empty>("v3/lease/leases")(etcd.leasesResponse),
  timeToLive: unary<{ ID: bigint; keys?: boolean }>("v3/lease/timetolive")(etcd.timeToLiveResponse),
  revokeLease: unary<{ ID: bigint }>("v3/lease/revoke")(etcd.emptyResponse),
  grantLease: unary<{ TTL: number }>("v3/lease/grant")(etcd.grantResponse),

  members: unary<{ linearizable: boolean }>("v3/cluster/member/list")(etcd.emptyResponse),

  authenticate: unary<{ name: string; password: string }>("v3/auth/authenticate")(
    etcd.authenticateResponse,
  ),
  authStatus: unary<Empty>("v3/auth/status")(etcd.authStatusResponse),
  users: unary<Empty>("v3/auth/user/list")(etcd.usersResponse),
  user: unary<{ name: string }>("v3/auth/user/get")(etcd.rolesResponse),
  roles: unary<Empty>("v3/auth/role/list")(etcd.rolesResponse),
  role: unary<{ role: string }>("v3/auth/role/get")(etcd.roleResponse),

  list: unary<explorer.ListRequest>("quorate/v1/list")(explorer.listResponse),
  usage: unary<explorer.UsageRequest>("quorate/v1/usage")(explorer.usageResponse),
  find: unary<explorer.FindRequest>("quorate/v1/find")(explorer.findResponse),
  history: unary<explorer.HistoryRequest>("quorate/v1/history")(explorer.historyResponse),
  overview: unary<Empty>("quorate/v1/overview")(explorer.overviewResponse),
  top: (request: explorer.TopRequest, signal?: AbortSignal) =>
    stream("quorate/v1/top", request, explorer.topResponse, signal),
};
