package compat

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/stress"
)

// One of the ciSeeds is played unless COMPAT_STRESS_SEEDS names others. They begin with slow disks on
// all members, and with a long loss of the quorum.
const ciSeeds = "285,12749"

// TestStress plays schedules of faults on etcd and on Quorate, and compares what the clients experience.
// COMPAT_STRESS_COUNT extends each seed to that many consecutive ones.
func TestStress(t *testing.T) {
	// Not parallel: nine members need the machine, and other tests would disturb the comparison.
	seeds := os.Getenv("COMPAT_STRESS_SEEDS")
	if seeds == "" {
		seeds = ciSeeds
	}
	episodes := harness.EnvInt(t, "COMPAT_STRESS_EPISODES", 1)
	var totals stress.Totals
	words := strings.Split(seeds, ",")
	if seeds == ciSeeds {
		words = harness.Draw(t, 1, words...)
	} else {
		t.Cleanup(func() { totals.Report(t) }) // runs after the parallel subtests
	}
	for _, word := range words {
		first, err := strconv.ParseInt(word, 10, 64)
		if err != nil {
			t.Fatalf("COMPAT_STRESS_SEEDS must be numbers separated by commas: %v", err)
		}
		for offset := range int64(harness.EnvInt(t, "COMPAT_STRESS_COUNT", 1)) {
			t.Run(fmt.Sprint("seed-", first+offset), func(t *testing.T) {
				if seeds != ciSeeds {
					t.Parallel()
				}
				stress.Compare(t, first+offset, episodes, &totals)
			})
		}
	}
}
