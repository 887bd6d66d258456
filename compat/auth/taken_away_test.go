package auth

import (
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/kvop"
)

// withEachToken runs a test on a member with simple tokens and on one with JWTs, each directly and through the gRPC proxy.
func withEachToken(t *testing.T, test func(t *testing.T, c *apicase.C, endpoint string)) {
	for _, name := range []string{"simple/member", "simple/proxy", "jwt/member", "jwt/proxy"} {
		t.Run(name, func(t *testing.T) {
			harness.Parallel(t)
			tokens, route, _ := strings.Cut(name, "/")
			if tokens == "jwt" {
				tokens, _, _ = writeSigningKeys(t, "HS256")
			}
			c := apicase.NewCaller(t, harness.Launch(t, harness.Ours, "--bcrypt-cost=4", "--auth-token="+tokens))
			endpoint := c.M.Endpoint()
			if route == "proxy" {
				endpoint = fixture.StartProxy(t, fixture.ServerBinaries(t)[1], []string{endpoint}).Address
			}
			test(t, c, endpoint)
		})
	}
}

// TestEmptyPasswordIsNoPassword also logs in with a zero byte, which bcrypt takes for the empty password.
func TestEmptyPasswordIsNoPassword(t *testing.T) {
	harness.Parallel(t)
	c := apicase.NewCaller(t, harness.Launch(t, harness.Ours, fixture.CheapBcrypt...))
	for _, name := range []string{"root", "ann"} {
		expect.Succeeds(t)(c.Auth().UserAdd(c.Ctx, &pb.AuthUserAddRequest{Name: name}))
	}
	for _, step := range []string{"user grant root root", "user passwd root"} {
		c.Prepare(step)
		if _, err := c.Auth().AuthEnable(c.Ctx, &pb.AuthEnableRequest{}); !strings.Contains(harness.Error(err), "no password") {
			t.Fatalf("auth enable after %q: %v", step, err)
		}
	}
	c.Prepare("user passwd root root!", "auth enable")
	for _, password := range []string{"", "\x00"} {
		_, err := c.Auth().Authenticate(c.Ctx, &pb.AuthenticateRequest{Name: "ann", Password: password})
		if !strings.Contains(harness.Error(err), "authentication failed") {
			t.Errorf("a login with %q: %v", password, err)
		}
	}
	c.As("root", func() { c.Prepare("user passwd ann ann!") })
	c.As("ann", func() {})
}

// TestCertificateNeedsNoPassword has a root with an empty password, whose watch a new password does not end.
func TestCertificateNeedsNoPassword(t *testing.T) {
	harness.Parallel(t)
	c, s, url := launchWithCertificates(t)
	root := expect.ResultOf(clientv3.New(clientv3.Config{Endpoints: []string{url}, TLS: s.Config("cn-root"), Logger: zap.NewNop()}))(t)
	defer root.Close()
	ctx, must := t.Context(), expect.Succeeds(t)
	must(c.Client().UserChangePassword(ctx, "root", ""))
	must(root.AuthDisable(ctx))
	must(root.AuthEnable(ctx))
	// Unlike the Go client's watch, this stream does not resume.
	stream := expect.ResultOf(pb.NewWatchClient(root.ActiveConnection()).Watch(ctx))(t)
	must(nil, stream.Send(watchOf("k")))
	must(stream.Recv())
	must(root.UserChangePassword(ctx, "root", "new"))
	must(root.Put(ctx, "k", "v"))
	if response, err := stream.Recv(); len(response.GetEvents()) != 1 {
		t.Errorf("the watch received %v, %v", response, err)
	}
}

func watchOf(key string) *pb.WatchRequest {
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte(key)}}}
}

// expectUnavailable reads a stream to its end, and fails for an event with the value "forbidden".
func expectUnavailable(t *testing.T, stream pb.Watch_WatchClient) {
	t.Helper()
	for {
		response, err := stream.Recv()
		if status.Code(err) == codes.Unavailable {
			return
		}
		if err != nil || response.Canceled || strings.Contains(response.String(), "forbidden") {
			t.Fatalf("the watch received %.200v, %v", response, err)
		}
	}
}

