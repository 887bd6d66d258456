package stress

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"

	"quorate/compat/harness"
)

// TestStress checks Quorate's safety under faults. With COMPAT_STRESS_SEEDS it plays a batch of schedules on both
// products, and also compares the totals. docs/internals/stress.md describes the variables.
func TestStress(t *testing.T) {
	seeds := os.Getenv("COMPAT_STRESS_SEEDS")
	if seeds == "" {
		harness.Parallel(t)
		CheckSafety(t)
		return
	}
	episodes := harness.EnvInt(t, "COMPAT_STRESS_EPISODES", 3)
	var totals Totals
	t.Cleanup(func() { totals.Report(t) }) // runs after the parallel subtests
	for word := range strings.SplitSeq(seeds, ",") {
		first, err := strconv.ParseInt(word, 10, 64)
		if err != nil {
			t.Fatalf("COMPAT_STRESS_SEEDS must be numbers separated by commas: %v", err)
		}
		for offset := range int64(harness.EnvInt(t, "COMPAT_STRESS_COUNT", 1)) {
			t.Run(fmt.Sprint("seed-", first+offset), func(t *testing.T) {
				harness.Parallel(t)
				Compare(t, first+offset, episodes, os.Getenv("COMPAT_STRESS_KIND"), &totals)
			})
		}
	}
}
