package api

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/measure"
)

// TestPhysicalCompactionOutlastsRequestTimeout makes a compaction take longer than the server's request timeout. A
// client that asked to wait for the compaction must still get a successful response when the rows are removed.
func TestPhysicalCompactionOutlastsRequestTimeout(t *testing.T) {
	harness.Parallel(t)
	out := fixture.Both(func(kind harness.Kind) string {
		m := harness.Launch(t, kind, "--compaction-batch-limit=100", "--compaction-sleep-interval=1s")
		client := m.Client()
		defer client.Close()
		last := fillRevisions(t, client, 2000) // half of them are removed
		began := time.Now()
		_, err := client.Compact(t.Context(), last, clientv3.WithCompactPhysical())
		return fmt.Sprintf("%v, after more than other requests have: %v", err, time.Since(began) > 7*time.Second)
	})
	if out[0] != out[1] || !strings.HasPrefix(out[0], "<nil>") {
		t.Error(expect.SideBySide(out[0], out[1]))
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

// TestMeasureCompactionImpactOnWrites measures on both products how long compacting COMPAT_COMPACTED revisions takes,
// and how much it delays writes. Only the responses are checked.
func TestMeasureCompactionImpactOnWrites(t *testing.T) {
	harness.Parallel(t)
	revisions := harness.EnvInt(t, "COMPAT_COMPACTED", 1000)
	for _, kind := range []harness.Kind{harness.Real, harness.Ours} {
		m := harness.LaunchMeasured(t, kind)
		client := m.Client()
		last := fillRevisions(t, client, revisions)
		quiet := measure.P99(measure.WriteLatencies(t, client, time.After(2*time.Second)))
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
		beside := measure.P99(measure.WriteLatencies(t, client, done))
		t.Logf("%s: %d revisions gone after %v; p99 of a write %v in quiet, %v meanwhile", kind, revisions, took, quiet, beside)
		client.Close()
		harness.MustStop(t, m)
	}
}
