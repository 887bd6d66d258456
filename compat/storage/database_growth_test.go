package storage

import (
	"fmt"
	"math/rand"
	"slices"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/measure"
)

const (
	churnKeys = 20_000
	// The maximum size of a value, in bytes. One write in ten is a delete.
	churnValueMax = 4096
	churnWorkers  = 8
	// Writes per second of each worker.
	churnRate = 60
	// Compactions keep this many revisions.
	churnKept = 1000
	// The database file grows in steps, so it may exceed twice the size in use by this many bytes.
	churnSlack = 16 << 20
)

// churnMember is a member whose keys are continually created, updated and deleted.
type churnMember struct {
	name      string
	m         *harness.Member
	compacted bool
	took      []time.Duration
	// The file size and the size in use, at the moment when the file exceeded twice the size in use by the most.
	size, used int64
}

// TestDatabaseSizeLevelsOffUnderSteadyWrites writes at a steady rate. The database file of a
// Quorate member that is compacted continually must be at most twice the size in use, plus churnSlack. The test also
// reports write latency with and without compaction.
func TestDatabaseSizeLevelsOffUnderSteadyWrites(t *testing.T) {
	harness.Parallel(t)
	length := time.Duration(harness.Scaled(t, "seconds of steady writes", 4, 1800)) * time.Second
	all := []*churnMember{
		{name: "etcd, compacted", m: harness.LaunchMeasured(t, harness.Real), compacted: true},
		{name: "quorate, compacted", m: harness.LaunchMeasured(t, harness.Ours), compacted: true},
		// The large quota lets this member keep all its history, however fast the machine writes.
		{name: "quorate, not compacted", m: harness.LaunchMeasured(t, harness.Ours, "--quota-backend-bytes=8000000000")},
	}
	var wg sync.WaitGroup
	for _, c := range all {
		wg.Go(func() { c.run(t, length) })
	}
	wg.Wait()
	for _, c := range all {
		t.Logf("evidence: %s: %d writes in %v: p50 %v, p99 %v, p99.9 %v; file %d MiB while %d MiB were in use", c.name,
			len(c.took), length, measure.Permille(c.took, 500), measure.P99(c.took), measure.Permille(c.took, 999), c.size>>20, c.used>>20)
		if c.compacted && c.m.Kind == harness.Ours && c.size > 2*c.used+churnSlack {
			t.Errorf("%s: the file is more than twice as large as what is in use", c.name)
		}
	}
}

func (c *churnMember) run(t *testing.T, length time.Duration) {
	client := c.m.Client()
	defer client.Close()
	end := time.Now().Add(length)
	var wg sync.WaitGroup
	var lock sync.Mutex
	for worker := range churnWorkers {
		wg.Go(func() {
			took := churnWrites(t, client, rand.New(rand.NewSource(int64(worker))), end)
			lock.Lock()
			defer lock.Unlock()
			c.took = append(c.took, took...)
		})
	}
	for begun := time.Now(); time.Now().Before(end); time.Sleep(time.Second) {
		status, err := client.Status(t.Context(), c.m.Endpoint())
		if err != nil {
			t.Error(err)
			break
		}
		// Ignore the first quarter of the run, in which the database is still filling.
		isSettled := time.Since(begun) > length/4
		if over := status.DbSize - 2*status.DbSizeInUse; isSettled && (c.size == 0 || over > c.size-2*c.used) {
			c.size, c.used = status.DbSize, status.DbSizeInUse
		}
		if at := status.Header.Revision - churnKept; c.compacted && at > 1 {
			if _, err := client.Compact(t.Context(), at); err != nil {
				t.Error(err)
				break
			}
		}
	}
	wg.Wait()
	slices.Sort(c.took)
}

// churnWrites puts and deletes keys at a steady rate. Each latency is measured from the time at which the write was
// due.
func churnWrites(t *testing.T, client *clientv3.Client, random *rand.Rand, end time.Time) []time.Duration {
	var took []time.Duration
	value := make([]byte, churnValueMax)
	random.Read(value)
	for due := time.Now(); due.Before(end); due = due.Add(time.Second / churnRate) {
		time.Sleep(time.Until(due))
		key, err := fmt.Sprintf("churn%d", random.Intn(churnKeys)), error(nil)
		if random.Intn(10) == 0 {
			_, err = client.Delete(t.Context(), key)
		} else {
			_, err = client.Put(t.Context(), key, string(value[:random.Intn(churnValueMax)]))
		}
		if err != nil {
			t.Error(err)
			break
		}
		took = append(took, time.Since(due))
	}
	return took
}
