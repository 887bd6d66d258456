//go:build soak

package performance

import (
	"fmt"
	"os/exec"
	"slices"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/measure"
)

const (
	objectsPrefix = "/registry/objects/"
	objects       = 1024
	writers       = 128
)

// serialThreads are the threads on the write path that a Quorate member has only once.
var serialThreads = []string{"pump-0", "log", "apply", "watch", "commit"}

// renewals updates node leases on one member, which two API servers watch.
func renewals(t *testing.T, s server) []figure {
	cost, _ := updateObjects(launch(t, s, 1, 16, false), 2, 400, 15)
	return byThread(t, s, "renewal, Go client", cost)
}

// renewalsAtFullLoad sends the same requests with `quorate bench`. On a few shared cores, the Go client cannot keep
// Quorate busy, so its threads spend their time on wake-ups and on the syncs of small batches.
func renewalsAtFullLoad(t *testing.T, s server) []figure {
	c := launch(t, s, 1, 1, false)
	tools, err := harness.LoadTools()
	c.must(err)
	return byThread(t, s, "renewal, full load", c.costOf(func() {
		output, err := exec.CommandContext(c.ctx, tools.Ours, "bench", "kubernetes", "--only-renewals",
			"--pods-per-node=1", "--duration=3s", "--endpoints="+c.members[0].Endpoint()).CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %s", err, output)
		}
	}))
}

func byThread(t *testing.T, s server, load string, cost cost) []figure {
	figures := []figure{
		{load + ": busiest serial thread (etcd: all CPU), us", cost.cpu, cpuRule},
		{load + ": all CPU, us", cost.cpu, cpuRule},
	}
	if s.kind == harness.Real {
		return figures
	}
	if cost.threads["apply"] == 0 {
		t.Fatal("the kernel reports no CPU time for the apply thread; it needs CONFIG_SCHED_INFO")
	}
	figures[0].value = 0
	for _, name := range serialThreads {
		figures[0].value = max(figures[0].value, cost.threads[name])
		figures = append(figures, figure{load + ": thread " + name + ", us", cost.threads[name], unjudged})
	}
	return figures
}

// updatesOverTLS updates pods on three members, each of which has its own API server.
func updatesOverTLS(t *testing.T, s server) []figure {
	c := launch(t, s, 3, 3, true)
	cost, latencies := updateObjects(c, 3, 4096, 12)
	return []figure{
		{"mutual TLS: CPU per update of 4 KiB, us", cost.cpu, cpuRule},
		{"mutual TLS: updates per second", cost.perSecond, throughputRule},
		{"mutual TLS: p99, ms", measure.P99Millis(latencies), p99Rule},
		{"mutual TLS: peak memory of a member, MiB", c.peakMiB(), memoryRule},
	}
}

// updateObjects creates the objects, and then measures several updates of each, until every watcher has all events.
func updateObjects(c *cluster, watchers, size, passes int) (result cost, sorted []time.Duration) {
	value, revisions := randomValue(size), make([]int64, objects)
	writeObjects(c, revisions, value, 1)
	var watching sync.WaitGroup
	c.t.Cleanup(watching.Wait)
	for i := range watchers {
		responses := c.client(i).Watch(c.ctx, objectsPrefix, clientv3.WithPrefix(), clientv3.WithPrevKV(),
			clientv3.WithProgressNotify(), clientv3.WithRev(slices.Max(revisions)+1))
		watching.Go(func() {
			missing := objects * passes
			for response := range responses {
				if missing -= len(response.Events); missing == 0 {
					return
				}
			}
			c.t.Errorf("a watch ended with %d events missing", missing)
		})
	}
	result = c.costOf(func() {
		sorted = writeObjects(c, revisions, value, passes)
		watching.Wait()
	})
	return result, sorted
}

// writeObjects sends an API server's transaction for each object in each pass, and returns the sorted latencies.
func writeObjects(c *cluster, revisions []int64, value string, passes int) []time.Duration {
	latencies := make([]time.Duration, objects*passes)
	measure.Concurrently(c.t, writers, writers, func(writer int) error {
		for i := writer - 1; i < len(latencies); i += writers {
			object, begun := i%objects, time.Now()
			key := fmt.Sprintf("%sdefault/object-%07d", objectsPrefix, object)
			response, err := c.client(writer).Txn(c.ctx).
				If(clientv3.Compare(clientv3.ModRevision(key), "=", revisions[object])).
				Then(clientv3.OpPut(key, value)).Else(clientv3.OpGet(key)).Commit()
			if err != nil {
				return err
			}
			if !response.Succeeded {
				return fmt.Errorf("the only writer of %s had a conflict", key)
			}
			revisions[object], latencies[i] = response.Header.Revision, time.Since(begun)
		}
		return nil
	})
	if c.t.Failed() {
		c.t.FailNow()
	}
	slices.Sort(latencies)
	return latencies
}
