package api

import (
	"context"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/harness"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/workload"
)

// TestRandomHistoryMatchesEtcd sends the same random requests to both servers, and compares every response, the watch
// streams, and HashKV at many revisions, also at and below compactions. Both servers are then restarted, one after a
// kill. Finally, each product continues on the other's data directory.
func TestRandomHistoryMatchesEtcd(t *testing.T) {
	harness.Parallel(t)
	seed := harness.Seed(t)
	ops := harness.Scaled(t, "operations", harness.Size(1500, 3000), 20_000)
	t.Logf("again, at the same size: COMPAT_SEED=%d go test -run TestRandomHistoryMatchesEtcd ./api", seed)
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	l := &workload.Lockstep{T: t, Ctx: ctx, Pair: fixture.LaunchPair(t)}
	l.Connect()
	for k := range l.Follow {
		f, err := workload.Follow(ctx, l.Conns[k], workload.RandomWatchers...)
		if err != nil {
			t.Fatal(err)
		}
		l.Follow[k] = f
	}
	g := workload.NewGenerator(seed)
	g.Revision = 1
	for i := range ops {
		q := g.Request()
		if _, compacts := q.(*pb.CompactionRequest); compacts {
			// Let the watchers catch up first, because a watcher that lags behind a compaction may miss a prev_kv.
			workload.CompareWatchers(t, l.Follow, g.Revision)
		}
		l.Step(g, q)
		if i%500 == 499 {
			l.ReplayWatchers(max(1, g.Compacted), g.Revision)
		}
	}
	workload.CompareWatchers(t, l.Follow, g.Revision)
	l.Hashes(g, 300)
	l.ReplayWatchers(max(1, g.Compacted), g.Revision)
	if t.Failed() {
		return
	}
	t.Logf("revision %d, compacted %d; now restarting", g.Revision, g.Compacted)
	l.Restart(func(m *harness.Member, k harness.Kind) error {
		if k == harness.Ours {
			m.Kill()
			return nil
		}
		return m.Stop()
	})
	l.Hashes(g, 100)
	for range ops / 10 {
		l.Step(g, g.Request())
	}
	l.Restart(func(m *harness.Member, _ harness.Kind) error {
		err := m.Stop()
		m.Kind = m.Kind.Other()
		return err
	})
	l.Hashes(g, 100)
	l.ReplayWatchers(max(1, g.Compacted), g.Revision)
	if !t.Failed() {
		t.Logf("evidence: seed %d: %d random requests up to revision %d, compacted at %d: answers, HashKV "+
			"and watch streams equal, also after a kill and after an exchange of the directories",
			seed, ops+ops/10, g.Revision, g.Compacted)
	}
}