// TestNewPasswordEndsWatches sets ann's password again, which her Go client survives, and then sets another one.
func TestNewPasswordEndsWatches(t *testing.T) {
	harness.Parallel(t)
	withEachToken(t, func(t *testing.T, c *apicase.C, endpoint string) {
		c.Guarded("role grant r rw a")
		ann := expect.ResultOf(clientv3.New(clientv3.Config{
			Endpoints: []string{endpoint}, Username: "ann", Password: "ann!", Logger: zap.NewNop()}))(t)
		defer ann.Close()
		events := ann.Watch(c.Ctx, "a", clientv3.WithCreatedNotify())
		<-events
		next := func() clientv3.WatchResponse {
			for {
				if response, isOpen := <-events; !isOpen || !response.IsProgressNotify() && !response.Created {
					return response
				}
			}
		}
		// The idle watcher must not resume at a compacted revision.
		c.As("root", func() {
			c.Put("x=1", "x=2")
			revision := expect.ResultOf(c.KV.Put(c.Ctx, &pb.PutRequest{Key: []byte("x")}))(t).Header.Revision
			expect.Succeeds(t)(c.KV.Compact(c.Ctx, &pb.CompactionRequest{Revision: revision}))
			c.Prepare("user passwd ann ann!")
		})
		c.As("root", func() { c.Put("a=permitted") })
		if response := next(); len(response.Events) != 1 {
			t.Fatalf("with the same password, the watcher gets %+v, %v", response, response.Err())
		}

		withoutTLS := grpc.WithTransportCredentials(insecure.NewCredentials())
		conn := expect.ResultOf(grpc.NewClient(strings.TrimPrefix(endpoint, "http://"), withoutTLS))(t)
		defer conn.Close()
		plain := expect.ResultOf(pb.NewWatchClient(conn).Watch(fixture.WithToken(c.Ctx, c.Login("ann", "ann!"))))(t)
		c.Must(plain.Send(watchOf("a")))
		expect.Succeeds(t)(plain.Recv())
		c.As("root", func() { c.Prepare("user passwd ann other") })
		c.As("root", func() { c.Put("a=forbidden") })
		expectUnavailable(t, plain)
		if response := next(); !strings.Contains(harness.Error(response.Err()), "authentication failed") {
			t.Errorf("with another password, the watcher gets %+v, %v", response, response.Err())
		}
	})
}

// TestNewPasswordEndsWaitingCalls also checks that the ended waiter does not block the lock's queue.
func TestNewPasswordEndsWaitingCalls(t *testing.T) {
	harness.Parallel(t)
	c := startLongCalls(t, harness.Ours)
	c.As("root", func() { c.Prepare("user passwd ann ann!") })
	for name, err := range map[string]error{"observer": <-c.observerEnd, "lock": (<-c.waiter).Err} {
		if status.Code(err) != codes.Unavailable {
			t.Errorf("the %s ended with %v", name, err)
		}
	}
	c.As("ann", func() {
		c.Present("s/lock/2", false)
		c.Unlock("s/lock/1")
		c.Must((<-c.Lock(c.Ctx, "s/lock", 2)).Err)
	})
}

// TestTokenOfDeletedUserPermitsNothing makes the requests that need neither a role nor a key.
func TestTokenOfDeletedUserPermitsNothing(t *testing.T) {
	harness.Parallel(t)
	options, _, _ := writeSigningKeys(t, "HS256")
	for _, tokens := range []string{"simple", options} {
		c := apicase.NewCaller(t, harness.Launch(t, harness.Ours, "--bcrypt-cost=4", "--auth-token="+tokens))
		c.Grants(1)
		c.Guarded()
		ctx := fixture.WithToken(c.Ctx, c.Login("bob", "bob!"))
		for _, step := range []string{"user add other", "user delete bob", "user add bob"} {
			c.As("root", func() { c.Prepare(step) })
			errs := map[string]error{}
			_, errs["grant"] = c.Lease.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 600})
			_, errs["TTL"] = c.Lease.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: 1})
			_, errs["members"] = c.Cluster.MemberList(ctx, &pb.MemberListRequest{})
			_, errs["status"] = c.Maint.Status(ctx, &pb.StatusRequest{})
			renewals := expect.ResultOf(c.Lease.LeaseKeepAlive(ctx))(t)
			c.Must(renewals.Send(&pb.LeaseKeepAliveRequest{ID: 1}))
			_, errs["renewal"] = renewals.Recv()
			for request, err := range errs {
				if (err == nil) != (step == "user add other") {
					t.Errorf("%.6s: %s after %q: %v", tokens, request, step, err)
				}
			}
		}
	}
}

// TestGrantSetsTheRightsOfItsRange changes a permission whose start key an older permission shares.
func TestGrantSetsTheRightsOfItsRange(t *testing.T) {
	harness.Parallel(t)
	c := apicase.NewCaller(t, harness.Launch(t, harness.Ours, fixture.CheapBcrypt...))
	c.Guarded("role grant r r a", "role grant r rw a b")
	for _, rights := range []string{"r", "rw", "w", "r"} {
		c.As("root", func() { c.Prepare("role grant r " + rights + " a b") })
		c.As("ann", func() {
			_, read := c.KV.Range(c.Ctx, &pb.RangeRequest{Key: []byte("a1")})
			_, written := c.KV.Txn(c.Ctx, kvop.Then(kvop.Del("a1", "")))
			if (read == nil) != strings.Contains(rights, "r") || (written == nil) != strings.Contains(rights, "w") {
				t.Errorf("after a grant of %s, a read gets %v, and a write %v", rights, read, written)
			}
		})
	}
}

// TestUnlockNeedsOnlyWritePermission releases the lock of another user, as in etcd.
func TestUnlockNeedsOnlyWritePermission(t *testing.T) {
	harness.Parallel(t)
	c := apicase.NewCaller(t, harness.Launch(t, harness.Ours, fixture.CheapBcrypt...))
	c.Grants(1)
	c.Must((<-c.Lock(c.Ctx, "l", 1)).Err)
	c.Guarded("role grant r w l/ l0")
	c.As("ann", func() { c.Unlock("l/1") })
	c.As("root", func() { c.Present("l/1", false) })
}
