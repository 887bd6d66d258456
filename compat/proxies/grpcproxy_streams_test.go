package proxies

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	electionpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	lockpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/observe"
)

// enableProxyUsers enables authentication and adds root, ann and bob. Ann and bob may access keys with the prefix "a".
// Each password equals the user's name.
func enableProxyUsers(t *testing.T, ctx context.Context, m *harness.Member) {
	t.Helper()
	client, must := m.Client(), expect.Succeeds(t)
	defer client.Close()
	for _, user := range []string{"root", "ann", "bob"} {
		must(client.UserAdd(ctx, user, user))
		must(client.RoleAdd(ctx, user))
		must(client.RoleGrantPermission(ctx, user, "a", "b", clientv3.PermissionType(clientv3.PermReadWrite)))
		must(client.UserGrantRole(ctx, user, user))
	}
	must(client.AuthEnable(ctx))
}

// loggedIn logs in as a user and returns a context that carries the new token.
func loggedIn(t *testing.T, ctx context.Context, conn *grpc.ClientConn, user string) context.Context {
	t.Helper()
	response, err := pb.NewAuthClient(conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: user, Password: user})
	expect.Succeeds(t)(response, err)
	return metadata.AppendToOutgoingContext(ctx, "token", response.Token)
}

// TestGrpcProxyStreamLimit opens far more watches, keepalive streams and election observers than the member allows
// streams on one connection. Some of these calls each use their own auth token.
func TestGrpcProxyStreamLimit(t *testing.T) {
	harness.Parallel(t)
	for _, kind := range []harness.Kind{harness.Ours, harness.Real} {
		t.Run(kind.String(), func(t *testing.T) {
			harness.Parallel(t)
			const watchers, logins = 150, 12
			m := harness.Launch(t, kind, append([]string{"--max-concurrent-streams=4"}, fixture.CheapBcrypt...)...)
			p := fixture.StartProxy(t, fixture.ServerBinaries(t)[1], []string{m.Endpoint()})
			ctx, conn, must := proxyContext(t), p.Dial(), expect.Succeeds(t)
			kv, leases, elections := pb.NewKVClient(conn), pb.NewLeaseClient(conn), electionpb.NewElectionClient(conn)

			var watches []proxyWatch
			for n := range watchers {
				watches = append(watches, openProxyWatch(t, ctx, conn).create(fmt.Sprint("k", n)))
			}
			// Expect two streams for the watchers and one for the proxy's leader check.
			if streams := observe.MetricOf(t, m.ClientURL()+"/metrics", "etcd_debugging_mvcc_watch_stream_total"); streams > 3 {
				t.Errorf("%d watchers take %v streams", watchers, streams)
			}
			for _, n := range []int{0, watchers - 1} {
				must(kv.Put(ctx, &pb.PutRequest{Key: []byte(fmt.Sprint("k", n))}))
				watches[n].expect(fmt.Sprint("k", n))
			}

			must(leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: 1, TTL: 600}))
			must(elections.Campaign(ctx, &electionpb.CampaignRequest{Name: []byte("ae"), Lease: 1}))
			enableProxyUsers(t, ctx, m)
			watches = nil
			for range logins {
				ctx := loggedIn(t, ctx, conn, "root")
				watches = append(watches, openProxyWatch(t, ctx, conn).create("a"))
				renewals, err := leases.LeaseKeepAlive(ctx)
				must(renewals, err)
				must(nil, renewals.Send(&pb.LeaseKeepAliveRequest{ID: 1}))
				must(renewals.Recv())
				observer, err := elections.Observe(ctx, &electionpb.LeaderRequest{Name: []byte("ae")})
				must(observer, err)
				must(observer.Recv())
			}
			must(kv.Put(loggedIn(t, ctx, conn, "ann"), &pb.PutRequest{Key: []byte("a")}))
			for _, watch := range watches {
				watch.expect("a")
			}
		})
	}
}

