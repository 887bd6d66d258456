package auth

import (
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	epb "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/observe"
)

// longCalls are the streaming and blocking calls of user ann, on a member whose signed tokens become outdated with
// every change of users or roles. Root holds the lock "s/lock" and leads the election "s/election".
type longCalls struct {
	*apicase.C
	watch       *apicase.W
	leaders     chan *epb.LeaderResponse
	observerEnd chan error
	waiter      chan apicase.CallResult
}

func startLongCalls(t *testing.T, kind harness.Kind) *longCalls {
	options, _, _ := writeSigningKeys(t, "HS256")
	c := &longCalls{C: apicase.NewCaller(t, harness.Launch(t, kind, "--bcrypt-cost=4", "--auth-token="+options))}
	c.Guarded("role grant r rw s/ s0")
	c.As("root", func() {
		c.Grants(1, 2)
		c.Said("lock", c.Lock(c.Ctx, "s/lock", 1))
		c.Said("campaign", c.Campaign(c.Ctx, "s/election", 1, "first"))
	})
	c.As("ann", func() {
		c.watch = c.Watch(&pb.WatchCreateRequest{Key: []byte("s/key")})
		c.leaders, c.observerEnd = c.Observer(c.Ctx, "s/election")
		c.Observed(c.leaders)
		c.waiter = c.Lock(c.Ctx, "s/lock", 2)
		c.Present("s/lock/2", true)
	})
	return c
}

// TestLongCallsOutliveTheirToken changes another role: streams go on, as in etcd. A waiting lock is
// granted too, where etcd fails it for its outdated token.
func TestLongCallsOutliveTheirToken(t *testing.T) {
	harness.Parallel(t)
	for _, kind := range []harness.Kind{harness.Real, harness.Ours} {
		t.Run(kind.String(), func(t *testing.T) {
			harness.Parallel(t)
			c := startLongCalls(t, kind)
			c.As("root", func() { c.Prepare("role add other") })
			c.As("root", func() {
				c.Put("s/key=after")
				c.Said("campaign", c.Campaign(c.Ctx, "s/election", 1, "second"))
				c.Unlock("s/lock/1")
			})
			if response := c.watch.Next(); response.Canceled || len(response.Events) != 1 {
				t.Errorf("the watch received %v", response)
			}
			select {
			case leader := <-c.leaders:
				if string(leader.Kv.Value) != "second" {
					t.Errorf("the observer received %v", leader)
				}
			case err := <-c.observerEnd:
				t.Errorf("the observer ended: %v", err)
			}
			if result := <-c.waiter; kind == harness.Ours && result.Err != nil {
				t.Errorf("the lock: %v", result.Err)
			}
		})
	}
}

// TestLongCallsEndWithThePermission revokes ann's role. Her calls must end without delivering any further event.
func TestLongCallsEndWithThePermission(t *testing.T) {
	harness.Parallel(t)
	c := startLongCalls(t, harness.Ours)
	c.As("root", func() { c.Prepare("user revoke ann r") })
	for name, reason := range map[string]string{
		"watch":    c.watch.Next().CancelReason,
		"observer": harness.Error(<-c.observerEnd),
		"lock":     harness.Error((<-c.waiter).Err),
	} {
		if !strings.Contains(reason, "etcdserver: permission denied") {
			t.Errorf("the %s ended with %q", name, reason)
		}
	}
}

// A stalledWatch is a stream of user ann whose client has stopped reading. Its watcher 1 is on "s/key".
type stalledWatch struct {
	*apicase.C
	t      *testing.T
	member *harness.Member
	stream pb.Watch_WatchClient
}

func startStalledWatch(t *testing.T) *stalledWatch {
	m := harness.Launch(t, harness.Ours, fixture.CheapBcrypt...)
	c := apicase.NewCaller(t, m)
	c.Guarded("role grant r rw s/ s0", "role add other", "role grant other rw t/ t0", "user grant ann other")
	conn := expect.ResultOf(m.Dial(grpc.WithStaticStreamWindowSize(1 << 16)))(t)
	t.Cleanup(func() { conn.Close() })
	stream := expect.ResultOf(pb.NewWatchClient(conn).Watch(fixture.WithToken(c.Ctx, c.Login("ann", "ann!"))))(t)
	w := &stalledWatch{c, t, m, stream}
	w.create(1, "s/key", 1)
	for range 20 {
		w.put("s/key", strings.Repeat("x", 500_000))
	}
	return w
}

