package failover

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// A stopDelay starts something that a stop must wait for, and returns the function that ends it. The connection is
// the one that has the streams under test.
type stopDelay func(t *testing.T, m *harness.Member, shared *grpc.ClientConn) (end func())

// TestPlannedStopServesStreamsWhileItIsDelayed checks that open-ended streams work for as long as another
// request delays the exit. Their clients cannot reconnect in that time. In a cluster of one member, the streams
// themselves must not delay the exit.
func TestPlannedStopServesStreamsWhileItIsDelayed(t *testing.T) {
	harness.Parallel(t)
	for name, delay := range map[string]stopDelay{
		"incomplete HTTP request": incompleteRequest,
		"lock waiter":             lockWaiter,
		"stalled watcher":         stalledWatcher,
	} {
		t.Run(name, func(t *testing.T) {
			harness.Parallel(t)
			// The request timeout is then 105 s, so it does not end the stop during the test.
			m := harness.Launch(t, harness.Ours, "--election-timeout=50000", "--enable-v2")
			conn := expect.ResultOf(m.Dial())(t)
			defer conn.Close()
			useStreams := openLastingStreams(t, m, conn)
			end := delay(t, m, conn)

			beginStop(t, m)
			time.Sleep(2 * time.Second) // longer than a member takes to end its streams
			if err := useStreams(); err != nil {
				t.Errorf("while the stop is delayed: %v", err)
			}

			end()
			select {
			case <-m.Exited():
			case <-time.After(harness.StopTimeout):
				t.Fatalf("the streams delay the exit\n%s", m.LogTail(20))
			}
		})
	}
}

// TestPlannedStopWaitsForKeepaliveStreams checks that a member of a cluster goes on renewing leases during its stop, so
// that a load balancer has time to notice the closed port. The member exits when the last such stream has ended.
func TestPlannedStopWaitsForKeepaliveStreams(t *testing.T) {
	harness.Parallel(t)
	c := harness.NewCluster(t, false, clusters.Mix("QQQ").Kinds())
	m := c.Members[0]
	m.Flags = neverCampaigns // The request timeout is then 105 s, so it does not end the stop during the test.
	c.Start(c.Members...)
	leases := apicase.NewCaller(t, m).Lease
	lease := expect.ResultOf(leases.LeaseGrant(t.Context(), &pb.LeaseGrantRequest{TTL: 600}))(t).ID
	ctx, endStream := context.WithCancel(t.Context())
	defer endStream()
	stream := expect.ResultOf(leases.LeaseKeepAlive(ctx))(t)
	renew := func() {
		t.Helper()
		_ = stream.Send(&pb.LeaseKeepAliveRequest{ID: lease}) // Recv reports why it failed
		if renewed, err := stream.Recv(); err != nil || renewed.TTL <= 0 {
			t.Fatalf("renewal: %v, %v", renewed, err)
		}
	}
	renew()
	beginStop(t, m)
	time.Sleep(2 * time.Second) // longer than a member takes to end its streams
	renew()
	// After a GOAWAY, this call would need a new connection.
	expect.ResultOf(leases.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: lease}))(t)
	endStream()
	expect.Eventually(t, "the member exits", func() bool { return !m.Running() })
}

// TestPlannedStopAcceptsCallsWhileHTTPDelaysIt checks that a client with a single endpoint can start calls for as long
// as an HTTP/1 request delays the exit. KeepAliveOnce is such a call.
func TestPlannedStopAcceptsCallsWhileHTTPDelaysIt(t *testing.T) {
	harness.Parallel(t)
	for _, kind := range []harness.Kind{harness.Real, harness.Ours} {
		t.Run(kind.String(), func(t *testing.T) {
			harness.Parallel(t)
			m := harness.Launch(t, kind, "--election-timeout=5000") // a request timeout of 15 s
			client := m.Client()
			defer client.Close()
			lease := expect.ResultOf(client.Grant(t.Context(), 600))(t).ID
			defer incompleteRequest(t, m, nil)()

			beginStop(t, m)
			time.Sleep(time.Second) // long enough for a GOAWAY to arrive
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()
			expect.ResultOf(client.KeepAliveOnce(ctx, lease))(t)
			expect.ResultOf(client.Put(ctx, "a", "b"))(t)
		})
	}
}

// TestPlannedStopMovesClientsDespiteAStalledRequest checks that gRPC clients still get to another member without an
// error when an HTTP/1 request uses up the grace period.
func TestPlannedStopMovesClientsDespiteAStalledRequest(t *testing.T) {
	harness.Parallel(t)
	c := harness.NewCluster(t, false, clusters.Mix("QQQ").Kinds())
	c.Start(c.Members...)
	m, client := c.Members[0], c.ClientOf(c.Members...)
	defer incompleteRequest(t, m, nil)()
	var writers sync.WaitGroup
	for range 8 {
		expect.ResultOf(client.Put(t.Context(), "a", "b"))(t)
		writers.Go(func() {
			for m.Running() {
				if _, err := client.Put(t.Context(), "a", "b"); err != nil {
					t.Errorf("a put during the stop: %v", err)
					return
				}
				time.Sleep(time.Millisecond)
			}
		})
	}
	beginStop(t, m)
	writers.Wait()
}