// TestGrpcProxyHealthWithUsers checks that both health checks pass with authentication enabled, and fail when the
// member is down.
func TestGrpcProxyHealthWithUsers(t *testing.T) {
	harness.Parallel(t)
	for _, kind := range []harness.Kind{harness.Ours, harness.Real} {
		m := harness.Launch(t, kind, fixture.CheapBcrypt...)
		enableProxyUsers(t, proxyContext(t), m)
		p := fixture.StartProxy(t, fixture.ServerBinaries(t)[1], []string{m.Endpoint()})
		reports := func(code int) {
			t.Helper()
			for _, path := range []string{"/health", "/proxy/health"} {
				expect.Eventually(t, fmt.Sprintf("%s: %s has the status %d", kind, path, code), func() bool {
					response, err := http.Get("http://" + p.Address + path)
					expect.Succeeds(t)(response, err)
					response.Body.Close()
					return response.StatusCode == code
				})
			}
		}
		reports(http.StatusOK)
		m.Kill()
		reports(http.StatusServiceUnavailable)
	}
}

// TestGrpcProxyHealthUnderLimit: the proxy is healthy although callers without a user have used up their rate.
func TestGrpcProxyHealthUnderLimit(t *testing.T) {
	harness.Parallel(t)
	file := fixture.WriteFile(t, filepath.Join(t.TempDir(), "limits"), `users: [{users: ["*"], bytesPerSecond: 10Ki}]`)
	c := apicase.NewCaller(t, harness.Launch(t, harness.Ours, "--limits="+file))
	p := fixture.StartProxy(t, fixture.ServerBinaries(t)[1], []string{c.M.Endpoint()})
	c.Put("large=" + strings.Repeat("x", 1<<20))
	if _, err := c.KV.Range(c.Ctx, &pb.RangeRequest{Key: []byte("a")}); !strings.Contains(harness.Error(err), "too many") {
		t.Fatalf("a read in debt: %v", err)
	}
	// The debt lasts a minute.
	for range 10 {
		response, err := http.Get("http://" + p.Address + "/health")
		c.Must(err)
		response.Body.Close()
		if response.StatusCode == http.StatusOK {
			return
		}
	}
	t.Error("the proxy is never healthy")
}

// TestGrpcProxyResumesUnderLimit restarts the member behind a proxy. At the member's rate limit, resuming all
// watchers takes more than ten seconds, and none may be lost or created twice meanwhile.
func TestGrpcProxyResumesUnderLimit(t *testing.T) {
	harness.Parallel(t)
	const watchers = 130
	file := fixture.WriteFile(t, filepath.Join(t.TempDir(), "limits"), "")
	m := harness.Launch(t, harness.Ours, "--limits="+file)
	p := fixture.StartProxy(t, fixture.ServerBinaries(t)[1], []string{m.Endpoint()})
	ctx, must := proxyContext(t), expect.Succeeds(t)
	watch := openProxyWatch(t, ctx, p.Dial())
	var puts []*pb.RequestOp
	for i := range watchers {
		watch.create(fmt.Sprint(i))
		puts = append(puts, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(fmt.Sprint(i))}}})
	}
	m.Kill()
	fixture.WriteFile(t, file, `users: [{users: ["*"], requestsPerSecond: 10}]`)
	m.Flags = append(m.Flags, "--max-txn-ops=200")
	harness.MustStart(t, m)
	c := apicase.NewCaller(t, m)
	must(c.KV.Txn(ctx, &pb.TxnRequest{Success: puts}))
	for range watchers {
		if response := watch.next(); len(response.Events) != 1 {
			t.Fatalf("after the restart a watcher gets %v", response)
		}
	}
	// Each put of the transaction counts as a request too.
	if created := observe.MetricOf(t, m.ClientURL()+"/metrics", `quorate_user_requests_total{user=""}`); created > 2*watchers+40 {
		t.Errorf("%v requests resumed %d watchers", created, watchers)
	}
}

