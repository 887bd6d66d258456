package monitoring

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
)

// TestDoctorRaisesNoFalseAlarm runs doctor on a mixed cluster whose keys, roles and compaction revision keep changing.
func TestDoctorRaisesNoFalseAlarm(t *testing.T) {
	harness.Parallel(t)
	d := &doctorCase{t: t, kind: harness.Real}
	d.prepare(3)
	d.Members[0].Kind, d.Members[1].Kind = harness.Ours, harness.Ours
	d.start()
	d.awaitHealth()

	ctx, stop := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop()
	repeat := func(interval time.Duration, count *atomic.Int64, request func(i int) error) {
		clients.Go(func() {
			for i, ticks := 0, time.Tick(interval); ctx.Err() == nil; i++ {
				if <-ticks; request(i) == nil {
					count.Add(1)
				}
			}
		})
	}
	var writes, compactions atomic.Int64
	for _, m := range d.Members {
		client := d.ClientOf(m)
		repeat(3*time.Millisecond, &writes, func(i int) (err error) {
			switch key := fmt.Sprint("/busy/", i%499); {
			case i%100 == 0:
				_, err = client.RoleAdd(ctx, fmt.Sprint(m.Name, "-", i))
			case i%3 == 0:
				_, err = client.Delete(ctx, key)
			default:
				_, err = client.Put(ctx, key, m.Name)
			}
			return err
		})
	}
	client := d.Client()
	repeat(730*time.Millisecond, &compactions, func(int) error {
		latest, err := client.Get(ctx, "any")
		if err == nil {
			_, err = client.Compact(ctx, latest.Header.Revision)
		}
		return err
	})

	// An overloaded machine makes these findings true.
	slowness := []string{"lag", "link-slow", "link-down", "disk-slow", "disk-stalled", "no-leader", "no-quorum", "leader-changes", "unreachable"}
	var runs, compared int
	run := func() bool {
		report := d.report("doctor")
		for _, found := range report.Findings {
			if slices.Contains(slowness, found.Kind) && !harness.Full() {
				t.Logf("the machine is slow: %v", found)
			} else {
				t.Errorf("a false alarm: %v", found)
			}
		}
		if runs++; report.hasPassed("data") && report.hasPassed("member-lists") {
			compared++
		}
		return compared > 0 && compactions.Load() > 0
	}
	for range harness.Scaled(t, "runs", 3, 100) - 1 {
		run()
	}
	expect.Eventually(t, "a run compares everything", run)
	t.Logf("evidence: %d runs, of which %d compared all data and member lists, during %d writes and %d compactions",
		runs, compared, writes.Load(), compactions.Load())
}