// TestPlannedStopIgnoresFurtherSignals sends more signals while a request delays the stop, and then completes the
// request.
func TestPlannedStopIgnoresFurtherSignals(t *testing.T) {
	harness.Parallel(t)
	for _, kind := range []harness.Kind{harness.Real, harness.Ours} {
		t.Run(kind.String(), func(t *testing.T) {
			harness.Parallel(t)
			m := harness.Launch(t, kind, "--election-timeout=5000") // a request timeout of 15 s
			end := incompleteRequest(t, m, nil)
			beginStop(t, m)
			for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT} {
				if err := syscall.Kill(m.Pid(), signal); err != nil {
					t.Fatal(err)
				}
				select {
				case <-m.Exited():
					t.Fatalf("%v ended the stop\n%s", signal, m.LogTail(10))
				case <-time.After(500 * time.Millisecond):
				}
			}
			end()
			expect.Eventually(t, "the member exits", func() bool { return !m.Running() })
			if !strings.Contains(m.Log(), "closed etcd server") {
				t.Errorf("the stop was not completed\n%s", m.LogTail(10))
			}
		})
	}
}

// TestPlannedStopClosesSilentConnections checks that a connection without a request does not use up the grace period.
func TestPlannedStopClosesSilentConnections(t *testing.T) {
	harness.Parallel(t)
	m, tlsPort := harness.Prepare(t, harness.Ours, "--auto-tls"), harness.FreePort()
	m.Flags = append(m.Flags, "--listen-client-urls="+m.ClientURL()+","+fixture.LocalURL("https", tlsPort))
	harness.MustStart(t, m)
	for _, address := range []string{m.Endpoint(), fmt.Sprintf("127.0.0.1:%d", tlsPort)} {
		conn := expect.ResultOf(net.Dial("tcp", address))(t)
		defer conn.Close()
	}
	if err := m.Stop(); err != nil {
		t.Fatal(err)
	}
	if strings.Contains(m.Log(), "did not finish in time") {
		t.Errorf("the stop waited for a silent connection\n%s", m.LogTail(10))
	}
}

// TestPlannedStopDoesNotWaitForTheMetricsPort stops a member during an incomplete request to its metrics port.
func TestPlannedStopDoesNotWaitForTheMetricsPort(t *testing.T) {
	harness.Parallel(t)
	port := harness.FreePort()
	m := harness.Launch(t, harness.Ours, "--listen-metrics-urls="+fixture.LocalURL("http", port))
	conn := expect.ResultOf(net.Dial("tcp", fmt.Sprintf("127.0.0.1:%d", port)))(t)
	defer conn.Close()
	expect.ResultOf(io.WriteString(conn, "GET /metrics HTTP/1.1\r\nHo"))(t)
	if err := m.Stop(); err != nil {
		t.Fatal(err)
	}
	if strings.Contains(m.Log(), "did not finish in time") {
		t.Errorf("the stop waited for the request\n%s", m.LogTail(10))
	}
}

// beginStop sends SIGTERM and waits until the member has closed its client port.
func beginStop(t *testing.T, m *harness.Member) {
	t.Helper()
	if err := syscall.Kill(m.Pid(), syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	expect.Eventually(t, "the port closes", func() bool {
		probe, err := net.Dial("tcp", m.Endpoint())
		if err == nil {
			probe.Close()
		}
		return err != nil
	})
}

// openLastingStreams opens a keepalive stream, watches over gRPC, JSON and the v2 API, and an Observe call. It returns
// a function that checks them all.
func openLastingStreams(t *testing.T, m *harness.Member, conn *grpc.ClientConn) func() error {
	t.Helper()
	leases := pb.NewLeaseClient(conn)
	lease := expect.ResultOf(leases.LeaseGrant(t.Context(), &pb.LeaseGrantRequest{TTL: 600}))(t).ID
	renewals := expect.ResultOf(leases.LeaseKeepAlive(t.Context()))(t)
	watchers := expect.ResultOf(pb.NewWatchClient(conn).Watch(t.Context()))(t)

	body := strings.NewReader(`{"create_request": {"key": "YQ=="}}`)
	responses := map[string]*http.Response{
		"JSON watch": expect.ResultOf(http.Post(m.ClientURL()+"/v3/watch", "application/json", body))(t),
		"v2 wait":    expect.ResultOf(http.Get(m.ClientURL() + "/v2/keys/a?wait=true"))(t),
	}
	ended := make(chan error, len(responses)+1)
	for name, response := range responses {
		t.Cleanup(func() { response.Body.Close() })
		go func() {
			lines, err := io.ReadAll(response.Body)
			ended <- fmt.Errorf("the %s has ended: %s, %v", name, lines, err)
		}()
	}
	request := &v3electionpb.LeaderRequest{Name: []byte("election")}
	observer := expect.ResultOf(v3electionpb.NewElectionClient(conn).Observe(t.Context(), request))(t)
	go func() {
		_, err := observer.Recv() // nobody campaigns
		ended <- fmt.Errorf("the Observe call has ended: %v", err)
	}()

	use := func() error {
		// Recv reports why a Send failed.
		_ = renewals.Send(&pb.LeaseKeepAliveRequest{ID: lease})
		if renewed, err := renewals.Recv(); err != nil || renewed.TTL <= 0 {
			return fmt.Errorf("renewal: %v, %v", renewed, err)
		}
		_ = watchers.Send(createWatchOf("a"))
		if created, err := watchers.Recv(); err != nil || !created.Created {
			return fmt.Errorf("new watcher: %v, %v", created, err)
		}
		if len(ended) > 0 {
			return <-ended
		}
		return nil
	}
	if err := use(); err != nil {
		t.Fatal(err)
	}
	return use
}

func createWatchOf(key string) *pb.WatchRequest {
	create := &pb.WatchCreateRequest{Key: []byte(key)}
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}
}

