package auth

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// TestLimitsAffectOnlyTheirUserAndPrefix lets one user far exceed a rate limit, and fills a prefix to its quota. Other
// users must be unaffected, the same user's locks and leases must keep working, and a changed limits file must take
// effect.
func TestLimitsAffectOnlyTheirUserAndPrefix(t *testing.T) {
	harness.Parallel(t)
	file := fixture.WriteFile(t, filepath.Join(t.TempDir(), "limits.yaml"), `
users:
- users: [ann]
  requestsPerSecond: 20
prefixes:
- {prefix: /full/, keys: 2, bytes: 1Ki}
`)
	m := harness.Launch(t, harness.Ours, append([]string{"--limits=" + file}, fixture.CheapBcrypt...)...)
	c := apicase.NewCaller(t, m)
	c.Guarded("role grant r rw / 0", "user grant bob r")
	t.Run("users", func(t *testing.T) {
		token := c.Login("ann", "ann!")
		put := func(token string) error {
			_, err := c.KV.Put(fixture.WithToken(c.Ctx, token), &pb.PutRequest{Key: []byte("/a")})
			return err
		}
		var good, refused atomic.Int64
		ctx, stop := context.WithCancel(c.Ctx)
		var all sync.WaitGroup
		for range 40 {
			all.Go(func() {
				for ctx.Err() == nil {
					err := put(token)
					switch {
					case err == nil:
						good.Add(1)
					case strings.HasSuffix(err.Error(), "etcdserver: too many requests"):
						refused.Add(1)
						time.Sleep(10 * time.Millisecond)
					default:
						t.Error(err)
						return
					}
				}
			})
		}
		begun := time.Now()
		for refused.Load() < 50 {
			time.Sleep(10 * time.Millisecond)
		}
		bob := c.Login("bob", "bob!")
		for range 100 {
			if err := put(bob); err != nil {
				t.Error(err)
			}
		}
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{m.Endpoint()}, Username: "ann", Password: "ann!"})
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		stalls := harness.WatchStalls(t)
		session, err := concurrency.NewSession(client, concurrency.WithTTL(4))
		if err != nil {
			t.Fatal(err)
		}
		for range 20 {
			mutex := concurrency.NewMutex(session, "/lock")
			if err := mutex.Lock(c.Ctx); err != nil {
				t.Fatal(err)
			}
			if err := mutex.Unlock(c.Ctx); err != nil {
				t.Fatal(err)
			}
			if _, err := client.Status(c.Ctx, m.Endpoint()); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(5 * time.Second)
		select {
		case <-session.Done():
			stalls.Timing().Errorf("the lease has expired")
		default:
		}
		took := time.Since(begun).Seconds()
		stop()
		all.Wait()
		// Allow two extra seconds' worth of requests: one second from the burst allowance, and one from the queue.
		if most := 20*(took+2) + 40; float64(good.Load()) > most {
			t.Errorf("%d puts in %.1f s", good.Load(), took)
		}
	})
	t.Run("prefixes", func(t *testing.T) {
		ask := func(r *pb.PutRequest) string {
			_, err := c.KV.Put(c.Ctx, r)
			return harness.Error(err)
		}
		c.As("root", func() {
			const full = `ResourceExhausted: etcdserver: mvcc: database space exceeded: prefix "/full/" is limited to `
			expect := func(want string, r *pb.PutRequest) {
				t.Helper()
				if got := ask(r); got != want {
					t.Fatalf("%s: expected %s, got %s", r.Key, want, got)
				}
			}
			key := func(name string, bytes_ int) *pb.PutRequest {
				return &pb.PutRequest{Key: []byte("/full/" + name), Value: bytes.Repeat([]byte("x"), bytes_)}
			}
			expect("ok", key("a", 10))
			expect("ok", key("b", 900))
			expect(full+"2 keys", key("c", 10))
			expect(full+"1024 bytes", key("a", 800))
			if said := ask(key("b", 890)) + ask(key("a", 10)) + ask(&pb.PutRequest{Key: []byte("/other"), Value: make([]byte, 5000)}); said != "okokok" {
				t.Errorf("a request within the quota failed: %s", said)
			}
			txn := func(name string) *pb.TxnRequest {
				op := func(name string) *pb.RequestOp {
					return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: key(name, 10)}}
				}
				return &pb.TxnRequest{Success: []*pb.RequestOp{op(name)}, Failure: []*pb.RequestOp{op(name)}}
			}
			if _, err := c.KV.Txn(c.Ctx, txn("c")); harness.Error(err) != full+"2 keys" {
				t.Errorf("a transaction: %v", err)
			}
			if p, err := c.Maint.Alarm(c.Ctx, &pb.AlarmRequest{}); err != nil || len(p.Alarms) > 0 {
				t.Errorf("alarms: %v, %v", p, err)
			}
			if _, err := c.KV.DeleteRange(c.Ctx, &pb.DeleteRangeRequest{Key: []byte("/full/b")}); err != nil {
				t.Fatal(err)
			}
			expect("ok", key("c", 10))
			// Replace the limits file, first with an invalid one and then with a valid one.
			for _, text := range []string{"prefixes: [{prefix: /full/, keys: x}]", "prefixes: [{prefix: /full/, keys: 3}]"} {
				if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
				word := map[bool]string{true: "failed to reload the limits", false: "read the limits again"}[strings.Contains(text, "x}")]
				for deadline := time.Now().Add(30 * time.Second); !strings.Contains(m.Log(), word); time.Sleep(50 * time.Millisecond) {
					if time.Now().After(deadline) {
						t.Fatalf("the member logged nothing about the changed limits file\n%s", m.LogTail(5))
					}
				}
			}
			expect("ok", key("d", 2000))
			expect(full+"3 keys", key("e", 1))
		})
	})
}

