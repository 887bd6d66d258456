package compat

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
)

// untilEvent reads a watcher up to its first event or error, and counts the progress notifications before that.
func untilEvent(t *testing.T, watcher clientv3.WatchChan) (notifications int, err error) {
	t.Helper()
	for response := range watcher {
		if !response.IsProgressNotify() {
			return notifications, response.Err()
		}
		notifications++
	}
	t.Fatal("the watcher ended without an event or an error")
	return 0, nil
}

// TestPlannedStopResumesQuietWatchers restarts a member after a compaction has passed the last response of two quiet
// watchers. etcd cancels both. Quorate resumes both, and sends nothing unrequested to the other watchers.
func TestPlannedStopResumesQuietWatchers(t *testing.T) {
	t.Parallel()
	kinds := []harness.Kind{harness.Ours}
	if harness.Full() {
		kinds = append(kinds, harness.Real) // etcd takes 7 s to stop while a watch is open
	}
	for _, kind := range kinds {
		t.Run(kind.String(), func(t *testing.T) {
			t.Parallel()
			c := harness.LaunchCluster(t, false, []harness.Kind{kind})
			client := c.Client()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			put := func() int64 { return resultOf(client.Put(ctx, "other", ""))(t).Header.Revision }

			quiet := client.Watch(ctx, "key")
			quietAsking := client.Watch(ctx, "key", clientv3.WithProgressNotify())
			put()
			put()
			revision := put()
			resultOf(client.Compact(ctx, revision))(t)
			recent := client.Watch(ctx, "key")
			future := client.Watch(ctx, "key", clientv3.WithRev(revision+2), clientv3.WithProgressNotify())

			harness.MustStop(t, c.Members[0])
			c.Start(c.Members[0])
			put()
			resultOf(client.Put(ctx, "key", ""))(t)

			expect := func(name string, watcher clientv3.WatchChan, notifications int, err error) {
				if got, gotErr := untilEvent(t, watcher); got != notifications || !errors.Is(gotErr, err) {
					t.Errorf("%s: %d notifications and error %v, want %d and %v", name, got, gotErr, notifications, err)
				}
			}
			notifications, err := 1, error(nil)
			if kind == harness.Real {
				notifications, err = 0, rpctypes.ErrCompacted
			}
			expect("quiet", quiet, notifications, err)
			expect("quiet, asking for progress", quietAsking, notifications, err)
			expect("recent", recent, 0, nil)
			expect("future", future, 0, nil)
		})
	}
}

// TestPlannedStopFailsNoLeaseRequest stops the leader while single renewals and TTL queries go to all members.
func TestPlannedStopFailsNoLeaseRequest(t *testing.T) {
	t.Parallel()
	// The links are delayed, so that forwarded requests are in flight at the stop.
	c := launchRestartCluster(t, "QQQ", 5*time.Millisecond)
	client := c.Client()
	lease := resultOf(client.Grant(t.Context(), 60))(t).ID
	renewAndQuery := func() error {
		ctx, cancel := context.WithTimeout(t.Context(), restartTimeout)
		defer cancel()
		if _, err := client.KeepAliveOnce(ctx, lease); err != nil {
			return err
		}
		response, err := client.TimeToLive(ctx, lease)
		if err == nil && response.TTL <= 0 {
			return rpctypes.ErrLeaseNotFound
		}
		return err
	}

	var (
		workers  sync.WaitGroup
		rounds   atomic.Int64
		isEnding atomic.Bool
	)
	defer workers.Wait()
	defer isEnding.Store(true)
	for range 16 {
		workers.Go(func() {
			for ; !isEnding.Load(); rounds.Add(1) {
				if err := renewAndQuery(); err != nil {
					harness.Timing(t).Errorf("a lease request failed: %v", err)
				}
			}
		})
	}
	awaitRounds := func() {
		goal := rounds.Load() + 100
		eventually(t, "leases are renewed", func() bool { return rounds.Load() >= goal })
	}
	stops := 1
	if harness.Full() {
		stops = 7
	}
	for range stops {
		awaitRounds()
		leader := c.WaitLeader()
		harness.MustStop(t, leader)
		awaitRounds()
		c.Start(leader)
	}
}
