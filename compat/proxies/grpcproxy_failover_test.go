package proxies

import (
	"context"
	"fmt"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	electionpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	lockpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// proxyContext returns a context with a timeout, so that a hanging call fails the test.
func proxyContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// proxyWatch is a watch stream that is not resumed when it ends.
type proxyWatch struct {
	t      *testing.T
	stream pb.Watch_WatchClient
}

func openProxyWatch(t *testing.T, ctx context.Context, conn *grpc.ClientConn) proxyWatch {
	t.Helper()
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	expect.Succeeds(t)(stream, err)
	return proxyWatch{t, stream}
}

// request sends a watch create request without waiting for the response.
func (w proxyWatch) request(create *pb.WatchCreateRequest) {
	w.t.Helper()
	expect.Succeeds(w.t)(nil, w.stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}))
}

func (w proxyWatch) requestProgress() {
	w.t.Helper()
	progress := &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}
	expect.Succeeds(w.t)(nil, w.stream.Send(&pb.WatchRequest{RequestUnion: progress}))
}

func (w proxyWatch) next() *pb.WatchResponse {
	w.t.Helper()
	response, err := w.stream.Recv()
	expect.Succeeds(w.t)(response, err)
	return response
}

// create adds a watcher for future changes of a key.
func (w proxyWatch) create(key string) proxyWatch {
	w.t.Helper()
	w.request(&pb.WatchCreateRequest{Key: []byte(key)})
	if response := w.next(); !response.Created || response.Canceled {
		w.t.Fatalf("the watcher of %s is not created: %v", key, response)
	}
	return w
}

// expect fails the test unless the next response has exactly one event, for this key.
func (w proxyWatch) expect(key string) {
	w.t.Helper()
	if response := w.next(); len(response.Events) != 1 || string(response.Events[0].Kv.Key) != key {
		w.t.Fatalf("expected an event of %s, got %v", key, response)
	}
}

// memberBehind returns the member that the proxy uses now.
func memberBehind(t *testing.T, ctx context.Context, c *harness.Cluster, conn *grpc.ClientConn) *harness.Member {
	t.Helper()
	response, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte("k")})
	expect.Succeeds(t)(response, err)
	for _, m := range c.Running() {
		if c.MustID(m) == response.Header.MemberId {
			return m
		}
	}
	t.Fatalf("no member has the id %x", response.Header.MemberId)
	return nil
}

// TestGrpcProxySkipsLearners lists a learner after each voter in the endpoints. When the current voter fails, the proxy
// must skip the learner without any client seeing the learner's error.
func TestGrpcProxySkipsLearners(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, clusters.Mix("QQQ").Kinds(), "--strict-reconfig-check=false")
	learner := c.Join(harness.Real, true)
	alias := strings.Replace(learner.Endpoint(), "127.0.0.1", "localhost", 1)
	p := fixture.StartProxy(t, fixture.ServerBinaries(t)[1], []string{c.Members[0].Endpoint(), learner.Endpoint(), c.Members[1].Endpoint(), alias})
	ctx, conn, must := proxyContext(t), p.Dial(), expect.Succeeds(t)
	c.MoveLeader(c.Members[2])
	watch := openProxyWatch(t, ctx, conn).create("k")
	memberBehind(t, ctx, c, conn).Kill()
	expect.Eventually(t, "a call succeeds", func() bool {
		_, err := pb.NewLeaseClient(conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 600})
		// A call may still be sent on the connection to the member that was killed.
		if err != nil && (status.Code(err) != codes.Unavailable || strings.Contains(err.Error(), "learner")) {
			t.Fatal(err)
		}
		return err == nil
	})
	must(pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("k")}))
	watch.expect("k")
}

// repairingMember is a mock member that can be switched into repair. It then rejects calls as a learner does, and its
// open streams go silent. A real repair finishes too quickly to test.
type repairingMember struct {
	pb.UnimplementedKVServer
	pb.UnimplementedWatchServer
	pb.UnimplementedClusterServer
	clientURLs  []string
	isRepairing atomic.Bool
}

func (m *repairingMember) refusal() error {
	if m.isRepairing.Load() {
		return rpctypes.ErrGRPCNotSupportedForLearner
	}
	return nil
}

func (m *repairingMember) Txn(context.Context, *pb.TxnRequest) (*pb.TxnResponse, error) {
	return &pb.TxnResponse{Header: &pb.ResponseHeader{Revision: 1}}, m.refusal()
}

// MemberList responds during the repair too, so that only the proxy's periodic check can notice it.
func (m *repairingMember) MemberList(context.Context, *pb.MemberListRequest) (*pb.MemberListResponse, error) {
	return &pb.MemberListResponse{Members: []*pb.Member{{Name: "all", ClientURLs: m.clientURLs}}}, nil
}