// TestGrpcProxyWatchPermissions lets two users watch the same key. A watch must survive when its token becomes invalid,
// and end only for the user who loses the permission.
func TestGrpcProxyWatchPermissions(t *testing.T) {
	harness.Parallel(t)
	secret := fixture.WriteFile(t, filepath.Join(t.TempDir(), "secret"), strings.Repeat("s", 32))
	m := harness.Launch(t, harness.Ours, "--bcrypt-cost=4", "--auth-token=jwt,sign-method=HS256,priv-key="+secret)
	ctx, must := proxyContext(t), expect.Succeeds(t)
	enableProxyUsers(t, ctx, m)
	conn := fixture.StartProxy(t, fixture.ServerBinaries(t)[1], []string{m.Endpoint()}).Dial()
	kv, auth, root := pb.NewKVClient(conn), pb.NewAuthClient(conn), loggedIn(t, ctx, conn, "root")
	ann := openProxyWatch(t, loggedIn(t, ctx, conn, "ann"), conn).create("a")
	bob := openProxyWatch(t, loggedIn(t, ctx, conn, "bob"), conn).create("a")

	// A rejected watcher must not disturb the other watchers on the same stream to the member.
	ann.request(&pb.WatchCreateRequest{Key: []byte("z")})
	if response := ann.next(); !response.Created || !strings.Contains(response.CancelReason, "permission denied") {
		t.Errorf("ann's watcher of z gets %v", response)
	}
	// Any change of users makes ann's JWT outdated.
	must(auth.UserAdd(root, &pb.AuthUserAddRequest{Name: "other", Password: "other"}))
	root = loggedIn(t, ctx, conn, "root")
	must(kv.Put(root, &pb.PutRequest{Key: []byte("a")}))
	bob.expect("a")
	ann.expect("a")

	must(auth.UserRevokeRole(root, &pb.AuthUserRevokeRoleRequest{Name: "ann", Role: "ann"}))
	must(kv.Put(loggedIn(t, ctx, conn, "root"), &pb.PutRequest{Key: []byte("a")}))
	bob.expect("a")
	if response := ann.next(); !response.Canceled || len(response.Events) > 0 {
		t.Errorf("without the permission, ann gets %v", response)
	}
}

// TestGrpcProxyNamespace checks the namespace on methods that etcdctl never calls, and on an unknown method.
func TestGrpcProxyNamespace(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours)
	conn := fixture.StartProxy(t, fixture.ServerBinaries(t)[1], []string{m.Endpoint()}, "--namespace=ns/").Dial()
	ctx, must, direct := proxyContext(t), expect.Succeeds(t), m.Client()
	defer direct.Close()
	leases, locks, elections := pb.NewLeaseClient(conn), lockpb.NewLockClient(conn), electionpb.NewElectionClient(conn)
	equal := func(what string, got any, want string) {
		t.Helper()
		if text := fmt.Sprintf("%s", got); text != want {
			t.Errorf("%s: got %s, want %s", what, text, want)
		}
	}
	stored := func() (keys []string) {
		for _, kv := range fixture.MustGet(t, direct, "").Kvs {
			keys = append(keys, string(kv.Key)+"="+string(kv.Value))
		}
		return keys
	}
	must(leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: 1, TTL: 600}))
	// These keys have the same names as the namespaced keys, but lie outside the namespace.
	must(direct.Put(ctx, "e/1", "outside", clientv3.WithLease(1)))
	must(direct.Put(ctx, "l/1", "outside"))

	lock, err := locks.Lock(ctx, &lockpb.LockRequest{Name: []byte("l"), Lease: 1})
	must(lock, err)
	equal("the key of the lock", lock.Key, "l/1")
	lease, err := leases.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: 1, Keys: true})
	must(lease, err)
	equal("the keys of the lease", lease.Keys, "[l/1]")
	won, err := elections.Campaign(ctx, &electionpb.CampaignRequest{Name: []byte("e"), Lease: 1})
	must(won, err)
	equal("the leader's name and key", [][]byte{won.Leader.Name, won.Leader.Key}, "[e e/1]")
	must(elections.Proclaim(ctx, &electionpb.ProclaimRequest{Leader: won.Leader, Value: []byte("inside")}))
	equal("the stored keys", stored(), "[e/1=outside l/1=outside ns/e/1=inside ns/l/1=]")
	leader, err := elections.Leader(ctx, &electionpb.LeaderRequest{Name: []byte("e")})
	must(leader, err)
	equal("the leader", [][]byte{leader.Kv.Key, leader.Kv.Value}, "[e/1 inside]")
	observer, err := elections.Observe(ctx, &electionpb.LeaderRequest{Name: []byte("e")})
	must(observer, err)
	leader, err = observer.Recv()
	must(leader, err)
	equal("the observed leader", [][]byte{leader.Kv.Key, leader.Kv.Value}, "[e/1 inside]")

	ranges, err := pb.NewKVClient(conn).RangeStream(ctx, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
	must(ranges, err)
	var streamed []string
	for part, err := ranges.Recv(); err != io.EOF; part, err = ranges.Recv() {
		must(part, err)
		for _, kv := range part.RangeResponse.Kvs {
			streamed = append(streamed, string(kv.Key)+"="+string(kv.Value))
		}
	}
	equal("the streamed keys", streamed, "[e/1=inside l/1=]")

	must(locks.Unlock(ctx, &lockpb.UnlockRequest{Key: lock.Key}))
	must(elections.Resign(ctx, &electionpb.ResignRequest{Leader: won.Leader}))
	equal("the keys that remain", stored(), "[e/1=outside l/1=outside]")

	// With the member down, this status can only come from the proxy itself.
	m.Kill()
	err = conn.Invoke(ctx, "/etcdserverpb.KV/Future", &pb.RangeRequest{Key: []byte("e/1")}, &pb.RangeResponse{})
	if status.Code(err) != codes.Unimplemented {
		t.Errorf("an unknown method gets %v", err)
	}
}

