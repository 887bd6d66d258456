//go:build soak

package performance

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/measure"
	"quorate/compat/internal/observe"
)

// headroomMiB is what docs/tasks/limits.md advises above the index.
const headroomMiB = 256

// TestMeasureChores runs each chore on both products, on one large database. It enforces the limits on
// bytes, and only reports times.
func TestMeasureChores(t *testing.T) {
	d := aged(t, harness.Scaled(t, "keys", 100_000, 10_000_000), 2)
	limit := d.limitMemory()
	for _, kind := range []harness.Kind{harness.Ours, harness.Real} {
		harness.MustStop(t, d.Member)
		d.Kind = kind
		d.measureStart(t)
		d.atMost(t, "index, bytes per key", observe.Scrape(d.Member)["quorate_index_bytes"]/float64(d.keys), 80)
		begun := time.Now()
		expect.Succeeds(t)(d.client.HashKV(t.Context(), d.Endpoint(), 0))
		d.report(t, "hash, s", time.Since(begun).Seconds())
		d.measureCompaction(t)
		d.measureCatchUp(t, limit)
		d.atMost(t, "peak memory so far, MiB", peakMiB(t, d.Member), limit)
		if kind == harness.Ours {
			// The file that etcd maps cannot be evicted.
			d.measureColdPuts(t)
		}
		d.measureListBehindWatchers(t)
		if kind == harness.Ours {
			d.compact(t)
		}
	}
}

// limitMemory sets the advised memory limit for all later starts, and returns it in MiB.
func (d *database) limitMemory() float64 {
	limit := observe.Scrape(d.Member)["quorate_index_bytes"]/(1<<20) + headroomMiB
	d.cluster.Env = append(d.cluster.Env, fmt.Sprintf("ETCD_MEMORY_LIMIT=%.0fMiB", limit))
	d.Env = d.cluster.Env
	return limit
}

func (d *database) report(t *testing.T, what string, figure float64) {
	t.Logf("\nevidence: | %s | %s | %.2f |", what, d.Kind, figure)
}

// atMost reports and checks a figure that only Quorate has.
func (d *database) atMost(t *testing.T, what string, figure, limit float64) {
	if d.Kind != harness.Ours {
		return
	}
	if d.report(t, what, figure); figure > limit {
		t.Errorf("%s: %.2f exceeds %.2f", what, figure, limit)
	}
}

func (d *database) measureStart(t *testing.T) {
	d.report(t, "cold start, s", d.start(t).Seconds())
	d.report(t, "file, GB", d.bytes(t)/1e9)
	d.report(t, "anonymous memory after the start, MiB", anonymousMiB(t, d.Member))
	// The process also reads its WAL, up to twice.
	var log float64
	for _, segment := range expect.ResultOf(harness.LogFiles(d.Dir))(t) {
		log += float64(expect.ResultOf(os.Stat(segment))(t).Size())
	}
	d.atMost(t, "read by the start, with the WAL / file", bytesRead(t, d.Member)/d.bytes(t), 1.2+2*log/d.bytes(t))
}

// latenciesDuring repeats a request while work runs, and returns its durations in milliseconds.
func latenciesDuring(t *testing.T, client *clientv3.Client, request clientv3.Op, work func()) (all []float64) {
	working, done := context.WithCancel(t.Context())
	var probe sync.WaitGroup
	defer probe.Wait()
	defer done()
	probe.Go(func() {
		for ; working.Err() == nil || len(all) == 0; time.Sleep(20 * time.Millisecond) {
			begun := time.Now()
			if _, err := client.Do(t.Context(), request); err != nil {
				t.Error(err)
			}
			all = append(all, time.Since(begun).Seconds()*1000)
		}
	})
	work()
	return
}

func (d *database) measureCompaction(t *testing.T) {
	d.update(t, 1000)
	read, begun := bytesRead(t, d.Member), time.Now()
	puts := latenciesDuring(t, d.client, clientv3.OpPut("probe", ""), func() { d.compact(t) })
	d.report(t, "compacting 1,000 rows, s", time.Since(begun).Seconds())
	d.report(t, "slowest put meanwhile, ms", slices.Max(puts))
	d.atMost(t, "read meanwhile, MB", (bytesRead(t, d.Member)-read)/1e6, 50)
}

