package cluster

import (
	"context"
	"fmt"
	"math/rand"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/workload"
)

// TestMixedClusterAgreesOnRandomWorkload sends a random workload with leases, transactions and compactions through all
// members at once, while leadership moves. All members must then agree at every revision that is checked.
func TestMixedClusterAgreesOnRandomWorkload(t *testing.T) {
	harness.Parallel(t)
	ops := harness.Scaled(t, "operations", 1200, 20_000)
	clusters.EachMix(t, func(t *testing.T, m clusters.Mix) { mixedTogether(t, m, ops) }, "QQE", "6QE", "8QE", "5QQ")
}

func mixedTogether(t *testing.T, m clusters.Mix, ops int) {
	seed := harness.Seed(t)
	c := harness.LaunchCluster(t, false, m.Kinds(), "--snapshot-count=400")
	mixedWork(t, c, seed, ops)
	clusters.RestartAll(t, c)
}

// TestMembersJoinUnderLoad begins with the first member of the mix, and the others join it under load: as
// voters and as learners that are promoted.
func TestMembersJoinUnderLoad(t *testing.T) {
	harness.Parallel(t)
	ops := harness.Scaled(t, "operations beside joins", 800, 10_000)
	clusters.EachMix(t, func(t *testing.T, m clusters.Mix) { mixedJoined(t, m, ops) }, "EQQ", "QE8", "5Q5")
}

func mixedJoined(t *testing.T, m clusters.Mix, ops int) {
	seed := harness.Seed(t)
	kinds := m.Kinds()
	c := harness.LaunchCluster(t, false, kinds[:1], "--snapshot-count=200", "--snapshot-catchup-entries=50",
		"--strict-reconfig-check=false") // the check requires five stable seconds before each change
	mixedWork(t, c, seed, ops/2)
	l := startLoad(t, c, 2, seed)
	for i, kind := range kinds[1:] {
		joined := c.Join(kind, i%2 == 0)
		if i%2 == 0 {
			c.Promote(joined)
		}
		clusters.Progress(t, l, 50)
	}
	clusters.Finish(t, c, l, 50)
	mixedWork(t, c, seed+1, ops)
	clusters.RestartAll(t, c)
}

// mixedWork sends random requests from one client per member, lets short leases expire, and moves leadership from
// member to member.
func mixedWork(t *testing.T, c *harness.Cluster, seed int64, ops int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	// Keep one key alive. In an empty store, the hash of a revision depends on the progress of a compaction.
	if _, err := c.Client().Put(ctx, "anchor", fmt.Sprint(seed)); err != nil {
		t.Fatal(err)
	}
	var workers sync.WaitGroup
	var sent atomic.Int64
	members := c.Running()
	withOlder := false
	for _, m := range members {
		withOlder = withOlder || m.Kind.HoldsVersion()
	}
	for i, m := range members {
		workers.Go(func() { drawRequests(ctx, t, m, seed*100+int64(i), ops/len(members), withOlder, &sent) })
	}
	for i, m := range members {
		client := c.ClientOf(m)
		workers.Go(func() { shortLeases(ctx, t, client, seed*100+int64(i)) })
	}
	moved := 0
	for at := range len(members) * 2 {
		goal := int64(ops * (at + 1) / (len(members)*2 + 1))
		for sent.Load() < goal && ctx.Err() == nil && !t.Failed() {
			time.Sleep(5 * time.Millisecond)
		}
		if t.Failed() {
			break
		}
		if len(members) > 1 {
			c.MoveLeader(members[at%len(members)])
			moved++
		}
	}
	workers.Wait()
	if t.Failed() {
		t.FailNow()
	}
	waitNoShortLeases(t, c)
	revision := c.Agree(200)
	history := c.SameHistory(revision)
	t.Logf("evidence: %d requests through %d members, leadership moved %d times: equal at revision %d, %d events",
		sent.Load(), len(members), moved, revision, len(history))
}

