package auth

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/status"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/datadir"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/kvop"
)

// TestMixedClusterAgreesOnAuthChanges enables authentication in the middle of a workload, on mixed clusters. Users and
// roles change through every member and under every leader, while members are killed and catch up by snapshots. On
// every member, a worker may access its own keys and never those of another. At the end, all members must have the same
// keys, users, roles and auth revision.
func TestMixedClusterAgreesOnAuthChanges(t *testing.T) {
	harness.Parallel(t)
	ops := 1500
	clusters.EachMix(t, func(t *testing.T, m clusters.Mix) { authTogether(t, m, ops) }, "QEQ", "EQE", "Q5Q")
}

const authWorkers = 4

func authTogether(t *testing.T, m clusters.Mix, ops int) {
	seed := harness.Seed(t)
	c := harness.LaunchCluster(t, false, m.Kinds(), "--bcrypt-cost=4", "--snapshot-count=200",
		"--snapshot-catchup-entries=50")
	if _, err := c.Client().Put(context.Background(), "anchor", "x"); err != nil {
		t.Fatal(err)
	}
	var enabled atomic.Bool
	var done atomic.Int64
	var workers sync.WaitGroup
	stop := make(chan struct{})
	for i := range authWorkers {
		w := &authWorker{t: t, c: c, name: fmt.Sprintf("w%d", i), other: fmt.Sprintf("w%d", (i+1)%authWorkers),
			rand: rand.New(rand.NewSource(seed + int64(i))), enabled: &enabled}
		workers.Go(func() {
			for !t.Failed() {
				select {
				case <-stop:
					return
				default:
				}
				w.work()
				done.Add(1)
			}
		})
	}
	wait := func(part int) {
		for goal := int64(ops * part / 6); done.Load() < goal && !t.Failed(); {
			time.Sleep(5 * time.Millisecond)
		}
	}
	wait(1)
	admin := apicase.NewCaller(t, c.Members[0])
	lines := []string{"user add root", "user grant root root"}
	for i := range authWorkers {
		name := fmt.Sprintf("w%d", i)
		lines = append(lines, "user add "+name, "role add "+name, "role grant "+name+" rw "+name+"/ "+name+"0",
			"user grant "+name+" "+name)
	}
	admin.Prepare(lines...)
	admin.Prepare("auth enable")
	enabled.Store(true)
	for _, m := range c.Members {
		m.Root = "root!"
		// A connection that was opened before authentication was enabled does not log in.
		m.Reconnect()
		// A token issued by one member is valid on all members.
		token := apicase.NewCaller(t, m).Login("w0", "w0!")
		for _, other := range c.Members {
			one := apicase.NewCaller(t, other)
			if _, err := one.KV.Range(fixture.WithToken(one.Ctx, token), &pb.RangeRequest{Key: []byte("w0/1")}); err != nil {
				t.Errorf("a token of %s %s on %s %s: %v", m.Name, m.Kind, other.Name, other.Kind, err)
			}
		}
	}
	for part, m := range c.Members {
		wait(part + 2)
		c.MoveLeader(m)
		root := apicase.NewCaller(t, c.Members[(part+1)%len(c.Members)])
		name := fmt.Sprintf("extra%d", part)
		root.Prepare("user add "+name, "role add "+name, "role grant "+name+" r a z", "role grant "+name+" w a",
			"user grant "+name+" "+name, "user grant w0 "+name, "user passwd "+name+" other", "role revoke "+name+" a z",
			"user revoke w0 "+name)
		if part == 1 {
			victim := c.Others(m)[0]
			victim.Kill()
			wait(part + 3)
			c.Start(victim)
		}
	}
	wait(6)
	close(stop)
	workers.Wait()
	if t.Failed() {
		t.FailNow()
	}
	revision := c.Agree(100)
	var first uint64
	for i, m := range c.Members {
		p, err := apicase.NewCaller(t, m).Auth().AuthStatus(context.Background(), &pb.AuthStatusRequest{})
		if err != nil || !p.Enabled || i > 0 && p.AuthRevision != first {
			t.Errorf("%s reports %v, %v; another member reports revision %d", m.Kind, p, err, first)
		}
		first = p.GetAuthRevision()
	}
	var people []string
	for _, m := range c.Members {
		people = append(people, rowsAfterStop(t, m))
	}
	for i, rows := range people {
		if rows != people[0] || !strings.Contains(rows, "extra2") {
			t.Errorf("%s and %s differ:\n%s\n%s", c.Members[0].Kind, c.Members[i].Kind, people[0], rows)
		}
	}
	t.Logf("evidence: %d requests, equal at revision %d, users and roles at revision %d", done.Load(), revision, first)
}

