package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/measure"
)

// A follower that reads nothing may cost the leader this many MiB more than a dead follower. The memory holds the
// stream's queue, the pending POST requests, and the part of both that the allocator retains.
const heldForSlowMax = 192

// TestStalledFollowerDelaysNoWrites writes values of 4 to 64 KiB while one member is dead, is paused, or reads 10 KiB a
// second. The writes must continue, the leader's memory must stay bounded, and the member must catch up.
func TestStalledFollowerDelaysNoWrites(t *testing.T) {
	harness.BesideOthers(t)
	if harness.Full() {
		clusters.EachMix(t, stalledFollower, "QQQ", "EEE")
	} else {
		stalledFollower(t, "QQQ")
	}
}

func stalledFollower(t *testing.T, m clusters.Mix) {
	seconds := 5
	c := harness.NewCluster(t, true, m.Kinds(), "--quota-backend-bytes=8589934592")
	for _, member := range c.Members {
		member.Env = append(member.Env, "ETCD_VERIFY=") // etcd's internal checks would slow it down
	}
	c.Start(c.Members...)
	leader, victim := c.Members[0], c.Members[2]
	signal := func(signal syscall.Signal) {
		if err := syscall.Kill(victim.Pid(), signal); err != nil {
			t.Fatal(err)
		}
	}
	troubles := []struct {
		name       string
		begin, end func()
	}{
		{"well", func() {}, func() {}}, // warms up the log and the caches for the other phases
		{"dead", victim.Kill, func() { c.Start(victim) }},
		{"stopped", func() { signal(syscall.SIGSTOP) }, func() { signal(syscall.SIGCONT) }},
		{"reading 10 KiB/s", func() { c.Net.Set(leader, victim, harness.Link{Rate: 10 << 10}) }, c.Net.Heal},
	}
	dead := 0
	for _, trouble := range troubles {
		c.MoveLeader(leader)
		if err := leader.ForgetPeak(); err != nil {
			t.Fatal(err)
		}
		trouble.begin()
		begun := time.Now()
		duration := time.Duration(seconds) * time.Second
		if trouble.name == "well" && !harness.Full() {
			duration = time.Second
		}
		times := writeLarge(t, c, leader, duration)
		took := time.Since(begun)
		_, peak, err := leader.Memory()
		if err != nil {
			t.Fatal(err)
		}
		if harness.FindLeader([]*harness.Member{leader}) == nil {
			harness.Timing(t).Errorf("%s: the leader has lost its leadership", trouble.name)
		}
		trouble.end()
		begun = time.Now()
		c.Agree(5)
		t.Logf("evidence: %s, a member is %s: %.0f writes a second, p50 %s, p99 %s; the leader had %d MiB; it caught up in %s",
			leader.Kind, trouble.name, float64(len(times))/took.Seconds(), measure.Permille(times, 500), measure.P99(times), peak,
			measure.RoundMillis(time.Since(begun)))
		if trouble.name == "dead" {
			dead = peak
		} else if dead > 0 && leader.Kind == harness.Ours && peak > dead+heldForSlowMax {
			t.Errorf("%s: the leader takes %d MiB, and %d when that member is dead", trouble.name, peak, dead)
		}
	}
}

// writeLarge writes values of 4 to 64 KiB, 200 a second at most, and returns how long each took, sorted.
func writeLarge(t *testing.T, c *harness.Cluster, leader *harness.Member, duration time.Duration) []time.Duration {
	t.Helper()
	client := c.ClientOf(leader)
	const workers, pause = 8, 40 * time.Millisecond
	times := make([][]time.Duration, workers)
	until := time.Now().Add(duration)
	var wg sync.WaitGroup
	for worker := range workers {
		wg.Go(func() {
			due := time.Now()
			for i := 0; time.Now().Before(until); i++ {
				key, value := fmt.Sprintf("large/%d/%d", worker, i%50), strings.Repeat("v", 4<<10<<(i%5))
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
				begun := time.Now()
				_, err := client.Put(ctx, key, value)
				cancel()
				if err != nil {
					t.Errorf("a write failed: %v", err)
					return
				}
				times[worker] = append(times[worker], time.Since(begun))
				due = due.Add(pause)
				time.Sleep(time.Until(due))
			}
		})
	}
	wg.Wait()
	all := slices.Concat(times...)
	slices.Sort(all)
	if len(all) == 0 {
		t.Fatal("nothing was written")
	}
	return all
}
