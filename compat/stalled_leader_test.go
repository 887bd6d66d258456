package compat

import (
	"context"
	"testing"
	"time"

	"quorate/compat/harness"
)

// TestIsolatedLeaderWithStalledDiskRenewsNoLease isolates a leader that cannot write, and therefore does not step down.
// It must not confirm a renewal once its log write has taken a few heartbeats, because the others may elect a leader.
func TestIsolatedLeaderWithStalledDiskRenewsNoLease(t *testing.T) {
	t.Parallel()
	// The leader checks its quorum only every 5 s.
	c := harness.NewCluster(t, true, mix("QQQ").kinds(), "--election-timeout=5000")
	leader := c.Members[0]
	disk := resultOf(harness.AttachDisk(leader, ownTools(t).Ours))(t)
	c.Start(c.Members...)
	c.MoveLeader(leader)
	isolated, majority := c.ClientOf(leader), c.ClientOf(c.Members[1])
	lease := resultOf(isolated.Grant(t.Context(), 8))(t).ID
	renew := func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer cancel()
		_, err := isolated.KeepAliveOnce(ctx, lease)
		return err
	}

	if err := disk.SetSyncTime(harness.Stalled); err != nil {
		t.Fatal(err)
	}
	c.Net.Isolate(leader, harness.Link{Hold: true})
	go func() { _, _ = isolated.Put(t.Context(), "stalled", "") }() // it is never applied
	time.Sleep(3 * time.Second)
	if renew() == nil {
		t.Error("the leader has confirmed a renewal without a disk and without a quorum")
	}
	eventually(t, "the lease expires for the majority", func() bool {
		_ = renew() // keeps the lease alive on the former leader
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		response, err := majority.TimeToLive(ctx, lease)
		return err == nil && response.TTL == -1
	})
	if renew() == nil {
		t.Error("the former leader has confirmed the renewal of an expired lease")
	}
}
