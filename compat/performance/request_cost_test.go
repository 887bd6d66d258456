//go:build soak

package performance

import (
	"context"
	"fmt"
	"io"
	"math/rand"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/kvop"
	"quorate/compat/internal/measure"
)

const (
	growthBatch = 100 // puts in a transaction that fills the store
	growthPage  = 500
	// In each round, a kind of request is repeated until it has used this much CPU time.
	growthRound  = 200 * time.Millisecond
	growthRounds = 5
	// etcd is not measured with more keys than this, because it would take minutes.
	growthRealMax = 1_000_000
)

// measuredRequest is a request whose cost is measured as the store grows.
type measuredRequest struct {
	name string
	// most is the maximum number of calls.
	most int
	call func(g *growth, i int) error
}

// growth is a member with a given number of keys, every tenth of which was written twice.
type growth struct {
	*apicase.C
	keys     int
	revision int64 // the revision before the second writes
	client   *clientv3.Client
	database string
}

func growthKey(n int) []byte { return fmt.Appendf(nil, "k%09d", n) }

// fill writes every key once, and then every tenth key again.
func (g *growth) fill(t *testing.T) {
	value := make([]byte, 64)
	write := func(keys, step int) {
		measure.Concurrently(t, 16, keys/growthBatch, func(i int) error {
			q := &pb.TxnRequest{}
			for at := (i - 1) * growthBatch; at < i*growthBatch; at++ {
				q.Success = append(q.Success, kvop.PutOp(&pb.PutRequest{Key: growthKey(at * step), Value: value}))
			}
			_, err := g.KV.Txn(g.Ctx, q)
			return err
		})
	}
	write(g.keys, 1)
	p, err := g.KV.Range(g.Ctx, &pb.RangeRequest{Key: growthKey(0)})
	if err != nil {
		t.Fatal(err)
	}
	g.revision = p.Header.Revision
	write(g.keys/10, 10)
}

// any returns a random key that is followed by at least `after` keys.
func (g *growth) any(after int) []byte { return growthKey(rand.Intn(max(g.keys-after, 1))) }

func (g *growth) read(q *pb.RangeRequest) error {
	_, err := g.KV.Range(g.Ctx, q)
	return err
}

// watchOnce creates a watcher and cancels it. In between, it waits for the first event if the watcher has a start
// revision, and otherwise for the confirmation.
func (g *growth) watchOnce(q *pb.WatchCreateRequest) error {
	ctx, cancel := context.WithCancel(g.Ctx)
	defer cancel()
	stream, err := fixture.WatchFrom(ctx, g.Conn, q)
	if err != nil {
		return err
	}
	for {
		p, err := stream.Recv()
		if err != nil || q.StartRevision == 0 || len(p.Events) > 0 {
			return err
		}
	}
}

// cache reads the database file into the page cache. Some machines evict a file within seconds, however much memory is
// free.
func (g *growth) cache(t *testing.T) {
	file, err := os.Open(g.database)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	if _, err := io.Copy(io.Discard, file); err != nil {
		t.Fatal(err)
	}
}

func (g *growth) page(int) error {
	return g.read(&pb.RangeRequest{Key: g.any(growthPage), RangeEnd: kvop.Zero, Limit: growthPage})
}

// cachedPage names the request that has a performance target. It gets more rounds, each after growth.cache.
const cachedPage = "page, the file in the kernel's cache"