// create adds a watcher, and waits until the member has the given number of watchers.
func (w *stalledWatch) create(id int64, key string, watchers float64) {
	request := &pb.WatchCreateRequest{WatchId: id, Key: []byte(key)}
	w.Must(w.stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: request}}))
	expect.Eventually(w.t, "the watcher exists", func() bool {
		return observe.Scrape(w.member)["etcd_debugging_mvcc_watcher_total"] == watchers
	})
}

func (w *stalledWatch) put(key, value string) {
	w.As("root", func() { expect.Succeeds(w.t)(w.KV.Put(w.Ctx, &pb.PutRequest{Key: []byte(key), Value: []byte(value)})) })
}

// TestCancelledWatcherGetsNoForbiddenEvent revokes a permission while the client does not read. The client then cancels
// the watcher, before the member has checked it again, and uses its ID for a permitted key.
func TestCancelledWatcherGetsNoForbiddenEvent(t *testing.T) {
	harness.Parallel(t)
	w := startStalledWatch(t)
	w.create(3, "t/other", 2)
	w.As("root", func() { w.Prepare("user revoke ann r") })
	w.put("s/key", "forbidden")
	w.put("t/other", "unaffected")
	w.Must(w.stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}))
	w.Must(w.stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: 1}}}))
	w.create(1, "t/key", 2)
	w.create(2, "t/last", 3)
	w.put("t/key", "permitted")
	received := map[string]bool{}
	for !received["permitted"] {
		for _, event := range expect.ResultOf(w.stream.Recv())(t).Events {
			received[string(event.Kv.Value)] = true
		}
	}
	if received["forbidden"] || !received["unaffected"] {
		t.Errorf("received the forbidden event: %t; the unaffected one: %t", received["forbidden"], received["unaffected"])
	}
}

// TestWatchDoesNotPassToANewUserOfTheSameName deletes ann and adds her again before the member has checked her watcher.
func TestWatchDoesNotPassToANewUserOfTheSameName(t *testing.T) {
	harness.Parallel(t)
	w := startStalledWatch(t)
	w.As("root", func() { w.Prepare("user delete ann", "user add ann", "user grant ann r") })
	w.put("s/key", "forbidden")
	expectUnavailable(t, w.stream)
}

// TestGoWatcherAndChangingPermissions checks that a watch of the Go client survives when authentication is enabled, as
// on etcd, and reports a revoked permission as an error. It checks the same through the gRPC proxy.
func TestGoWatcherAndChangingPermissions(t *testing.T) {
	harness.Parallel(t)
	for _, route := range []string{"member", "proxy"} {
		t.Run(route, func(t *testing.T) {
			harness.Parallel(t)
			c := apicase.NewCaller(t, harness.Launch(t, harness.Ours, fixture.CheapBcrypt...))
			endpoint := c.M.Endpoint()
			if route == "proxy" {
				endpoint = fixture.StartProxy(t, fixture.ServerBinaries(t)[1], []string{endpoint}).Address
			}
			watchWhilePermissionsChange(t, c, endpoint)
		})
	}
}