// TestGrpcProxyNamespaceHidesOtherKeys calls the administrative methods that could reveal a key or a value.
func TestGrpcProxyNamespaceHidesOtherKeys(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours)
	proxy := fixture.ServerBinaries(t)[1]
	conn := fixture.StartProxy(t, proxy, []string{m.Endpoint()}, "--namespace=ns/").Dial()
	open := fixture.StartProxy(t, proxy, []string{m.Endpoint()}).Dial()
	ctx, must := proxyContext(t), expect.Succeeds(t)
	call := func(conn *grpc.ClientConn, method string) error {
		stream := expect.ResultOf(conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, method))(t)
		must(nil, stream.SendMsg(&emptypb.Empty{}))
		return stream.RecvMsg(&emptypb.Empty{})
	}
	const maintenance, cluster = "/etcdserverpb.Maintenance/", "/etcdserverpb.Cluster/"
	for _, method := range []string{maintenance + "Snapshot", maintenance + "Hash", maintenance + "HashKV",
		cluster + "MemberAdd", cluster + "MemberUpdate", "/quorate.v1.Explorer/Overview"} {
		if err := call(conn, method); !strings.Contains(harness.Error(err), "--namespace") {
			t.Errorf("%s with a namespace: %v", method, err)
		}
		if err := call(open, method); status.Code(err) == codes.Unimplemented {
			t.Errorf("%s without a namespace: %v", method, err)
		}
	}
	for _, method := range []string{maintenance + "Status", maintenance + "Alarm", cluster + "MemberList"} {
		must(nil, call(conn, method))
	}

	auth := pb.NewAuthClient(conn)
	must(auth.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: "r"}))
	for _, keys := range []string{"a", "a ns/", "n o", "ns/a", "ns/b z", "ns0 \x00"} {
		key, end, _ := strings.Cut(keys, " ")
		must(auth.RoleGrantPermission(ctx, &pb.AuthRoleGrantPermissionRequest{Name: "r",
			Perm: &authpb.Permission{Key: []byte(key), RangeEnd: []byte(end)}}))
	}
	var listed []string
	for _, permission := range expect.ResultOf(auth.RoleGet(ctx, &pb.AuthRoleGetRequest{Role: "r"}))(t).Perm {
		listed = append(listed, string(permission.Key))
	}
	if got := strings.Join(listed, " "); got != "n ns/a ns/b" {
		t.Errorf("the role has permissions that start at %s", got)
	}
}

