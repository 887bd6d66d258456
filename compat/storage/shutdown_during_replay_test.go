package storage

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"quorate/compat/harness"
)

// TestStopDuringWALReplay kills a single member under load, which leaves its WAL ahead of its database. The member is
// then restarted, and stopped before it has caught up. It must shut down cleanly, start again, and leave a directory
// that etcd's tools can read.
func TestStopDuringWALReplay(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours)
	for round := range 6 {
		client := m.Client()
		var load sync.WaitGroup
		for worker := range 16 {
			load.Go(func() {
				for i := 0; ; i++ {
					if _, err := client.Put(t.Context(), fmt.Sprint("k", worker, i%50), fmt.Sprint(round, i)); err != nil {
						return
					}
				}
			})
		}
		time.Sleep(300 * time.Millisecond)
		m.Kill()
		client.Close()
		load.Wait()
		for pause := range 4 {
			if err := m.Spawn(); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Duration(pause*pause*8) * time.Millisecond)
			harness.MustStop(t, m)
		}
		harness.MustStart(t, m)
	}
	harness.MustStop(t, m)
	if err := harness.CheckDir(m.Dir); err != nil {
		t.Error(err)
	}
}
