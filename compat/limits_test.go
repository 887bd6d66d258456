package compat

import (
	"bytes"
	"context"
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

	"quorate/compat/harness"
)

// TestLimits has one user ask for far more than it may, and fills a prefix. Others notice nothing, locks
// and leases of the same user go on, and the file counts anew when it changes.
func TestLimits(t *testing.T) {
	t.Parallel()
	file := write(t, filepath.Join(t.TempDir(), "limits.yaml"), `
users:
- users: [ann]
  requestsPerSecond: 20
prefixes:
- {prefix: /full/, keys: 2, bytes: 1Ki}
`)
	m := harness.Launch(t, harness.Ours, append([]string{"--limits=" + file}, cheap...)...)
	c := caller(t, m)
	c.Guarded("role grant r rw / 0", "user grant bob r")
	t.Run("users", func(t *testing.T) {
		token := c.Login("ann", "ann!")
		put := func(token string) error {
			_, err := c.KV.Put(withToken(c.Ctx, token), &pb.PutRequest{Key: b("/a")})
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
		// A lease may have to be asked for again.
		var session *concurrency.Session
		for session == nil {
			if session, err = concurrency.NewSession(client, concurrency.WithTTL(4)); err != nil && !strings.Contains(err.Error(), "too many") {
				t.Fatal(err)
			}
			time.Sleep(10 * time.Millisecond)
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
			harness.Timing(t).Errorf("the lease has ended")
		default:
		}
		took := time.Since(begun).Seconds()
		stop()
		all.Wait()
		// A second's worth may have been saved before, another waits.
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
			const full = "ResourceExhausted: etcdserver: mvcc: database space exceeded"
			until := func(want string, r *pb.PutRequest) {
				t.Helper()
				for deadline := time.Now().Add(30 * time.Second); ask(r) != want; time.Sleep(20 * time.Millisecond) {
					if time.Now().After(deadline) {
						t.Fatalf("%s: %s", r.Key, ask(r))
					}
					// What was written a moment ago may not be counted yet.
					if want == full && r.Key[len(r.Key)-1] > 'b' {
						if _, err := c.KV.DeleteRange(c.Ctx, &pb.DeleteRangeRequest{Key: r.Key}); err != nil {
							t.Fatal(err)
						}
					}
				}
			}
			key := func(name string, bytes_ int) *pb.PutRequest {
				return &pb.PutRequest{Key: b("/full/" + name), Value: bytes.Repeat(b("x"), bytes_)}
			}
			until("ok", key("a", 10))
			until("ok", key("b", 900))
			until(full, key("c", 10))
			until(full, key("a", 800))
			if said := ask(key("b", 890)) + ask(key("a", 10)) + ask(&pb.PutRequest{Key: b("/other"), Value: make([]byte, 5000)}); said != "okokok" {
				t.Errorf("what fits: %s", said)
			}
			txn := func(name string) *pb.TxnRequest {
				op := func(name string) *pb.RequestOp {
					return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: key(name, 10)}}
				}
				return &pb.TxnRequest{Success: []*pb.RequestOp{op(name)}, Failure: []*pb.RequestOp{op(name)}}
			}
			if _, err := c.KV.Txn(c.Ctx, txn("c")); harness.Error(err) != full {
				t.Errorf("a transaction: %v", err)
			}
			if p, err := c.Maint.Alarm(c.Ctx, &pb.AlarmRequest{}); err != nil || len(p.Alarms) > 0 {
				t.Errorf("alarms: %v, %v", p, err)
			}
			if _, err := c.KV.DeleteRange(c.Ctx, &pb.DeleteRangeRequest{Key: b("/full/b")}); err != nil {
				t.Fatal(err)
			}
			until("ok", key("c", 10))
			// Another file, at first one that cannot be.
			for _, text := range []string{"prefixes: [{prefix: /full/, keys: x}]", "prefixes: [{prefix: /full/, keys: 3}]"} {
				if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
				word := map[bool]string{true: "limits are refused", false: "read the limits again"}[strings.Contains(text, "x}")]
				for deadline := time.Now().Add(30 * time.Second); !strings.Contains(m.Log(), word); time.Sleep(50 * time.Millisecond) {
					if time.Now().After(deadline) {
						t.Fatalf("nothing is said of the file\n%s", m.LogTail(5))
					}
				}
			}
			until("ok", key("d", 2000))
			until(full, key("e", 1))
		})
	})
}