func (m *repairingMember) Watch(stream pb.Watch_WatchServer) error {
	if err := m.refusal(); err != nil {
		return err
	}
	for {
		request, err := stream.Recv()
		if err != nil {
			return err
		}
		if create := request.GetCreateRequest(); create != nil {
			created := &pb.WatchResponse{Header: &pb.ResponseHeader{Revision: 1}, WatchId: create.WatchId, Created: true}
			if err := stream.Send(created); err != nil {
				return err
			}
		}
	}
}

// TestGrpcProxyMemberUnderRepair checks that the proxy discovers a second member by auto-sync, logs the changed
// endpoints, and moves a watch to that member when the first member starts a repair.
func TestGrpcProxyMemberUnderRepair(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	expect.Succeeds(t)(listener, err)
	address := listener.Addr().String()
	repairing := &repairingMember{clientURLs: []string{m.ClientURL(), "http://" + address}}
	server := grpc.NewServer()
	pb.RegisterKVServer(server, repairing)
	pb.RegisterWatchServer(server, repairing)
	pb.RegisterClusterServer(server, repairing)
	go server.Serve(listener)
	t.Cleanup(server.Stop)

	p := fixture.StartProxy(t, fixture.ServerBinaries(t)[1], []string{address}, "--endpoints-auto-sync-interval=100ms")
	p.Until(fmt.Sprintf(`"auto-sync added an endpoint","endpoint":%q`, m.ClientURL()))
	watch := openProxyWatch(t, proxyContext(t), p.Dial()).create("k")
	if log, _ := os.ReadFile(p.Log); strings.Contains(string(log), "switching to another member") {
		t.Fatal("auto-sync has moved the proxy away from a member that is still listed")
	}
	repairing.isRepairing.Store(true)
	client := m.Client()
	defer client.Close()
	fixture.MustPut(t, client, "k", "v")
	watch.expect("k")
	p.Until(fmt.Sprintf(`"auto-sync removed an endpoint","endpoint":%q`, address))
}

// TestGrpcProxyStreamsMove partitions the current member from its peers but not from the proxy. Watches and lease
// renewals must continue on another member, and calls that only the client can retry must fail.
func TestGrpcProxyStreamsMove(t *testing.T) {
	harness.Parallel(t)
	for _, namespace := range []string{"", "ns/"} {
		t.Run("namespace="+namespace, func(t *testing.T) {
			harness.Parallel(t)
			c := harness.LaunchCluster(t, true, clusters.Mix("QQQ").Kinds())
			p := fixture.StartProxy(t, fixture.ServerBinaries(t)[1], harness.Endpoints(c.Members), "--namespace="+namespace)
			ctx, conn, must := proxyContext(t), p.Dial(), expect.Succeeds(t)
			kv, leases, locks := pb.NewKVClient(conn), pb.NewLeaseClient(conn), lockpb.NewLockClient(conn)
			used := memberBehind(t, ctx, c, conn)
			// Move leadership away first, so that the proxy has to fail over only once.
			c.MoveLeader(c.Others(used)[0])
			for id := range int64(2) {
				must(leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: id + 1, TTL: 600}))
			}
			watch := openProxyWatch(t, ctx, conn).create("k")
			renewals, err := leases.LeaseKeepAlive(ctx)
			must(renewals, err)
			must(nil, renewals.Send(&pb.LeaseKeepAliveRequest{ID: 1}))
			must(renewals.Recv())
			elections := electionpb.NewElectionClient(conn)
			must(elections.Campaign(ctx, &electionpb.CampaignRequest{Name: []byte("e"), Lease: 1}))
			observer, err := elections.Observe(ctx, &electionpb.LeaderRequest{Name: []byte("e")})
			must(observer, err)
			must(observer.Recv())
			must(locks.Lock(ctx, &lockpb.LockRequest{Name: []byte("l"), Lease: 1}))
			waited := make(chan error, 1)
			go func() {
				_, err := locks.Lock(ctx, &lockpb.LockRequest{Name: []byte("l"), Lease: 2})
				waited <- err
			}()
			expect.Eventually(t, "a second client waits for the lock", func() bool {
				keys, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte("l/"), RangeEnd: []byte("l0")})
				return err == nil && keys.Count == 2
			})

			used = memberBehind(t, ctx, c, conn)
			c.Net.Isolate(used, harness.Link{Cut: true})
			if _, err := observer.Recv(); status.Code(err) != codes.Unavailable {
				t.Errorf("the observer ends with %v", err)
			}
			must(nil, renewals.Send(&pb.LeaseKeepAliveRequest{ID: 1}))
			renewed, err := renewals.Recv()
			if err != nil || renewed.TTL <= 0 || renewed.Header.MemberId == c.MustID(used) {
				t.Errorf("the renewal gets %v, %v", renewed, err)
			}
			demanding := openProxyWatch(t, clientv3.WithRequireLeader(ctx), conn).create("k")
			must(kv.Put(ctx, &pb.PutRequest{Key: []byte("k")}))
			watch.expect("k")
			demanding.expect("k")
			if err := <-waited; status.Code(err) != codes.Unavailable {
				t.Errorf("the wait for the lock ends with %v", err)
			}
		})
	}
}
