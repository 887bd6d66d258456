//go:build soak

package performance

import (
	"context"
	"fmt"
	"testing"
	"time"

	"quorate/compat/harness"
)

const (
	// A pod has 10 to 70 KB. Four of its five changes store it.
	podBytesMean     = 20_000
	podChangesRate   = 1500
	storedBytesRate  = podChangesRate * podBytesMean * 4 / 5
	largePodsPerNode = 150
)

// TestMeasureLargePods sends a real cluster's load to one member, whose database is half live pods and half history.
func TestMeasureLargePods(t *testing.T) { compareRounds(t, 1, []load{{"pods", largePods}}) }

func largePods(t *testing.T, s server) []figure {
	half := harness.Scaled(t, "database mb", 200, 30_000) * 1_000_000 / 2
	seconds := harness.Scaled(t, "seconds", 10, 3600)
	flags := []string{quiet, ampleQuota}
	if s.kind != harness.Real {
		flags = append(flags, "--memory-limit=2GiB")
	}
	c := launch(t, s, 1, 1, false, flags...)
	// History is longest just before a compaction, when it spans two intervals.
	interval := time.Duration(half/(storedBytesRate/1000)/2) * time.Millisecond
	nodes := half / podBytesMean / largePodsPerNode
	var inUse, file int64
	peaks := map[time.Time]float64{}
	rows, failed := c.benchKubernetes(func() {
		peaks[time.Now()] = c.peakMiB()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if status, err := c.client(0).Status(ctx, c.members[0].Endpoint()); err == nil {
			inUse, file = max(inUse, status.DbSizeInUse), max(file, status.DbSize)
		}
	}, fmt.Sprint("--nodes=", nodes), fmt.Sprint("--pods-per-node=", largePodsPerNode), "--pod-size=10000", "--pod-size-max=70000",
		fmt.Sprint("--rate=", nodes/10), fmt.Sprint("--pod-rate=", podChangesRate), "--events",
		fmt.Sprint("--compaction-interval=", interval), fmt.Sprintf("--duration=%ds", seconds))
	if failed > 0 && s.kind != harness.Real {
		t.Errorf("%d requests have failed: %+v", failed, rows)
	}
	var peak float64
	for at, memory := range peaks {
		if rows["renewal"].includes(at) {
			peak = max(peak, memory)
		}
	}
	during, between := rows["write during"].p99Millis(), rows["write between"].p99Millis()
	return []figure{
		{"failed requests", float64(failed)},
		{"compactions", float64(rows["compaction"].Requests)},
		{"p99 of writes between compactions, ms", between},
		{"p99 of writes during compactions, ms", during},
		{"most in use, GB", float64(inUse) / 1e9},
		{"largest file, GB", float64(file) / 1e9},
		{"peak memory, MiB", peak},
	}
}
