//go:build soak

package procedures

import (
	"fmt"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// Procedures mostly wait, so many run at once. But members that get no CPU time hold elections, which take more of it. So
// beyond a few procedures, the next one begins only while few threads wait for a core.
const (
	proceduresPerCoreMin = 4
	runnablePerCoreMax   = 10
	loadSamples          = 20
	loadSampleInterval   = 50 * time.Millisecond
)

var (
	admissionQueue sync.Mutex
	admitted       atomic.Int64
)

// admit waits until the machine has room for another procedure, which lasts until the test ends.
func admit(t *testing.T) {
	admissionQueue.Lock()
	defer admissionQueue.Unlock()
	cores := runtime.NumCPU()
	for admitted.Load() >= int64(cores*proceduresPerCoreMin) && runnableThreads() > cores*runnablePerCoreMax {
	}
	admitted.Add(1)
	t.Cleanup(func() { admitted.Add(-1) })
}

// runnableThreads returns the mean number over the next second, or zero if it is unknown.
func runnableThreads() (sum int) {
	for range loadSamples {
		time.Sleep(loadSampleInterval)
		text, _ := os.ReadFile("/proc/loadavg")
		var average float64
		var runnable int
		_, _ = fmt.Sscanf(string(text), "%f %f %f %d/", &average, &average, &average, &runnable)
		sum += runnable
	}
	return sum / loadSamples
}
