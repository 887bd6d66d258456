package cost

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/protobuf/proto"

	"quorate/compat/harness"
)

// size is a set of columns of the table.
type size int

const (
	// operations is the size of the request itself: its operations, or the keys or watchers that it affects.
	operations size = 1 << iota
	tokens
	roles
	permissions
	users
	connections
	leases
	watchers
	revisions
	leasedKeys
	keys
	tombstones
	streams

	nothing  size = 0
	history       = revisions | leasedKeys | keys | tombstones
	database      = history | roles | users | permissions | leases
	// The free pages of the database file change with every pass over the rows.
	file = ^operations
)

const (
	holderLease = 1 // holds the lock "/k"
	largeLease  = 2 // has the leased keys
	spareLease  = 3 // exists only during a row
	firstLease  = 100
)

// column is a size of the member's state.
type column struct {
	size size
	name string
	// short and full are the number of items at 1x.
	short, full int
	// fill adds the items with the numbers in [from, to).
	fill func(s *session, from, to int)
}

var columns = []column{
	// The row AuthDisable drops all tokens, so this column comes first, and starts from none.
	{tokens, "tokens", 200, 5000, func(s *session, _, to int) {
		s.root.callEach("Authenticate", 0, to, func(int) proto.Message { return login("app") })
	}},
	{roles, "roles", 200, 2000, func(s *session, from, to int) {
		s.root.callEach("RoleAdd", from, to, func(i int) proto.Message { return &pb.AuthRoleAddRequest{Name: numbered("r", i)} })
	}},
	{permissions, "permissions", 50, 300, func(s *session, from, to int) {
		s.root.callEach("RoleGrantPermission", from, to, func(i int) proto.Message { return permission("app", numbered("p", i)+"/") })
	}},
	{users, "users", 200, 2000, func(s *session, from, to int) {
		s.root.callEach("UserAdd", from, to, func(i int) proto.Message { return newUser(numbered("u", i)) })
		s.root.callEach("UserGrantRole", from, to, func(i int) proto.Message {
			return &pb.AuthUserGrantRoleRequest{User: numbered("u", i), Role: "app"}
		})
	}},
	{connections, "connections", 50, 500, func(s *session, from, to int) {
		for range to - from {
			s.connect().call("HealthCheck", fields())
		}
	}},
	{leases, "leases", 200, 10_000, func(s *session, from, to int) {
		s.app.callEach("LeaseGrant", from, to, func(i int) proto.Message { return grant(int64(firstLease + i)) })
	}},
	{watchers, "watchers", 300, 10_000, func(s *session, _, to int) {
		// The token of the earlier stream is no longer valid, so a new stream replaces it.
		if s.watching.close != nil {
			s.watching.close()
		}
		s.watching = s.app.open("Watch")
		s.watching.watch(0, to, 0, func(i int) *pb.WatchRequest { return watcher(numbered("/idle/", i), 0, 0) })
	}},
	{revisions, "revisions", 200, 10_000, func(s *session, from, to int) {
		s.app.callEach("Txn", from, to, func(i int) proto.Message {
			if i%2 == 0 {
				return &pb.TxnRequest{Success: ops(put("/hot", 0), put("/recreated", 0))}
			}
			return &pb.TxnRequest{Success: ops(put("/hot", 0), deletion("/recreated"))}
		})
	}},
	{leasedKeys, "keys of a lease", 300, 10_000, func(s *session, from, to int) { s.putKeys("/leased/", from, to, largeLease) }},
	{keys, "keys", 1000, 40_000, func(s *session, from, to int) { s.putKeys("/k/m/", from, to, 0) }},
	{tombstones, "tombstones", 1000, 40_000, func(s *session, from, to int) {
		for _, prefix := range []string{"/k/0/", "/k/z/"} {
			s.putKeys(prefix, from/2, to/2, 0)
			s.app.call("DeleteRange", deletion(prefix))
		}
	}},
	{streams, "streams", 10, 200, func(s *session, from, to int) {
		for range to - from {
			s.app.start("Watch", watcher("/idle/", 0, 0))
		}
	}},
}

// session is a counted member with authentication, and its clients.
type session struct {
	t         *testing.T
	member    *harness.Member
	counter   *counter
	root, app client
	// watching is the stream that has the watchers.
	watching stream
	// n is the size of a request that has one.
	n int
	// compacted is the revision of the last compaction, and early a later one from before the columns were filled.
	compacted, early int64
	// samples has the counts of the current row.
	samples []int
	serial  int
}

func newSession(t *testing.T) *session {
	s := &session{t: t}
	// Each write is committed at once, so that the commit counts as its work. Timers are slow, because they add noise.
	s.member, s.counter = launchCounted(t, "--backend-batch-limit=1", "--unsafe-no-fsync", "--bcrypt-cost=4",
		"--heartbeat-interval=1000", "--election-timeout=10000", "--compaction-sleep-interval=1ms", "--log-level=error",
		// On a busy machine, the log line for a slow request would count as its work.
		"--warning-apply-duration=1h", "--warning-unary-request-duration=1h",
		"--auth-token-ttl=86400", "--max-txn-ops=1000000", "--max-request-bytes=10000000")
	s.root = client{t: t, paths: servedMethods(t)}
	s.root = s.connect()
	for _, name := range []string{"root", "app"} {
		s.root.call("UserAdd", &pb.AuthUserAddRequest{Name: name, Password: password})
		s.root.call("RoleAdd", &pb.AuthRoleAddRequest{Name: name})
		s.root.call("UserGrantRole", &pb.AuthUserGrantRoleRequest{User: name, Role: name})
	}
	s.root.call("RoleGrantPermission", permission("app", "/"))
	s.root.call("UserAdd", newUser("visitor"))
	s.root.call("RoleAdd", &pb.AuthRoleAddRequest{Name: "visitor"})
	s.root.call("AuthEnable", fields())
	s.logIn()
	s.app.call("LeaseGrant", grant(holderLease))
	s.app.call("LeaseGrant", grant(largeLease))
	s.app.call("Lock", &v3lockpb.LockRequest{Name: []byte("/k"), Lease: holderLease})
	return s
}

func (s *session) connect() client {
	conn, err := s.member.Dial()
	check(s.t, err)
	return client{s.t, conn, s.root.paths, ""}
}

func (s *session) logIn() { s.root, s.app = s.root.as("root"), s.root.as("app") }

// unusedPrefix returns a prefix that has never had a key.
func (s *session) unusedPrefix() string {
	s.serial++
	return numbered("/new/", s.serial) + "/"
}

// putKeys creates the keys with the numbers in [from, to), in order.
func (s *session) putKeys(prefix string, from, to int, lease int64) {
	const keysPerTxn = 100
	for ; from < to; from += keysPerTxn {
		s.root.call("Txn", batch(prefix, from, min(from+keysPerTxn, to), func(key string) proto.Message { return put(key, lease) }))
	}
}

// write puts a key, and returns its revision.
func (s *session) write(key string) int64 {
	var response pb.PutResponse
	check(s.t, s.app.try("Put", put(key, 0), &response))
	return response.Header.Revision
}

func (s *session) compact(revision int64) {
	s.root.call("Compact", &pb.CompactionRequest{Revision: revision, Physical: true})
	s.compacted = revision
}

// count records the member's work during an action.
func (s *session) count(action func()) {
	before := s.counter.read()
	action()
	s.counter.awaitMoreThan(before)
	s.samples = append(s.samples, s.counter.read()-before)
}