// TestGrpcProxyProgressAfterHistory requests progress just before creating a watcher at an old revision. A progress
// notification that arrives after the creation must not overtake that watcher's old events.
func TestGrpcProxyProgressAfterHistory(t *testing.T) {
	harness.Parallel(t)
	const rounds, writes = 20, 5
	m := harness.Launch(t, harness.Ours)
	conn := fixture.StartProxy(t, fixture.ServerBinaries(t)[1], []string{m.Endpoint()}).Dial()
	ctx := proxyContext(t)
	for range writes {
		expect.Succeeds(t)(pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("old")}))
	}
	for range rounds {
		ctx, cancel := context.WithCancel(ctx)
		watch := openProxyWatch(t, ctx, conn).create("k")
		watch.requestProgress()
		watch.request(&pb.WatchCreateRequest{Key: []byte("old"), StartRevision: 1})
		for isCreated, events := false, 0; events < writes; {
			response := watch.next()
			if isCreated && len(response.Events) == 0 {
				t.Fatalf("progress to revision %d after %d of %d events", response.Header.Revision, events, writes)
			}
			isCreated = isCreated || response.Created
			events += len(response.Events)
		}
		cancel()
	}
}

// TestGrpcProxyCreateWithBacklog checks that new watchers start immediately even if their client has a backlog of
// unread events.
func TestGrpcProxyCreateWithBacklog(t *testing.T) {
	harness.Parallel(t)
	const writes, added = 40, 3
	m := harness.Launch(t, harness.Ours)
	p := fixture.StartProxy(t, fixture.ServerBinaries(t)[1], []string{m.Endpoint()})
	ctx, kv := proxyContext(t), pb.NewKVClient(p.Dial())
	// A fixed window keeps the client's library from buffering the events.
	watch := openProxyWatch(t, ctx, p.Dial(grpc.WithStaticStreamWindowSize(1<<16))).create("big")
	quick := openProxyWatch(t, ctx, p.Dial()).create("big")
	for range writes {
		expect.Succeeds(t)(kv.Put(ctx, &pb.PutRequest{Key: []byte("big"), Value: make([]byte, 100_000)}))
		quick.expect("big")
	}
	// Expect one watcher for the proxy's leader check, and one for each client.
	expect.Eventually(t, "the slow client has a backlog", func() bool { return observe.WatchersOf(t, m) == 3 })
	for n := range added {
		watch.request(&pb.WatchCreateRequest{Key: []byte(fmt.Sprint("k", n))})
	}
	expect.Eventually(t, "the watchers are created", func() bool { return observe.WatchersOf(t, m) == 3+added })
	last := fmt.Sprint("k", added-1)
	expect.Succeeds(t)(kv.Put(ctx, &pb.PutRequest{Key: []byte(last)}))
	for {
		if events := watch.next().Events; len(events) > 0 && string(events[0].Kv.Key) == last {
			return
		}
	}
}

// TestGrpcProxyFragments runs two watchers with fragmented responses on one stream. No other response may arrive
// between the fragments of a response, because etcd's client would drop it.
func TestGrpcProxyFragments(t *testing.T) {
	harness.Parallel(t)
	const keys = 8
	m := harness.Launch(t, harness.Ours, "--max-request-bytes=500000")
	conn := fixture.StartProxy(t, fixture.ServerBinaries(t)[1], []string{m.Endpoint()}).Dial()
	ctx, kv := proxyContext(t), pb.NewKVClient(conn)
	for n := range keys {
		expect.Succeeds(t)(kv.Put(ctx, &pb.PutRequest{Key: []byte(fmt.Sprint("k", n)), Value: make([]byte, 400_000)}))
	}
	watch := openProxyWatch(t, ctx, conn)
	for _, end := range []string{"l", "m"} {
		watch.request(&pb.WatchCreateRequest{Key: []byte("k"), RangeEnd: []byte(end), StartRevision: 1, Fragment: true})
	}
	previous, fragments := &pb.WatchResponse{}, 0
	for events := 0; events < 2*keys; {
		response := watch.next()
		if previous.Fragment {
			fragments++
			if response.WatchId != previous.WatchId {
				t.Fatalf("a response of watcher %d is between fragments of watcher %d", response.WatchId, previous.WatchId)
			}
		}
		previous, events = response, events+len(response.Events)
	}
	if fragments == 0 {
		t.Error("no response was split")
	}
}
