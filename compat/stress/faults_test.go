package stress

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"quorate/compat/harness"
)

// fullBatch is the number of consecutive seeds that must reach every case.
const fullBatch = 40

// TestStress checks Quorate's safety under faults. With COMPAT_STRESS_SEEDS it plays a batch of schedules on both
// products, and also compares the totals. docs/internals/stress.md describes the variables.
func TestStress(t *testing.T) {
	seeds := os.Getenv("COMPAT_STRESS_SEEDS")
	if seeds == "" {
		harness.Parallel(t)
		for name, check := range map[string]func(*testing.T){"faults": CheckSafety, "power": CheckPowerAndMembers} {
			t.Run(name, func(t *testing.T) {
				harness.Parallel(t)
				check(t)
			})
		}
		return
	}
	options := Options{Episodes: harness.EnvInt(t, "COMPAT_STRESS_EPISODES", 4),
		Kind: os.Getenv("COMPAT_STRESS_KIND"), Members: harness.EnvInt(t, "COMPAT_STRESS_MEMBERS", 0),
		Alone: os.Getenv("COMPAT_STRESS_ALONE") != ""}
	count := harness.Scaled(t, "seeds", 1, 40)
	var totals Totals
	t.Cleanup(func() { totals.Report(t) }) // runs after the parallel subtests
	if count >= fullBatch && options.Kind == "" && options.Members == 0 {
		t.Cleanup(func() { totals.RequireAllCases(t) })
	}
	for word := range strings.SplitSeq(seeds, ",") {
		first, err := strconv.ParseInt(word, 10, 64)
		if err != nil {
			t.Fatalf("COMPAT_STRESS_SEEDS must be numbers separated by commas: %v", err)
		}
		for offset := range int64(count) {
			t.Run(fmt.Sprint("seed-", first+offset), func(t *testing.T) {
				harness.Parallel(t)
				Compare(t, first+offset, options, &totals)
			})
		}
	}
}

// TestPowerLossWithoutSyncsIsNoticed shows that a power loss discards data, and that the checks report the loss.
func TestPowerLossWithoutSyncsIsNoticed(t *testing.T) {
	harness.Parallel(t)
	r := startRun(t, deploy(t, harness.Ours, settings{size: 1}, "--unsafe-no-fsync"))
	// Without syncs, only the files of a stopped member can be copied consistently.
	restart := kill(r, r.Members[0])
	defer r.trackSyncs()()
	restart()
	mustEventually(t, func(ctx context.Context) error { return r.uniqueWrites.Put(ctx, r.admin) })
	powerLossOfAll(r, condition{})
	r.cancel()
	r.requests.Wait()
	r.background.Wait()
	failures := r.failures()
	t.Log(failures)
	if !slices.ContainsFunc(failures, func(text string) bool { return strings.Contains(text, "acknowledged and lost") }) {
		t.Error("no write was reported as lost")
	}
}