var costlies = []measuredRequest{
	{"get", 20000, func(g *growth, i int) error { return g.read(&pb.RangeRequest{Key: g.any(0)}) }},
	{"get of an old revision", 20000, func(g *growth, i int) error {
		return g.read(&pb.RangeRequest{Key: g.any(0), Revision: g.revision})
	}},
	{"page", 2000, (*growth).page},
	{cachedPage, 2000, (*growth).page},
	// From here on the stores differ in more than size, because these writes scatter a larger share of a small store's
	// rows.
	{"put", 20000, func(g *growth, i int) error {
		_, err := g.KV.Put(g.Ctx, &pb.PutRequest{Key: g.any(0), Value: []byte("new")})
		return err
	}},
	{"put and delete", 10000, func(g *growth, i int) error {
		key := append(g.any(0), 'x')
		if _, err := g.KV.Put(g.Ctx, &pb.PutRequest{Key: key}); err != nil {
			return err
		}
		_, err := g.KV.DeleteRange(g.Ctx, &pb.DeleteRangeRequest{Key: key})
		return err
	}},
	{"transaction", 10000, func(g *growth, i int) error {
		key := g.any(0)
		_, err := g.client.Txn(g.Ctx).If(clientv3.Compare(clientv3.ModRevision(string(key)), ">", 0)).
			Then(clientv3.OpPut(string(key), "new"), clientv3.OpGet(string(key))).Commit()
		return err
	}},
	{"page of an old revision", 2000, func(g *growth, i int) error {
		return g.read(&pb.RangeRequest{Key: g.any(growthPage), RangeEnd: kvop.Zero, Limit: growthPage, Revision: g.revision})
	}},
	{"20 pages of a list, one after the other", 200, func(g *growth, i int) error {
		q := &pb.RangeRequest{Key: g.any(20 * growthPage), RangeEnd: kvop.Zero, Limit: growthPage, Revision: g.revision}
		for range 20 {
			p, err := g.KV.Range(g.Ctx, q)
			if err != nil || !p.More {
				return err
			}
			q.Key = append(p.Kvs[len(p.Kvs)-1].Key, 0)
		}
		return nil
	}},
	{"page of keys only", 2000, func(g *growth, i int) error {
		return g.read(&pb.RangeRequest{Key: g.any(growthPage), RangeEnd: kvop.Zero, Limit: growthPage, KeysOnly: true})
	}},
	{"page from the end", 200, func(g *growth, i int) error {
		return g.read(&pb.RangeRequest{Key: growthKey(0), RangeEnd: g.any(0), Limit: growthPage,
			SortOrder: pb.RangeRequest_DESCEND, SortTarget: pb.RangeRequest_KEY})
	}},
	{"latest key", 200, func(g *growth, i int) error { // the query of elections and locks
		return g.read(&pb.RangeRequest{Key: growthKey(0), RangeEnd: kvop.Zero, Limit: 1,
			SortOrder: pb.RangeRequest_DESCEND, SortTarget: pb.RangeRequest_MOD})
	}},
	{"changed since a revision", 200, func(g *growth, i int) error {
		return g.read(&pb.RangeRequest{Key: growthKey(0), RangeEnd: kvop.Zero, Limit: 1, MinModRevision: g.revision})
	}},
	{"count", 2000, func(g *growth, i int) error {
		return g.read(&pb.RangeRequest{Key: g.any(0), RangeEnd: kvop.Zero, CountOnly: true})
	}},
	{"count of an old revision", 200, func(g *growth, i int) error {
		return g.read(&pb.RangeRequest{Key: g.any(0), RangeEnd: kvop.Zero, CountOnly: true, Revision: g.revision})
	}},
	{"watch", 5000, func(g *growth, i int) error { return g.watchOnce(&pb.WatchCreateRequest{Key: g.any(0)}) }},
	{"watch from the past", 200, func(g *growth, i int) error {
		return g.watchOnce(&pb.WatchCreateRequest{Key: growthKey(rand.Intn(g.keys/10) * 10), StartRevision: g.revision})
	}},
	{"lease with a key", 5000, func(g *growth, i int) error {
		p, err := g.Lease.LeaseGrant(g.Ctx, &pb.LeaseGrantRequest{TTL: 600})
		if err != nil {
			return err
		}
		if _, err := g.KV.Put(g.Ctx, &pb.PutRequest{Key: fmt.Appendf(nil, "l%d", p.ID), Lease: p.ID}); err != nil {
			return err
		}
		_, err = g.Lease.LeaseRevoke(g.Ctx, &pb.LeaseRevokeRequest{ID: p.ID})
		return err
	}},
	{"status", 5000, func(g *growth, i int) error {
		_, err := g.Maint.Status(g.Ctx, &pb.StatusRequest{})
		return err
	}},
	{"defragmentation", 3, func(g *growth, i int) error {
		_, err := g.Maint.Defragment(g.Ctx, &pb.DefragmentRequest{})
		return err
	}},
}

