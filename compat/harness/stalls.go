package harness

import (
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"
)

const (
	stallProbeInterval = 25 * time.Millisecond
	// stallMin is a heartbeat interval. A failover consists of several steps, and a stall can delay each of them.
	stallMin = 100 * time.Millisecond
)

// Stalls measures whether the machine keeps processes waiting for the CPU or the disk. The measurement does not involve
// the product, so a bug in the product cannot excuse itself.
type Stalls struct {
	t       testing.TB
	mu      sync.Mutex
	due     time.Time
	longest time.Duration
}

// WatchStalls syncs a small file at intervals until the test ends.
func WatchStalls(t testing.TB) *Stalls {
	t.Helper()
	file, err := os.OpenFile(filepath.Join(t.TempDir(), "probe"), os.O_CREATE|os.O_WRONLY|os.O_SYNC, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	s, ctx := &Stalls{t: t, due: time.Now()}, t.Context()
	go func() {
		defer file.Close()
		for ; ctx.Err() == nil; time.Sleep(stallProbeInterval) {
			_, _ = file.WriteAt([]byte{0}, 0) // only the duration matters
			s.mu.Lock()
			s.longest, s.due = max(s.longest, time.Since(s.due)), time.Now().Add(stallProbeInterval)
			s.mu.Unlock()
		}
	}()
	return s
}

// Longest is the longest stall so far.
func (s *Stalls) Longest() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return max(s.longest, time.Since(s.due))
}

// Timing is for a promise that holds on a responsive machine. A miss is final unless the machine has stalled.
func (s *Stalls) Timing() testing.TB { return TimingIf(s.t, s.Longest() >= stallMin) }