func watchWhilePermissionsChange(t *testing.T, c *apicase.C, endpoint string) {
	ann, err := clientv3.New(clientv3.Config{
		Endpoints: []string{endpoint}, Username: "ann", Password: "ann!", Logger: zap.NewNop()})
	c.Must(err)
	defer ann.Close()
	// Both watchers share one stream. They stay idle while the history is compacted.
	events := ann.Watch(c.Ctx, "a", clientv3.WithCreatedNotify())
	others := ann.Watch(c.Ctx, "b", clientv3.WithCreatedNotify())
	<-events
	<-others
	compact := func() {
		c.Put("x=1", "x=2")
		put, err := c.KV.Put(c.Ctx, &pb.PutRequest{Key: []byte("x")})
		c.Must(err)
		_, err = c.KV.Compact(c.Ctx, &pb.CompactionRequest{Revision: put.Header.Revision})
		c.Must(err)
	}
	next := func(channel clientv3.WatchChan) clientv3.WatchResponse {
		for {
			if response, isOpen := <-channel; !isOpen || !response.IsProgressNotify() {
				return response
			}
		}
	}
	expectEvent := func(when string, channel clientv3.WatchChan, key string) {
		t.Helper()
		c.As("root", func() { c.Put(key + "=1") })
		if response := next(channel); len(response.Events) != 1 {
			t.Fatalf("%s, the watcher of %s gets %+v, %v", when, key, response, response.Err())
		}
	}
	compact()
	c.Guarded("role grant r rw a", "role add s", "role grant s rw b", "user grant ann s")
	expectEvent("after auth enable", events, "a")
	expectEvent("after auth enable", others, "b")

	c.As("root", func() { compact(); c.Prepare("user revoke ann s") })
	if response := next(others); response.Err() == nil || !strings.Contains(response.CancelReason, "permission denied") {
		t.Errorf("one of two watchers lost its permission: %+v, %v", response, response.Err())
	} else if response.CompactRevision != response.Header.Revision+1 {
		t.Errorf("a client that resumes at the compaction could see an event twice: %+v", response)
	}
	expectEvent("after the other watcher was cancelled", events, "a")

	c.As("root", func() { c.Prepare("user revoke ann r") })
	if response := next(events); !strings.Contains(harness.Error(response.Err()), "permission denied") {
		t.Errorf("the last watcher lost its permission: %+v, %v", response, response.Err())
	}
}

// TestGoWatchersSurviveSetupWithJWT enables authentication and goes on adding roles, as a setup script does.
// Each new role invalidates all JWTs, but the watchers of a permitted user must go on.
func TestGoWatchersSurviveSetupWithJWT(t *testing.T) {
	harness.Parallel(t)
	options, _, _ := writeSigningKeys(t, "HS256")
	c := apicase.NewCaller(t, harness.Launch(t, harness.Ours, "--bcrypt-cost=4", "--auth-token="+options))
	ann, err := clientv3.New(clientv3.Config{
		Endpoints: []string{c.M.Endpoint()}, Username: "ann", Password: "ann!", Logger: zap.NewNop()})
	c.Must(err)
	defer ann.Close()
	var channels []clientv3.WatchChan
	for range 200 {
		channels = append(channels, ann.Watch(c.Ctx, "a"))
	}
	c.Guarded("role grant r rw a")
	for _, role := range []string{"x", "y", "z"} {
		c.As("root", func() { c.Prepare("role add " + role) })
	}
	c.As("root", func() { c.Put("a=1") })
	for _, channel := range channels {
		response := <-channel
		for response.IsProgressNotify() {
			response = <-channel
		}
		if len(response.Events) != 1 {
			t.Fatalf("a watcher gets %+v, %v", response, response.Err())
		}
	}
}

// TestGoWatcherAddedDuringSetupWithJWT adds a watcher to a stream of the gRPC proxy that was opened before
// authentication was enabled, while the member waits for the end of the setup. Both watchers must go on.
func TestGoWatcherAddedDuringSetupWithJWT(t *testing.T) {
	harness.Parallel(t)
	options, _, _ := writeSigningKeys(t, "HS256")
	c := apicase.NewCaller(t, harness.Launch(t, harness.Ours, "--bcrypt-cost=4", "--auth-token="+options))
	proxy := fixture.StartProxy(t, fixture.ServerBinaries(t)[1], []string{c.M.Endpoint()})
	ann, err := clientv3.New(clientv3.Config{
		Endpoints: []string{proxy.Address}, Username: "ann", Password: "ann!", Logger: zap.NewNop()})
	c.Must(err)
	defer ann.Close()
	old := ann.Watch(c.Ctx, "a")
	c.Guarded("role grant r rw a")
	added := ann.Watch(c.Ctx, "a")
	c.As("root", func() { c.Put("a=1") })
	for name, channel := range map[string]clientv3.WatchChan{"old": old, "added": added} {
		response := <-channel
		for response.IsProgressNotify() {
			response = <-channel
		}
		if len(response.Events) != 1 {
			t.Errorf("the %s watcher gets %+v, %v", name, response, response.Err())
		}
	}
}
