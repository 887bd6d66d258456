package cost

import (
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
)

// row is one use of a method.
type row struct {
	method, variant string
	// job has the sizes in which the work may be linear. It must not depend on any other size.
	job size
	run action
}

var rows = slices.Concat(readRows, writeRows, streamRows, lockRows, explorerRows, operatorRows, authRows)

const ascend, descend = pb.RangeRequest_ASCEND, pb.RangeRequest_DESCEND

var readRows = []row{
	{"Range", "one key", nothing, byUser(&pb.RangeRequest{Key: []byte("/hot")})},
	{"Range", "all keys", keys, byUser(queue(&pb.RangeRequest{}))},
	{"Range", "count", nothing, byUser(queue(&pb.RangeRequest{CountOnly: true}))},
	{"Range", "first page", nothing, byUser(queue(&pb.RangeRequest{Limit: 10}))},
	{"Range", "last key", nothing, first(pb.RangeRequest_KEY, descend)},
	{"Range", "last key with a filter", nothing, byUser(queue(&pb.RangeRequest{Limit: 1, SortOrder: descend, MinModRevision: 1}))},
	{"Range", "oldest key", nothing, first(pb.RangeRequest_MOD, ascend)},
	{"Range", "newest key", nothing, first(pb.RangeRequest_CREATE, descend)},
	{"Range", "sorted by value", keys, first(pb.RangeRequest_VALUE, ascend)},
	{"Range", "only new keys", nothing, byUser(queue(&pb.RangeRequest{MinModRevision: 1 << 40}))},
	{"Range", "only old keys", nothing, byUser(queue(&pb.RangeRequest{MaxCreateRevision: 2}))},
	{"Range", "old revision", nothing, readEarlyRevision},
	{"Range", "inverted range", nothing, byUser(&pb.RangeRequest{Key: []byte("/b"), RangeEnd: []byte("/a")})},
	{"RangeStream", "first page", nothing, wholeStream(queue(&pb.RangeRequest{Limit: 20}))},
	{"RangeStream", "all keys", keys, wholeStream(queue(&pb.RangeRequest{}))},
}

var writeRows = []row{
	{"Put", "", nothing, byUser(&pb.PutRequest{Key: []byte("/hot"), PrevKv: true})},
	{"Put", "with a lease", nothing, byUser(put("/leased/x", largeLease))},
	{"Put", "to watchers", operations, putToWatchers},
	{"DeleteRange", "one key", nothing, after("Put", put("/recreated", largeLease), byUser(deletion("/recreated")))},
	{"DeleteRange", "no key", nothing, byUser(deletion("/k/0/"))},
	{"DeleteRange", "many keys", operations, deleteKeys},
	{"Txn", "true range compare", keys, compareValues(pb.Compare_NOT_EQUAL)},
	{"Txn", "false range compare", nothing, compareValues(pb.Compare_EQUAL)},
	{"Txn", "compares and reads", operations, compareAndRead},
	{"Txn", "nested writes", operations, nestedWrites},
	{"Txn", "deletes and ignore_value", operations, deleteAndKeepValues},
	{"Compact", "", operations | history, compact},
	{"LeaseGrant", "", nothing, byUser(grant(spareLease)).then("LeaseRevoke", &pb.LeaseRevokeRequest{ID: spareLease})},
	{"LeaseRevoke", "", operations, revokeLease},
	{"LeaseTimeToLive", "", nothing, byUser(&pb.LeaseTimeToLiveRequest{ID: largeLease})},
	{"LeaseTimeToLive", "with keys", leasedKeys, byUser(&pb.LeaseTimeToLiveRequest{ID: largeLease, Keys: true})},
	{"LeaseLeases", "", leases, byUser(fields())},
}

var streamRows = []row{
	{"LeaseKeepAlive", "", nothing, firstResponse(&pb.LeaseKeepAliveRequest{ID: largeLease})},
	{"Watch", "create and cancel", operations, createAndCancelWatchers},
	{"Watch", "resume", operations, resumeWatchers},
	{"Watch", "progress", nothing, requestProgress},
	{"Watch", "history of a quiet key", nothing, watchQuietKey},
	{"HealthWatch", "", nothing, firstResponse(fields())},
}

// The keys below "/k" act as the waiters of a lock or an election, and the tombstones as former waiters.
var lockRows = []row{
	{"Lock", "free", nothing, byUser(freeLock).then("Unlock", unlock)},
	{"Lock", "first of many", nothing, byUser(&v3lockpb.LockRequest{Name: []byte("/k"), Lease: holderLease})},
	{"Unlock", "", nothing, after("Lock", freeLock, byUser(unlock))},
	{"Campaign", "", nothing, byUser(&v3electionpb.CampaignRequest{Name: []byte("/k"), Lease: holderLease})},
	{"Proclaim", "", nothing, proclaim},
	{"Resign", "", nothing, resign},
	{"Leader", "", nothing, byUser(&v3electionpb.LeaderRequest{Name: []byte("/k")})},
	{"Observe", "", nothing, firstResponse(&v3electionpb.LeaderRequest{Name: []byte("/k")})},
}

