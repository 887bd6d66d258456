package compat

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
)

// TestCompactionWait makes a compaction take longer than the server's request timeout. A client that asked to wait for
// the compaction must still get a successful response when the rows are removed.
func TestCompactionWait(t *testing.T) {
	t.Parallel()
	out := both(func(kind harness.Kind) string {
		m := harness.Launch(t, kind, "--compaction-batch-limit=100", "--compaction-sleep-interval=1s")
		client := m.Client()
		defer client.Close()
		last := fillRevisions(t, client, 1000)
		began := time.Now()
		_, err := client.Compact(t.Context(), last, clientv3.WithCompactPhysical())
		return fmt.Sprintf("%v, after more than other requests have: %v", err, time.Since(began) > 7*time.Second)
	})
	if out[0] != out[1] || !strings.HasPrefix(out[0], "<nil>") {
		t.Error(sideBySide(out[0], out[1]))
	}
}

// fillRevisions writes the given number of revisions, and returns the last one.
func fillRevisions(t *testing.T, client *clientv3.Client, revisions int) int64 {
	var wg sync.WaitGroup
	for worker := range 32 {
		wg.Go(func() {
			for i := worker; i < revisions; i += 32 {
				if _, err := client.Put(t.Context(), fmt.Sprint("fill", i%1000), strings.Repeat("x", 100)); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
	p, err := client.Get(t.Context(), "fill0")
	if err != nil {
		t.Fatal(err)
	}
	return p.Header.Revision
}

// TestCompactionBesideWrites measures on both products how long compacting COMPAT_COMPACTED revisions takes, and how
// much it delays writes. Only the responses are checked; the figures are for docs/internals/performance.md.
func TestCompactionBesideWrites(t *testing.T) {
	t.Parallel()
	revisions := harness.EnvInt(t, "COMPAT_COMPACTED", 1000)
	for _, kind := range []harness.Kind{harness.Real, harness.Ours} {
		m := harness.Launch(t, kind)
		client := m.Client()
		last := fillRevisions(t, client, revisions)
		quiet := p99(writes(t, client, time.After(2*time.Second)))
		done := make(chan time.Time)
		var took time.Duration
		go func() {
			defer close(done)
			began := time.Now()
			if _, err := client.Compact(context.Background(), last, clientv3.WithCompactPhysical()); err != nil {
				t.Error(err)
			}
			took = time.Since(began)
		}()
		beside := p99(writes(t, client, done))
		t.Logf("%s: %d revisions gone after %v; p99 of a write %v in quiet, %v meanwhile", kind, revisions, took, quiet, beside)
		client.Close()
		harness.MustStop(t, m)
	}
}

// writes puts keys one at a time until end fires, and returns the sorted latencies.
func writes(t *testing.T, client *clientv3.Client, end <-chan time.Time) []time.Duration {
	var all []time.Duration
loop:
	for {
		select {
		case <-end:
			break loop
		default:
		}
		began := time.Now()
		if _, err := client.Put(t.Context(), "beside", "x"); err != nil {
			t.Error(err)
			break
		}
		all = append(all, time.Since(began))
	}
	slices.Sort(all)
	return all
}

// latencyImpact holds the write latencies with and without a disturbance, over several rounds. All three lists are
// sorted.
type latencyImpact struct {
	quiet, during []time.Duration
	// The ratio of the two p99 latencies in each round.
	ratios []float64
}

// round measures writes for one phase, then during the disturbance that begin starts, and then for another phase. The
// baseline is taken on both sides because the speed of a shared disk drifts.
func (n *latencyImpact) round(t *testing.T, client *clientv3.Client, phase time.Duration, begin func() <-chan time.Time) {
	around := writes(t, client, time.After(phase))
	beside := writes(t, client, begin())
	around = append(around, writes(t, client, time.After(phase))...)
	slices.Sort(around)
	n.ratios = append(n.ratios, float64(p99(beside))/float64(p99(around)))
	n.quiet, n.during = append(n.quiet, around...), append(n.during, beside...)
	slices.Sort(n.quiet)
	slices.Sort(n.during)
	slices.Sort(n.ratios)
}
