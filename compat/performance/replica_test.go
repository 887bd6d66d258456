//go:build soak

package performance

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/measure"
	"quorate/compat/internal/observe"
)

const (
	replicaWatchers = 2000
	// Each write goes to one of this many keys, and so reaches 20 watchers.
	watchedKeys = 100
	// Eight writers with this pause offer 500 writes a second.
	writePause = 16 * time.Millisecond
)

// inTurns runs the variants in rotating order for several rounds. It returns each variant's median, and
// the median of its ratios to the first variant of the same round.
func inTurns(t *testing.T, variants ...func() float64) (medians, ratios []float64) {
	values := make([][]float64, len(variants))
	for round := range harness.Scaled(t, "rounds", 1, 15) {
		for turn := range variants {
			at := (round + turn) % len(variants)
			values[at] = append(values[at], variants[at]())
		}
	}
	for _, own := range values {
		relative := slices.Clone(own)
		for round := range relative {
			relative[round] /= values[0][round]
		}
		medians, ratios = append(medians, measure.MedianOf(own)), append(ratios, measure.MedianOf(relative))
	}
	return medians, ratios
}

// putSteadily makes a fixed number of writes of 1 KiB at a fixed rate, and returns the sorted latencies.
func putSteadily(t *testing.T, client *clientv3.Client, count int) []time.Duration {
	return measure.PutRandom(t, client, 8, 1024, writePause, func(i int) string {
		if i >= count {
			return ""
		}
		return fmt.Sprint("k/", i%watchedKeys)
	})
}

// TestMeasureReplicas checks what a replica costs the voters.
func TestMeasureReplicas(t *testing.T) {
	t.Run("watchers", measureMovedWatchers)
	t.Run("stall", measureStalledReplica)
	t.Run("reads", measureSingleVoterReads)
}

func measureMovedWatchers(t *testing.T) {
	const writes, connections = 500, 20
	c := harness.LaunchCluster(t, false, clusters.Mix("QQQ").Kinds(), clusters.RoomForReplicas)
	voters, writer := slices.Clone(c.Members), c.ClientOf(c.WaitLeader())
	replica := clusters.AddReplica(t, c)
	votersCPU := func() (sum time.Duration) {
		for _, m := range voters {
			sum += measure.CPUTime(t, m)
		}
		return sum
	}
	with := func(watchers int, at *harness.Member) func() float64 {
		var clients []*clientv3.Client
		for range connections {
			clients = append(clients, c.ClientOf(at))
		}
		return func() float64 {
			ctx, cancel := context.WithCancel(t.Context())
			var events atomic.Int64
			var readers sync.WaitGroup
			for i := range watchers {
				readers.Go(func() {
					for response := range clients[i%connections].Watch(ctx, fmt.Sprint("k/", i/connections)) {
						events.Add(int64(len(response.Events)))
					}
				})
			}
			expect.Eventually(t, "the watchers are open", func() bool { return observe.WatchersOf(t, at) == watchers })
			c.Settle()
			before := votersCPU()
			putSteadily(t, writer, writes)
			expect.Eventually(t, "all events arrive", func() bool { return events.Load() == int64(writes*watchers/watchedKeys) })
			used := votersCPU() - before
			cancel()
			readers.Wait()
			expect.Eventually(t, "the watchers are closed", func() bool { return observe.WatchersOf(t, at) == 0 })
			return float64(used.Microseconds()) / writes
		}
	}
	cpu, ratio := inTurns(t, with(0, replica), with(replicaWatchers, c.Others(c.WaitLeader())[0]), with(replicaWatchers, replica))
	t.Logf("evidence: the voters use %.0f µs of CPU for each write without watchers, %.0f µs (x%.2f) with %d watchers on a voter, "+
		"and %.0f µs (x%.2f) with them on a replica", cpu[0], cpu[1], ratio[1], replicaWatchers, cpu[2], ratio[2])
	if ratio[2] > 1.3 {
		t.Errorf("the watchers of a replica raise the voters' CPU by x%.2f", ratio[2])
	}
}

// measureStalledReplica writes more entries in each stall than the leader may have in flight to the replica.
func measureStalledReplica(t *testing.T) {
	c := harness.LaunchCluster(t, false, clusters.Mix("QQQ").Kinds(), clusters.RoomForReplicas)
	writer := c.ClientOf(c.WaitLeader())
	replica := clusters.AddReplica(t, c)
	running := func() float64 { return measure.P99Millis(putSteadily(t, writer, 1000)) }
	stalled := func() (p99 float64) {
		fixture.WhilePaused(t, replica, func() { p99 = running() })
		c.Settle()
		return p99
	}
	p99, ratio := inTurns(t, running, stalled)
	t.Logf("evidence: the p99 of writes is %.2f ms while the replica runs, and %.2f ms (x%.2f) while it is stalled", p99[0], p99[1], ratio[1])
	if ratio[1] > 1.1 {
		t.Errorf("a stalled replica raises the p99 of writes by x%.2f", ratio[1])
	}
}

func measureSingleVoterReads(t *testing.T) {
	var clients []*clientv3.Client
	for replicas := range 2 {
		c := harness.LaunchCluster(t, false, clusters.Mix("Q").Kinds(), clusters.RoomForReplicas)
		clients = append(clients, c.Client())
		fixture.MustPut(t, clients[replicas], "key", "value")
		for range replicas {
			clusters.AddReplica(t, c)
		}
	}
	for _, load := range []struct{ workers, reads int }{{1, 1000}, {32, 5000}} {
		rate := func(client *clientv3.Client) func() float64 {
			return func() float64 {
				return float64(load.reads) / measure.Concurrently(t, load.workers, load.reads, func(int) error {
					_, err := client.Get(t.Context(), "key")
					return err
				}).Seconds()
			}
		}
		rates, ratio := inTurns(t, rate(clients[0]), rate(clients[1]))
		t.Logf("evidence: with %d concurrent linearizable reads, a single voter serves %.0f a second alone, and %.0f (x%.2f) with a replica",
			load.workers, rates[0], rates[1], ratio[1])
	}
}