// TestMeasureRequestCostByStoreSize measures the CPU time of each kind of request as the store grows.
// The small sizes are too low for meaningful figures, and only check that all requests succeed.
// COMPAT_GROWTH_MEMORY names an in-memory directory for an additional run.
func TestMeasureRequestCostByStoreSize(t *testing.T) {
	harness.BesideOthers(t)
	sizes, rounds, most := []int{1000, 3000}, 1, 10
	if largest := harness.Scaled(t, "keys", 0, 10_000_000); largest > 0 {
		sizes, rounds, most = []int{largest / 100, largest / 10, largest}, growthRounds, 1<<30
	}
	measure := func(name string, kind harness.Kind, directory string) {
		t.Run(name, func(t *testing.T) {
			var stores []*growth
			for _, size := range sizes {
				if kind == harness.Ours || size <= growthRealMax {
					stores = append(stores, launchFilled(t, kind, size, directory))
				}
			}
			compareGrowth(t, name, stores, rounds, most)
			for _, g := range stores {
				harness.MustStop(t, g.M)
			}
		})
	}
	measure("etcd", harness.Real, t.TempDir())
	measure("quorate", harness.Ours, t.TempDir())
	if memory := os.Getenv("COMPAT_GROWTH_MEMORY"); memory != "" {
		measure("quorate in memory", harness.Ours, memory)
	}
}

// launchFilled starts a member with its data under the given directory, and fills it with keys.
func launchFilled(t *testing.T, kind harness.Kind, keys int, directory string) *growth {
	data, err := os.MkdirTemp(directory, "growth")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(data) })
	m := harness.LaunchMeasured(t, kind, "--quota-backend-bytes=16000000000", "--log-level=error", "--data-dir="+data)
	g := &growth{C: apicase.NewCaller(t, m), keys: keys, client: m.Client(), database: filepath.Join(data, "member/snap/db")}
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	t.Cleanup(cancel)
	g.Ctx = ctx
	g.fill(t)
	return g
}

// compareGrowth logs the medians of each kind of request. The stores take turns in each round: the speed of a
// machine changes more within minutes than most costs do with the size.
func compareGrowth(t *testing.T, server string, stores []*growth, rounds, most int) {
	row := func(name string, cell func(g *growth) string) {
		for _, g := range stores {
			name += " | " + cell(g)
		}
		t.Logf("evidence: | %s |", name)
	}
	row(server+", CPU us a request", func(g *growth) string { return fmt.Sprint(g.keys, " keys") })
	row("---", func(*growth) string { return "---" })
	for _, request := range costlies {
		costs := map[*growth][]time.Duration{}
		rounds := rounds
		if request.name == cachedPage {
			rounds *= 5
		}
		for range rounds {
			for _, g := range stores {
				if request.name == cachedPage {
					g.cache(t)
				}
				costs[g] = append(costs[g], request.cost(t, g, most))
			}
		}
		row(request.name, func(g *growth) string {
			all := slices.Sorted(slices.Values(costs[g]))
			return fmt.Sprintf("%d (%d to %d)", measure.Median(all).Microseconds(), all[0].Microseconds(), all[rounds-1].Microseconds())
		})
	}
	row("resident memory, MiB (peak)", func(g *growth) string {
		now, peak, err := g.M.Memory()
		if err != nil {
			t.Error(err)
		}
		return fmt.Sprintf("%d (%d)", now, peak)
	})
	t.Log("evidence: ")
}

// cost returns the CPU time per request.
func (r measuredRequest) cost(t *testing.T, g *growth, most int) time.Duration {
	t.Helper()
	most = min(most, r.most)
	before, calls := measure.CPUTime(t, g.M), 0
	// Start with few calls, because one request may take a second.
	for turn := 1; calls < most && measure.CPUTime(t, g.M)-before < growthRound; turn *= 2 {
		turn = min(turn, most-calls)
		measure.Concurrently(t, min(8, turn), turn, func(i int) error { return r.call(g, i) })
		calls += turn
		if t.Failed() {
			t.Fatalf("%s failed", r.name)
		}
	}
	return (measure.CPUTime(t, g.M) - before) / time.Duration(calls)
}