// authWorker is one user that sends requests through all members.
type authWorker struct {
	t           *testing.T
	c           *harness.Cluster
	name, other string
	rand        *rand.Rand
	enabled     *atomic.Bool
	token       string
}

// work sends one request that is permitted, or one that is forbidden once authentication is enabled.
func (w *authWorker) work() {
	members := w.c.Running()
	m := members[w.rand.Intn(len(members))]
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	conn, err := m.Plain()
	if err != nil {
		return // the member is being killed
	}
	isOn := w.enabled.Load()
	if isOn && w.token == "" {
		p, err := pb.NewAuthClient(conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: w.name, Password: w.name + "!"})
		if err != nil {
			w.expect("login", err, "")
			return
		}
		w.token = p.Token
	}
	if w.token != "" {
		ctx = fixture.WithToken(ctx, w.token)
	}
	kv := pb.NewKVClient(conn)
	own := fmt.Sprintf("%s/%d", w.name, w.rand.Intn(20))
	theirs := fmt.Sprintf("%s/%d", w.other, w.rand.Intn(20))
	denied := ""
	if isOn {
		denied = "etcdserver: permission denied"
	}
	switch w.rand.Intn(7) {
	case 0, 1:
		_, err = kv.Put(ctx, &pb.PutRequest{Key: []byte(own), Value: []byte("v"), PrevKv: w.rand.Intn(2) == 0})
		w.expect("put", err, "")
	case 2:
		_, err = kv.Txn(ctx, kvop.Then(kvop.PutOp(&pb.PutRequest{Key: []byte(own), Value: []byte("t")}), kvop.Del(w.name+"/1", w.name+"/2")))
		w.expect("txn", err, "")
	case 3:
		_, err = kv.Range(ctx, &pb.RangeRequest{Key: []byte(w.name + "/"), RangeEnd: []byte(w.name + "0")})
		w.expect("range", err, "")
	case 4:
		_, err = kv.Put(ctx, &pb.PutRequest{Key: []byte(theirs), Value: []byte("stolen")})
		w.expect("put of another's", err, denied)
	case 5:
		_, err = kv.Txn(ctx, kvop.Then(kvop.PutOp(&pb.PutRequest{Key: []byte(own)}), kvop.Sub(kvop.Then(kvop.Del(theirs, "")))))
		w.expect("txn with another's", err, denied)
	case 6:
		_, err = kv.Range(ctx, &pb.RangeRequest{Key: []byte(w.name + "/"), RangeEnd: []byte("\x00")})
		w.expect("range of all", err, denied)
	}
}

// expect compares an error with the expected one. It tolerates the errors caused by a killed member, by a leader
// change, or by authentication being enabled at that moment.
func (w *authWorker) expect(what string, err error, reason string) {
	text := ""
	if err != nil {
		text = status.Convert(err).Message()
	}
	for _, passing := range []string{"user name is empty", "invalid auth token", "revision of auth store is old"} {
		if strings.Contains(text, passing) {
			w.token = "" // an etcd member forgets simple tokens when it restarts
			return
		}
	}
	if text == reason || errors.Is(err, context.DeadlineExceeded) {
		return
	}
	for _, passing := range []string{"connection", "EOF", "transport", "leader", "timed out", "deadline exceeded", "stopped", "not enabled"} {
		if strings.Contains(text, passing) {
			return
		}
	}
	// Report only a wrong decision: an allowed request was denied, or a forbidden request succeeded.
	if reason == "" && text == "etcdserver: permission denied" || reason != "" && text == "" {
		w.t.Errorf("%s %s: %q instead of %q", w.name, what, text, reason)
	}
}

// rowsAfterStop is like RowsAfter, with a graceful stop.
func rowsAfterStop(t *testing.T, m *harness.Member) string { return datadir.RowsAfter(t, m, false) }