// incompleteRequest sends the headers of an HTTP request, but not its body.
func incompleteRequest(t *testing.T, m *harness.Member, _ *grpc.ClientConn) func() {
	conn := expect.ResultOf(net.Dial("tcp", m.Endpoint()))(t)
	const head = "POST /v3/kv/range HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\nExpect: 100-continue\r\n\r\n"
	expect.ResultOf(io.WriteString(conn, head))(t)
	expect.ResultOf(http.ReadResponse(bufio.NewReader(conn), nil))(t).Body.Close()
	return func() { conn.Close() }
}

// lockWaiter lets a Lock call wait on the connection of the streams.
func lockWaiter(t *testing.T, m *harness.Member, shared *grpc.ClientConn) func() {
	client := m.Client()
	defer client.Close()
	request := func() *v3lockpb.LockRequest {
		return &v3lockpb.LockRequest{Name: []byte("lock"), Lease: int64(expect.ResultOf(client.Grant(t.Context(), 600))(t).ID)}
	}
	locks := v3lockpb.NewLockClient(shared)
	expect.ResultOf(locks.Lock(t.Context(), request()))(t)
	ctx, cancel := context.WithCancel(t.Context())
	second := request()
	go func() { _, _ = locks.Lock(ctx, second) }() // it is cancelled
	expect.Eventually(t, "the second call waits", func() bool { return fixture.CountKeys(client, "lock") == 2 })
	return cancel
}

// A pausedConn delivers nothing while its gate is locked.
type pausedConn struct {
	net.Conn
	gate *sync.RWMutex
}

func (c pausedConn) Read(buffer []byte) (int, error) {
	n, err := c.Conn.Read(buffer)
	c.gate.RLock()
	defer c.gate.RUnlock()
	return n, err
}

// stalledWatcher opens a watch on a connection of its own, and stops reading from that connection.
func stalledWatcher(t *testing.T, m *harness.Member, _ *grpc.ClientConn) func() {
	var gate sync.RWMutex
	conn := expect.ResultOf(m.Dial(grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", m.Endpoint())
		return pausedConn{conn, &gate}, err
	})))(t)
	t.Cleanup(func() { conn.Close() })
	watchers := expect.ResultOf(pb.NewWatchClient(conn).Watch(t.Context()))(t)
	if err := watchers.Send(createWatchOf("a")); err != nil {
		t.Fatal(err)
	}
	expect.ResultOf(watchers.Recv())(t)
	gate.Lock()
	resume := sync.OnceFunc(gate.Unlock)
	t.Cleanup(resume)
	return resume
}

// An etcd leader must accept the heartbeat responses in which a member announces its stop.
func TestPlannedStopKeepsTheQuorumOfAnEtcdLeader(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, clusters.Mix("EQ").Kinds())
	leader, follower := c.Members[0], c.Members[1]
	c.MoveLeader(leader)
	client := c.ClientOf(leader)
	defer incompleteRequest(t, follower, nil)()
	beginStop(t, follower)
	for range 20 {
		expect.ResultOf(client.Get(t.Context(), "a"))(t) // a linearizable read needs a heartbeat response
	}
}

func TestPlannedStopAvoidsAStoppingSuccessor(t *testing.T) {
	harness.Parallel(t)
	c := harness.NewCluster(t, false, clusters.Mix("QQQ").Kinds())
	leader, preferred, remaining := c.Members[0], c.Members[1], c.Members[2]
	preferred.Flags = append(preferred.Flags, "--leader-priority=1")
	c.Start(c.Members...)
	c.MoveLeader(remaining)
	c.MoveLeader(leader)
	client := c.ClientOf(leader)
	defer incompleteRequest(t, preferred, nil)()
	beginStop(t, preferred)
	for range 200 {
		expect.ResultOf(client.Get(t.Context(), "a"))(t) // each read asks for heartbeat responses
	}
	term := expect.ResultOf(remaining.Status())(t).RaftTerm
	beginStop(t, leader)
	<-leader.Exited()
	if status := expect.ResultOf(remaining.Status())(t); status.Leader != status.Header.MemberId || status.RaftTerm != term+1 {
		t.Errorf("the remaining member must lead in term %d, but its status is %v", term+1, status)
	}
}