// TestPrefixLimitCountsAnAnsweredDeletion frees a full prefix with a deletion that has many events. The member answers the
// deletion before it has delivered them to the counter of the prefix.
func TestPrefixLimitCountsAnAnsweredDeletion(t *testing.T) {
	harness.Parallel(t)
	const keys, rounds = 2000, 10
	file := fixture.WriteFile(t, filepath.Join(t.TempDir(), "limits"), fmt.Sprintf("prefixes: [{prefix: /full/, keys: %d}]", keys))
	m := harness.Launch(t, harness.Ours, "--limits="+file, fmt.Sprint("--max-txn-ops=", keys))
	client := m.Client()
	defer client.Close()
	var puts []clientv3.Op
	for i := range keys - 1 {
		puts = append(puts, clientv3.OpPut(fmt.Sprint("/full/", i), "value"))
	}
	for range rounds {
		fixture.MustPut(t, client, "/full/first", "value")
		expect.Succeeds(t)(client.Txn(t.Context()).Then(puts...).Commit())
		expect.Succeeds(t)(client.Delete(t.Context(), "/full/", clientv3.WithPrefix()))
	}
}

// TestLimitsSpareSessions puts a user in debt for a minute. Her logins, leases, locks and watches go on,
// and the events that she receives are not charged.
func TestLimitsSpareSessions(t *testing.T) {
	harness.Parallel(t)
	file := fixture.WriteFile(t, filepath.Join(t.TempDir(), "limits"), `users: [{users: [ann, bob], bytesPerSecond: 10Ki}]`)
	m := harness.Launch(t, harness.Ours, append([]string{"--limits=" + file}, fixture.CheapBcrypt...)...)
	c := apicase.NewCaller(t, m)
	c.Guarded("role grant r rw / 0", "user grant bob r")
	connect := func(user string) *clientv3.Client {
		client, err := clientv3.New(clientv3.Config{
			Endpoints: []string{m.Endpoint()}, Username: user, Password: user + "!", Logger: zap.NewNop()})
		c.Must(err)
		t.Cleanup(func() { client.Close() })
		return client
	}
	ann, bob, root := connect("ann"), connect("bob"), connect("root")
	holder, err := concurrency.NewSession(root)
	c.Must(err)
	events := bob.Watch(c.Ctx, "/large", clientv3.WithCreatedNotify())
	<-events
	_, err = root.Put(c.Ctx, "/large", strings.Repeat("x", 1<<20))
	c.Must(err)
	if response := <-events; len(response.Events) != 1 {
		t.Fatalf("the event: %v", response.Err())
	}
	if _, err := bob.Get(c.Ctx, "/small"); err != nil {
		t.Errorf("a read after a large event: %v", err)
	}

	_, err = ann.Get(c.Ctx, "/large")
	c.Must(err)
	if _, err := ann.Get(c.Ctx, "/small"); !strings.Contains(harness.Error(err), "too many requests") {
		t.Fatalf("a read over the byte limit must be rejected, got: %v", err)
	}
	session, err := concurrency.NewSession(ann)
	c.Must(err)
	_, err = connect("ann").KeepAliveOnce(c.Ctx, session.Lease())
	c.Must(err)
	held, wanted := concurrency.NewMutex(holder, "/lock"), concurrency.NewMutex(session, "/lock")
	c.Must(held.Lock(c.Ctx))
	locked := make(chan error)
	go func() { locked <- wanted.Lock(c.Ctx) }()
	expect.Eventually(t, "a client is waiting", func() bool { return fixture.CountKeys(root, "/lock/") == 2 })
	c.Must(held.Unlock(c.Ctx))
	c.Must(<-locked)
	c.Must(wanted.Unlock(c.Ctx))
	if response := <-ann.Watch(c.Ctx, "/lock/", clientv3.WithPrefix(), clientv3.WithRev(1)); len(response.Events) == 0 {
		t.Errorf("a new watcher: %v", response.Err())
	}
}

