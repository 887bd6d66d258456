//go:build soak

package performance

import (
	"context"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/measure"
)

// TestMeasureCompactionImpactOnWrites measures on both products how long compacting 1,000 revisions takes,
// and how much it delays writes. Only the responses are checked.
func TestMeasureCompactionImpactOnWrites(t *testing.T) {
	harness.Parallel(t)
	revisions := 1000
	for _, kind := range []harness.Kind{harness.Real, harness.Ours} {
		m := harness.LaunchMeasured(t, kind)
		client := m.Client()
		last := fixture.FillRevisions(t, client, revisions)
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
