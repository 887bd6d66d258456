package storage

import (
	"fmt"
	"math/rand"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/workload"
)

// TestStartsOnDataDirsOfOlderEtcd starts Quorate on directories of etcd 3.5 and 3.6, after a stop or a kill, with and
// without snapshots on disk. All data must be present, and etcd 3.7 must start on the result. The WAL of 3.5 contains
// v2 API requests, with which the member published its name and URLs.
func TestStartsOnDataDirsOfOlderEtcd(t *testing.T) {
	harness.Parallel(t)
	for _, older := range harness.Draw(t, 1, harness.Real35, harness.Real36) {
		for _, isKilled := range []bool{false, true} {
			for _, count := range []int{100000, 40} {
				name := fmt.Sprintf("%s/killed=%v/snapshot-count=%d", older, isKilled, count)
				t.Run(name, func(t *testing.T) {
					harness.Parallel(t)
					olderDirectory(t, older, isKilled, count)
				})
			}
		}
	}
}

func olderDirectory(t *testing.T, older harness.Kind, isKilled bool, count int) {
	m := harness.Launch(t, older, fmt.Sprintf("--snapshot-count=%d", count))
	r := rand.New(rand.NewSource(int64(count)))
	for _, next := range []harness.Kind{harness.Ours, harness.Real} {
		workload.DisarmAlarms(t, m)
		workload.Run(t, m, r, harness.Scaled(t, "operations", 150, 3000))
		before := workload.State(t, m)
		harness.MustEnd(t, m, isKilled)
		m.Kind = next
		harness.MustStart(t, m)
		if after := workload.State(t, m); after != before {
			t.Fatalf("on %s the data differ\n%s", m.Kind, expect.Differences(before, after))
		}
	}
	fixture.Halt(t, m, isKilled)
}