// TestLimitsSpareLocksBesideSimilarReads checks that a user still gets a lock while many of its rate-limited reads are
// queued, enough to take minutes. The reads are for keys named after leases, which service registries and locks both
// use.
func TestLimitsSpareLocksBesideSimilarReads(t *testing.T) {
	harness.Parallel(t)
	file := fixture.WriteFile(t, filepath.Join(t.TempDir(), "limits"), `users: [{users: ["*"], requestsPerSecond: 10}]`)
	m := harness.Launch(t, harness.Ours, "--limits="+file)
	c := apicase.NewCaller(t, m)
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{m.Endpoint()}, Logger: zap.NewNop()})
	c.Must(err)
	defer client.Close()
	session, err := concurrency.NewSession(client)
	c.Must(err)
	ctx, cancel := context.WithCancel(c.Ctx)
	var readers sync.WaitGroup
	var reads atomic.Int64
	for range 1000 {
		readers.Go(func() {
			for ctx.Err() == nil {
				if _, err := client.Get(ctx, fmt.Sprintf("/services/%x", session.Lease())); err == nil {
					reads.Add(1)
				}
			}
		})
	}
	expect.Eventually(t, "more reads than the burst allowance have succeeded", func() bool { return reads.Load() > 20 })
	mutex := concurrency.NewMutex(session, "/lock")
	c.Must(mutex.Lock(c.Ctx))
	c.Must(mutex.Unlock(c.Ctx))
	cancel()
	readers.Wait()
}

// TestPrefixLimitOnAllMembers sends many more writes than fit to all members at once.
func TestPrefixLimitOnAllMembers(t *testing.T) {
	harness.Parallel(t)
	const limit, members = 50, 3
	file := fixture.WriteFile(t, filepath.Join(t.TempDir(), "limits"), fmt.Sprintf("prefixes: [{prefix: /a/, keys: %d}]", limit))
	c := harness.LaunchCluster(t, false, clusters.Mix("QQQ").Kinds(), append([]string{"--limits=" + file}, fixture.CheapBcrypt...)...)
	var all sync.WaitGroup
	for _, m := range c.Members {
		via := apicase.NewCaller(t, m)
		for i := range 200 {
			all.Go(func() {
				// On a slow machine, writes may time out while they wait for their turn.
				for via.Ctx.Err() == nil {
					_, err := via.KV.Put(via.Ctx, &pb.PutRequest{Key: fmt.Appendf(nil, "/a/%s/%d", m.Name, i)})
					if !strings.Contains(harness.Error(err), "timed out") {
						return
					}
				}
			})
		}
	}
	all.Wait()
	client := c.Client()
	defer client.Close()
	if keys := fixture.CountKeys(client, "/a/"); keys < limit || keys > limit+limit/10+members {
		t.Errorf("%d keys under a limit of %d", keys, limit)
	}

	// A caller without the permission learns nothing about the full prefix.
	root := apicase.NewCaller(t, c.Members[0])
	root.Guarded()
	_, err := root.KV.Put(fixture.WithToken(root.Ctx, root.Login("bob", "bob!")), &pb.PutRequest{Key: []byte("/a/new")})
	if !strings.HasSuffix(harness.Error(err), "permission denied") {
		t.Errorf("bob's put: %v", err)
	}
}
