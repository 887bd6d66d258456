// Package measure generates load, and measures latency and CPU time.
package measure

import (
	"crypto/rand"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sys/unix"

	"quorate/compat/harness"
)

// PutRandom writes random values to the keys that key names, until it names none. Each of the clients pauses after a
// put. It returns the sorted latencies.
func PutRandom(t *testing.T, client *clientv3.Client, clients, size int, pause time.Duration, key func(int) string) []time.Duration {
	t.Helper()
	var next atomic.Int64
	var wg sync.WaitGroup
	latencies := make([][]time.Duration, clients)
	for i := range clients {
		wg.Go(func() {
			value := make([]byte, size)
			for name := key(int(next.Add(1) - 1)); name != ""; name = key(int(next.Add(1) - 1)) {
				rand.Read(value)
				begun := time.Now()
				if _, err := client.Put(t.Context(), name, string(value)); err != nil {
					t.Error(err)
					return
				}
				latencies[i] = append(latencies[i], time.Since(begun))
				time.Sleep(pause - time.Since(begun))
			}
		})
	}
	if wg.Wait(); t.Failed() {
		t.FailNow()
	}
	return slices.Sorted(slices.Values(slices.Concat(latencies...)))
}

// KeysDuring names 1,000 keys in turn for a duration.
func KeysDuring(duration time.Duration) func(int) string {
	end := time.Now().Add(duration)
	return func(i int) string {
		if time.Now().After(end) {
			return ""
		}
		return fmt.Sprint("k/", i%1000)
	}
}

func P99Millis(sorted []time.Duration) float64 { return sorted[len(sorted)*99/100].Seconds() * 1000 }

func MedianOf(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

// CPUTime returns the CPU time that a member has used.
func CPUTime(t *testing.T, m *harness.Member) time.Duration { return ProcessCPUTime(t, m.Pid()) }

// ProcessCPUTime returns the CPU time of any process. It reads the process's CPU clock, because /proc counts in steps
// of 10 ms.
func ProcessCPUTime(t *testing.T, pid int) time.Duration {
	t.Helper()
	var used unix.Timespec
	// This clock ID is the one that clock_getcpuclockid(3) returns on Linux.
	if err := unix.ClockGettime(int32(^pid<<3|2), &used); err != nil {
		t.Fatal(err)
	}
	return time.Duration(used.Nano())
}

// Concurrently spreads calls over concurrent workers, each with one call in flight, and returns the total duration.
func Concurrently(t *testing.T, workers, calls int, call func(i int) error) time.Duration {
	t.Helper()
	var next atomic.Int64
	var all sync.WaitGroup
	begun := time.Now()
	for range workers {
		all.Go(func() {
			for i := int(next.Add(1)); i <= calls; i = int(next.Add(1)) {
				if err := call(i); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	all.Wait()
	return time.Since(begun)
}

func Median(sorted []time.Duration) time.Duration { return sorted[len(sorted)/2] }

func RoundMillis(d time.Duration) time.Duration { return d.Round(time.Millisecond) }

// WriteLatencies puts keys one at a time until end fires, and returns the sorted latencies.
func WriteLatencies(t *testing.T, client *clientv3.Client, end <-chan time.Time) []time.Duration {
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

func P99(sorted []time.Duration) time.Duration { return Permille(sorted, 990) }

// Permille returns the latency at a quantile that is given in thousandths.
func Permille(sorted []time.Duration, part int) time.Duration {
	if len(sorted) == 0 {
		return 0
	}
	return sorted[len(sorted)*part/1000]
}