func (d *database) measureCatchUp(t *testing.T, limitMiB float64) {
	revision, read, begun := d.revision(t), bytesRead(t, d.Member), time.Now()
	var learner *harness.Member
	// Without further writes, a new etcd member never becomes ready after its snapshot.
	puts := latenciesDuring(t, d.client, clientv3.OpPut("probe", ""), func() {
		learner = d.cluster.Join(d.Kind, true)
		awaitRevision(t, learner, func() int64 { return revision })
	})
	d.report(t, "new member, s", time.Since(begun).Seconds())
	d.report(t, "slowest put meanwhile, ms", slices.Max(puts))
	if d.Kind == harness.Ours {
		comparisons := func() float64 { return observe.Scrape(d.Member)["quorate_data_comparisons_total"] }
		before, joined := comparisons(), time.Now()
		fixture.MustPut(t, d.client, "probe", "")
		expect.Eventually(t, "the members compare their data", func() bool { return comparisons() > before })
		d.report(t, "until the next comparison, s", time.Since(joined).Seconds())
	}
	d.atMost(t, "read by the leader for both / file", (bytesRead(t, d.Member)-read)/d.bytes(t), 1.2)
	d.atMost(t, "peak memory of the new member, MiB", peakMiB(t, learner), limitMiB)
	d.cluster.Remove(learner)
	learner.Kill()
	expect.Succeeds(t)(nil, os.RemoveAll(learner.Dir))
}

// awaitRevision waits until a new member has reached a revision, which may grow meanwhile.
func awaitRevision(t *testing.T, m *harness.Member, revision func() int64) {
	for begun := time.Now(); ; time.Sleep(100 * time.Millisecond) {
		wanted := revision()
		if status, err := m.Status(); err == nil && status.Header.Revision >= wanted {
			return
		}
		if !m.Running() || time.Since(begun) > hangTimeout {
			t.Fatalf("the new member did not catch up:\n%s", m.LogTail(20))
		}
	}
}

// measureColdPuts reports the median of several rounds, because one round takes less than a second.
func (d *database) measureColdPuts(t *testing.T) {
	ratios := make([]float64, 9)
	for i := range ratios {
		watched, plain := d.coldPuts(t, true), d.coldPuts(t, false)
		t.Logf("cold puts per second: %.0f with a prev_kv watcher, %.0f without", watched, plain)
		ratios[i] = watched / plain
	}
	d.report(t, "rate of cold puts with a prev_kv watcher / without", measure.MedianOf(ratios))
}

// coldPuts returns the puts per second of 64 clients, until a watcher of previous values has them all.
func (d *database) coldPuts(t *testing.T, isWatched bool) float64 {
	const puts = 4000
	d.evict(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var responses clientv3.WatchChan
	if isWatched {
		responses = d.client.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithPrevKV())
	}
	begun := time.Now()
	measure.Concurrently(t, 64, puts, func(int) error {
		_, err := d.client.Put(ctx, key(rand.IntN(d.keys)), value)
		return err
	})
	for events := 0; isWatched && events < puts; {
		response, isOpen := <-responses
		if events += len(response.Events); !isOpen {
			t.Fatal("the watch has ended")
		}
	}
	return puts / time.Since(begun).Seconds()
}

// measureListBehindWatchers lists a few keys while many streams find their events behind other revisions.
func (d *database) measureListBehindWatchers(t *testing.T) {
	const streams, events = 2000, 300
	end := clientv3.GetPrefixRangeEnd(prefix)
	request := &pb.WatchCreateRequest{Key: []byte(prefix), RangeEnd: []byte(end), StartRevision: d.revision(t) + 1}
	d.noise(t, 30_000)
	for i := range events {
		fixture.MustPut(t, d.client, key(i), value[:256])
	}
	var opened [streams]pb.Watch_WatchClient
	for i := range opened {
		conn := expect.ResultOf(d.Dial())(t)
		defer conn.Close()
		opened[i] = expect.ResultOf(pb.NewWatchClient(conn).Watch(t.Context()))(t)
	}
	resume := func(i int) error {
		stream := opened[i-1]
		err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: request}})
		for missing := events; err == nil && missing > 0; {
			var response *pb.WatchResponse
			if response, err = stream.Recv(); response.GetCanceled() {
				return errors.New("a watch was cancelled")
			}
			missing -= len(response.GetEvents())
		}
		return err
	}
	list := clientv3.OpGet("noise/", clientv3.WithPrefix(), clientv3.WithLimit(500))
	lists := latenciesDuring(t, d.client, list, func() { measure.Concurrently(t, streams, streams, resume) })
	d.report(t, "median list of 500 keys behind 2,000 resuming watchers, ms", measure.MedianOf(lists))
	d.report(t, "slowest such list, ms", slices.Max(lists))
}