// drawRequests sends random requests through one member. The exact errors depend on the other clients, but each must
// come from an invalid request or from a leader change.
func drawRequests(ctx context.Context, t *testing.T, m *harness.Member, seed int64, n int, withOlder bool,
	sent *atomic.Int64) {
	conn, err := m.Dial()
	if err != nil {
		t.Error(err)
		return
	}
	defer conn.Close()
	one := &workload.Lockstep{T: t, Ctx: ctx}
	one.Conns[0] = conn
	g := workload.NewGenerator(seed)
	g.Next = 1000 + seed<<20
	for range n {
		q := g.Request()
		if withOlder {
			readNow(q)
		}
		if q, compacts := q.(*pb.CompactionRequest); compacts && g.Intn(2) == 0 {
			q.Revision = max(0, q.Revision-200) // leave some history
		}
		p, err := one.One(0, q)
		if err != nil && !m.Running() {
			t.Errorf("%s %s ended: %s\n%s", m.Name, m.Kind, m.ExitText(), m.LogTail(30))
			return
		}
		if err != nil && !expectedError(err) {
			t.Errorf("%s %s: %s: %s", m.Name, m.Kind, q.ProtoReflect().Descriptor().Name(), harness.Error(err))
			return
		}
		one.Learn(g, q, p, err)
		sent.Add(1)
	}
}

// readNow makes every read in a transaction use the current revision. etcd 3.5 and 3.6 skip the reads when they apply
// another member's proposal. A read that would have failed (at a future or compacted revision) then does not prevent
// the writes, and the members diverge. Clusters of only those releases diverge in the same way.
func readNow(q proto.Message) {
	txn, ok := q.(*pb.TxnRequest)
	if !ok {
		return
	}
	for _, op := range append(append([]*pb.RequestOp{}, txn.Success...), txn.Failure...) {
		if r := op.GetRequestRange(); r != nil {
			r.Revision = 0
		}
		if nested := op.GetRequestTxn(); nested != nil {
			readNow(nested)
		}
	}
}

func expectedError(err error) bool {
	text := harness.Error(err)
	for _, known := range []string{
		"etcdserver: key not found", "etcdserver: requested lease not found", "etcdserver: lease already exists",
		"etcdserver: mvcc: required revision has been compacted", "etcdserver: leader changed",
		"etcdserver: mvcc: required revision is a future revision", "etcdserver: duplicate key given in txn request",
		"etcdserver: request timed out", "etcdserver: no leader", "etcdserver: value is provided",
		"etcdserver: lease is provided", "etcdserver: key is not provided", "raft proposal dropped",
	} {
		if strings.Contains(text, known) {
			return true
		}
	}
	return false
}

// shortLeases grants two-second leases with keys, renews some of them for a while, and lets all of them expire.
func shortLeases(ctx context.Context, t *testing.T, client *clientv3.Client, seed int64) {
	r := rand.New(rand.NewSource(seed))
	for i := range 6 {
		granted, err := client.Grant(ctx, 2)
		if err != nil {
			if !expectedError(err) {
				t.Errorf("grant: %v", err)
			}
			continue
		}
		for k := range 1 + r.Intn(3) {
			key := fmt.Sprintf("short/%d/%d/%d", seed, i, k)
			if _, err := client.Put(ctx, key, "lives for a while", clientv3.WithLease(granted.ID)); err != nil &&
				!expectedError(err) {
				t.Errorf("put with a lease: %v", err)
			}
		}
		for range r.Intn(3) {
			if _, err := client.KeepAliveOnce(ctx, granted.ID); err != nil && !expectedError(err) {
				t.Errorf("keep alive: %v", err)
			}
			// A new leader adds up to two election timeouts.
			if p, err := client.TimeToLive(ctx, granted.ID, clientv3.WithAttachedKeys()); err == nil && p.TTL > 2+2 {
				t.Errorf("a lease of 2 s has %d s left", p.TTL)
			}
			time.Sleep(time.Duration(r.Intn(200)) * time.Millisecond)
		}
	}
}

// waitNoShortLeases waits until all short leases have expired and their keys are deleted.
func waitNoShortLeases(t *testing.T, c *harness.Cluster) {
	t.Helper()
	client := c.Client()
	for deadline := time.Now().Add(20 * time.Second); ; time.Sleep(50 * time.Millisecond) {
		p, err := client.Get(t.Context(), "short/", clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err == nil && p.Count == 0 {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("two-second leases did not expire within 20 s: %v, %v", p, err)
		}
	}
}
