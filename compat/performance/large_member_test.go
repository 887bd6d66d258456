//go:build soak

package performance

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"regexp"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// compactions is the number of compactions during the load.
const compactions = 10

// failures matches the line that `quorate bench` prints for each kind of error.
var failures = regexp.MustCompile(`(?m)^  \[\d+\]\t`)

// TestLargeMemberUnderLoad serves the requests of 5,000 Kubernetes nodes from a large database,
// and then kills the member during writes. Before the load, it measures how long a new member takes.
func TestLargeMemberUnderLoad(t *testing.T) {
	d := aged(t, harness.Scaled(t, "keys", 100_000, 28_000_000), 2)
	d.measureCatchUp(t, d.limitMemory())
	d.measureColdPuts(t)
	d.serveKubernetes(t, time.Duration(harness.Scaled(t, "seconds", 10, 1200))*time.Second)
	d.report(t, "peak memory under load, MiB", peakMiB(t, d.Member))

	var writes harness.UniqueWrites
	var writer sync.WaitGroup
	client := d.Client()
	writer.Go(func() {
		for writes.Put(t.Context(), client) == nil {
		}
	})
	revision := d.revision(t)
	before := expect.ResultOf(d.client.HashKV(t.Context(), d.Endpoint(), revision))(t)
	d.Kill()
	client.Close()
	writer.Wait()

	d.measureStart(t)
	for _, violation := range expect.ResultOf(writes.Check(t.Context(), d.client))(t) {
		t.Error(violation)
	}
	after := expect.ResultOf(d.client.HashKV(t.Context(), d.Endpoint(), revision))(t)
	if keys := fixture.CountKeys(d.client, prefix); after.Hash != before.Hash || keys != int64(d.keys) {
		t.Errorf("%d of %d keys remain, and the hash is %d instead of %d", keys, d.keys, after.Hash, before.Hash)
	}
}

// serveKubernetes also updates random old keys, because the objects of the benchmark stay in the cache.
func (d *database) serveKubernetes(t *testing.T, duration time.Duration) {
	var output bytes.Buffer
	bench := exec.CommandContext(t.Context(), expect.ResultOf(harness.LoadTools())(t).Ours, "bench", "kubernetes",
		"--nodes=5000", "--rate=500", fmt.Sprint("--duration=", duration), "--endpoints="+d.Endpoint())
	bench.Stdout, bench.Stderr = &output, &output
	expect.Succeeds(t)(nil, bench.Start())
	previous := d.revision(t) + 1
	for range compactions {
		for begun := time.Now(); time.Since(begun) < duration/compactions; time.Sleep(10 * time.Millisecond) {
			expect.Succeeds(t)(d.client.Put(t.Context(), key(rand.IntN(d.keys)), value, clientv3.WithPrevKV()))
		}
		// Like an API server, compact up to the revision of the last turn.
		expect.Succeeds(t)(d.client.Compact(t.Context(), previous, clientv3.WithCompactPhysical()))
		previous = d.revision(t)
	}
	if err := bench.Wait(); err != nil || failures.Match(output.Bytes()) {
		t.Errorf("requests have failed: %v", err)
	}
	t.Log(&output)
}