var (
	freeLock = &v3lockpb.LockRequest{Name: []byte("/k/z"), Lease: holderLease}
	unlock   = &v3lockpb.UnlockRequest{Key: []byte("/k/z/1")}
)

var explorerRows = []row{
	{"List", "", nothing, byUser(fields("/k/"))},
	{"Usage", "", keys | tombstones, byUser(fields("/k/"))},
	{"Find", "first match", nothing, byUser(fields("/k/", "k", "", 1))},
	{"Find", "no key", nothing, byUser(fields("/k/0/", "k"))},
	{"Find", "no match", keys, byUser(fields("/k/", "x"))},
	{"History", "", nothing, byUser(fields("/hot", 0, 3))},
	{"Top", "", nothing, firstResponse(fields("/", "", 0, 1))},
	{"Overview", "", nothing, byRoot(fields())},
}

var operatorRows = []row{
	{"HealthCheck", "", nothing, byUser(fields())},
	{"HealthList", "", nothing, byUser(fields())},
	{"Status", "", nothing, byRoot(fields())},
	{"Status", "new connection", nothing, onNewConnection},
	{"Alarm", "", nothing, byRoot(fields())},
	{"Defragment", "", file, byRoot(fields())},
	{"Hash", "", database, byRoot(fields())},
	{"HashKv", "", history, after("Put", put("/hot", 0), byRoot(fields()))},
	{"Snapshot", "", file, wholeStream(fields())},
	{"Downgrade", "validate", nothing, byRoot(&pb.DowngradeRequest{Version: "3.6"})},
	{"MoveLeader", "to itself", nothing, moveLeader},
	{"MemberList", "", nothing, byRoot(&pb.MemberListRequest{Linearizable: true})},
	{"MemberAdd", "", nothing, changeLearner},
	{"MemberUpdate", "", nothing, changeLearner},
	{"MemberPromote", "not ready", nothing, changeLearner},
	{"MemberRemove", "", nothing, changeLearner},
}

// After a change of users or roles, each open stream looks whether the change concerns its user.
var authRows = []row{
	{"AuthStatus", "", nothing, byRoot(fields())},
	{"Authenticate", "", nothing, byRoot(login("app"))},
	{"UserGet", "", nothing, byRoot(&pb.AuthUserGetRequest{Name: "app"})},
	{"UserList", "", users, byRoot(fields())},
	{"RoleGet", "", permissions, byRoot(&pb.AuthRoleGetRequest{Role: "app"})},
	{"RoleList", "", roles, byRoot(fields())},
	{"UserAdd", "", streams, byRoot(newUser("x")).then("UserDelete", deleteUser)},
	{"UserDelete", "", streams, after("UserAdd", newUser("x"), byRoot(deleteUser))},
	{"UserChangePassword", "", streams, byRoot(&pb.AuthUserChangePasswordRequest{Name: "visitor"})},
	{"UserGrantRole", "", streams, byRoot(grantRole).then("UserRevokeRole", revokeRole)},
	{"UserRevokeRole", "", streams, after("UserGrantRole", grantRole, byRoot(revokeRole))},
	{"RoleAdd", "", streams, byRoot(addRole).then("RoleDelete", deleteRole)},
	{"RoleDelete", "", streams, after("RoleAdd", addRole, byRoot(deleteRole))},
	{"RoleGrantPermission", "", streams, byRoot(permission("visitor", "/"))},
	{"RoleGrantPermission", "role of all users", streams | users | permissions | watchers, byRoot(permission("app", "/"))},
	{"RoleRevokePermission", "", streams, after("RoleGrantPermission", permission("visitor", "/"), byRoot(revokePermission))},
	{"AuthDisable", "", streams | tokens, toggleAuth},
	{"AuthEnable", "", streams | watchers, toggleAuth},
}

var (
	deleteUser       = &pb.AuthUserDeleteRequest{Name: "x"}
	grantRole        = &pb.AuthUserGrantRoleRequest{User: "visitor", Role: "app"}
	revokeRole       = &pb.AuthUserRevokeRoleRequest{Name: "visitor", Role: "app"}
	addRole          = &pb.AuthRoleAddRequest{Name: "x"}
	deleteRole       = &pb.AuthRoleDeleteRequest{Role: "x"}
	revokePermission = &pb.AuthRoleRevokePermissionRequest{Role: "visitor", Key: []byte("/"), RangeEnd: end("/")}
)
