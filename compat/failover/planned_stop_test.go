package failover

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"go.uber.org/zap"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/observe"
	"quorate/compat/internal/restarts"
)

// slowTestKinds returns the products for a test in which etcd waits for a timeout. Only a full run includes etcd.
func slowTestKinds() []harness.Kind {
	if harness.Full() {
		return []harness.Kind{harness.Ours, harness.Real}
	}
	return []harness.Kind{harness.Ours}
}

// repeatInParallel calls a function in a loop in each of several goroutines, until it returns false or stop is called.
func repeatInParallel(goroutines int, call func() bool) (stop func()) {
	var (
		workers  sync.WaitGroup
		isEnding atomic.Bool
	)
	for range goroutines {
		workers.Go(func() {
			for !isEnding.Load() && call() {
			}
		})
	}
	return func() {
		isEnding.Store(true)
		workers.Wait()
	}
}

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
	harness.Parallel(t)
	for _, kind := range slowTestKinds() {
		t.Run(kind.String(), func(t *testing.T) {
			harness.Parallel(t)
			c := harness.LaunchCluster(t, false, []harness.Kind{kind})
			client := c.Client()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			put := func() int64 { return expect.ResultOf(client.Put(ctx, "other", ""))(t).Header.Revision }

			quiet := client.Watch(ctx, "key")
			quietAsking := client.Watch(ctx, "key", clientv3.WithProgressNotify())
			put()
			put()
			revision := put()
			expect.ResultOf(client.Compact(ctx, revision))(t)
			recent := client.Watch(ctx, "key")
			future := client.Watch(ctx, "key", clientv3.WithRev(revision+2), clientv3.WithProgressNotify())

			harness.MustStop(t, c.Members[0])
			c.Start(c.Members[0])
			put()
			expect.ResultOf(client.Put(ctx, "key", ""))(t)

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

// TestPlannedStopResumesWatchersOfHistory restarts a member after a compaction has passed the revision from which the
// Go client resumes, but neither the header of a watcher's last response nor an earlier answer to a progress request.
func TestPlannedStopResumesWatchersOfHistory(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, []harness.Kind{harness.Ours})
	client := c.Client()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	put := func(key string) int64 { return expect.ResultOf(client.Put(ctx, key, ""))(t).Header.Revision }
	event := func(name string, watcher clientv3.WatchChan, notifications int) {
		t.Helper()
		if got, err := untilEvent(t, watcher); got != notifications || err != nil {
			t.Fatalf("%s: %d notifications and error %v, want %d and an event", name, got, err, notifications)
		}
	}
	first := put("key")
	put("other")
	last := put("other")

	answered := client.Watch(ctx, "key")
	if err := client.RequestProgress(ctx); err != nil {
		t.Fatal(err)
	}
	if response := <-answered; !response.IsProgressNotify() {
		t.Fatalf("the answer to a progress request: %+v", response)
	}
	// This watcher has no event in the history. It has caught up when the next one has.
	idle := client.Watch(ctx, "key", clientv3.WithRev(first+1))
	history := client.Watch(ctx, "key", clientv3.WithRev(first))
	event("history", history, 0)
	expect.ResultOf(client.Compact(ctx, last))(t)

	harness.MustStop(t, c.Members[0])
	c.Start(c.Members[0])
	put("key")
	event("answered", answered, 0)
	event("idle", idle, 1)
	event("history, after the restart", history, 1)
}

// TestPlannedStopBehindTheProxy restarts each member under a load of writes, so that the gRPC proxy must leave its
// member. No write fails, and quiet watchers survive although their last responses are compacted.
func TestPlannedStopBehindTheProxy(t *testing.T) {
	harness.Parallel(t)
	stalls := harness.WatchStalls(t)
	c := restarts.Launch(t, "QQQ", 0)
	p := fixture.StartProxy(t, fixture.ServerBinaries(t)[1], harness.Endpoints(c.Members))
	client := expect.ResultOf(clientv3.New(clientv3.Config{Endpoints: []string{p.Address}, Logger: zap.NewNop()}))(t)
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	// Watchers of different ranges are not merged. Their notifications take longer than the proxy's failover.
	quiet := make([]clientv3.WatchChan, 500)
	for i := range quiet {
		quiet[i] = client.Watch(ctx, "key", clientv3.WithRange(fmt.Sprint("key", i)))
	}

	var revision atomic.Int64
	stop := repeatInParallel(restarts.Writers, func() bool {
		response, err := client.Put(ctx, "other", "")
		if err != nil {
			stalls.Timing().Errorf("a write failed: %v", err)
			return false
		}
		revision.Store(response.Header.Revision)
		time.Sleep(restarts.Pace)
		return true
	})
	defer stop()
	for _, m := range c.Members {
		goal := revision.Load() + restarts.ServingWrites
		expect.Eventually(t, "writes succeed", func() bool { return revision.Load() >= goal })
		// Only a watcher that has resumed on the proxy's current member is safe from the compaction.
		expect.Eventually(t, "the watchers have resumed", func() bool {
			return slices.ContainsFunc(c.Members, func(m *harness.Member) bool { return observe.WatchersOf(t, m) > len(quiet) })
		})
		expect.ResultOf(client.Compact(ctx, goal))(t)
		harness.MustStop(t, m)
		c.Start(m)
	}
	expect.ResultOf(client.Put(ctx, "key", ""))(t)
	for _, watcher := range quiet {
		if notifications, err := untilEvent(t, watcher); notifications != 0 || err != nil {
			stalls.Timing().Fatalf("a quiet watcher got %d notifications and the error %v", notifications, err)
		}
	}
}

// TestPlannedStopLetsALockWaiterFinish gives a waiting Lock call its turn some seconds after the signal.
func TestPlannedStopLetsALockWaiterFinish(t *testing.T) {
	harness.Parallel(t)
	for _, kind := range slowTestKinds() {
		t.Run(kind.String(), func(t *testing.T) {
			harness.Parallel(t)
			stalls := harness.WatchStalls(t)
			c := harness.LaunchCluster(t, false, []harness.Kind{kind})
			client := c.Client()
			lock := func(ttl int64) error {
				lease, err := client.Grant(t.Context(), ttl)
				if err == nil {
					request := &v3lockpb.LockRequest{Name: []byte("lock"), Lease: int64(lease.ID)}
					_, err = v3lockpb.NewLockClient(client.ActiveConnection()).Lock(t.Context(), request)
				}
				return err
			}
			if err := lock(3); err != nil {
				t.Fatal(err)
			}
			granted := make(chan error, 1)
			go func() { granted <- lock(60) }()
			expect.Eventually(t, "the second call waits", func() bool {
				return len(granted) > 0 || fixture.CountKeys(client, "lock") == 2
			})
			harness.MustStop(t, c.Members[0])
			if err := <-granted; err != nil {
				stalls.Timing().Errorf("the waiter did not get the lock: %v", err)
			}
		})
	}
}

// TestPlannedStopRemovesTheKeysOfWaiters closes a connection with many waiting Lock calls, and stops its member at
// once. The member must delete their keys before it exits, or they would block the lock.
func TestPlannedStopRemovesTheKeysOfWaiters(t *testing.T) {
	harness.Parallel(t)
	const calls = 300
	c := restarts.Launch(t, "QQQ", 0)
	leader := c.WaitLeader()
	others := c.ClientOf(c.Others(leader)...)
	locks := v3lockpb.NewLockClient(expect.ResultOf(leader.Plain())(t))
	var callers sync.WaitGroup
	for range calls {
		callers.Go(func() {
			if lease, err := others.Grant(t.Context(), 600); err == nil {
				// One call gets the lock, and the others fail.
				_, _ = locks.Lock(t.Context(), &v3lockpb.LockRequest{Name: []byte("lock"), Lease: int64(lease.ID)})
			}
		})
	}
	// The other members may show a key before its call knows of it. As in etcd, a call that is cancelled then leaves its key.
	expect.Eventually(t, "all calls but one wait", func() bool {
		return observe.Scrape(leader)["etcd_debugging_mvcc_watcher_total"] == calls-1
	})
	harness.MustStop(t, leader)
	callers.Wait()
	if left := fixture.CountKeys(others, "lock"); left != 1 {
		// A slow member may exit before it has deleted all keys, but it must never delete the holder's.
		harness.TimingIf(t, left != 0).Errorf("%d keys are left, want only the holder's", left)
	}
}

// TestPlannedStopFailsNoLeaseRequest stops the leader while single renewals and TTL queries go to all members.
func TestPlannedStopFailsNoLeaseRequest(t *testing.T) {
	harness.Parallel(t)
	stalls := harness.WatchStalls(t)
	// The links are delayed, so that forwarded requests are in flight at the stop.
	c := restarts.Launch(t, "QQQ", 5*time.Millisecond)
	client := c.Client()
	lease := expect.ResultOf(client.Grant(t.Context(), 60))(t).ID
	renewAndQuery := func() error {
		ctx, cancel := context.WithTimeout(t.Context(), restarts.Timeout)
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

	var rounds atomic.Int64
	stop := repeatInParallel(16, func() bool {
		if err := renewAndQuery(); errors.Is(err, rpctypes.ErrLeaseNotFound) {
			t.Error("a live lease was not found")
		} else if err != nil {
			stalls.Timing().Errorf("a lease request failed: %v", err)
		}
		rounds.Add(1)
		return true
	})
	defer stop()
	awaitRounds := func() {
		goal := rounds.Load() + 100
		expect.Eventually(t, "leases are renewed", func() bool { return rounds.Load() >= goal })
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
