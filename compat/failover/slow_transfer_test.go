package failover

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// TestMoveLeaderOnSlowDisks moves leadership while every sync takes so long that the transfer outlasts an election
// timeout.
func TestMoveLeaderOnSlowDisks(t *testing.T) {
	harness.Parallel(t)
	for _, members := range []clusters.Mix{"EEE", "QQQ"} {
		t.Run(string(members), func(t *testing.T) {
			harness.Parallel(t)
			c := harness.NewCluster(t, true, members.Kinds())
			var disks []*harness.Disk
			for _, m := range c.Members {
				disks = append(disks, fixture.AttachDisk(t, m))
			}
			c.Start(c.Members...)
			leader, target := c.Members[0], c.Members[1]
			c.MoveLeader(leader)
			client, targetID := c.ClientOf(leader), c.MustID(target)
			for _, disk := range disks {
				if err := disk.SetSyncTime(600 * time.Millisecond); err != nil {
					t.Fatal(err)
				}
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			var writes sync.WaitGroup
			defer writes.Wait()
			defer cancel()
			expect.ResultOf(client.Put(ctx, "before", ""))(t)
			// etcd may drop this write, so its result is not checked.
			writes.Go(func() { _, _ = client.Put(ctx, "during", "") })

			expect.ResultOf(client.MoveLeader(ctx, targetID))(t)
			if status := expect.ResultOf(leader.Status())(t); status.Leader != targetID {
				t.Errorf("%x leads instead of %x", status.Leader, targetID)
			}
		})
	}
}

// TestMoveLeaderToStalledMember expects that writes resume while the call keeps waiting. If the call failed
// earlier, a caller that retries would interrupt the writes again and again.
func TestMoveLeaderToStalledMember(t *testing.T) {
	harness.Parallel(t)
	for _, members := range []clusters.Mix{"EEE", "QQQ"} {
		t.Run(string(members), func(t *testing.T) {
			harness.Parallel(t)
			c := harness.NewCluster(t, true, members.Kinds())
			leader, target := c.Members[0], c.Members[1]
			disk := fixture.AttachDisk(t, target)
			c.Start(c.Members...)
			c.MoveLeader(leader)
			client, targetID := c.ClientOf(leader), c.MustID(target)
			if err := disk.SetSyncTime(harness.Stalled); err != nil {
				t.Fatal(err)
			}
			expect.ResultOf(client.Put(t.Context(), "missing on the target", ""))(t)

			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			result := make(chan error, 1)
			go func() {
				_, err := client.MoveLeader(ctx, targetID)
				result <- err
			}()
			// Raft abandons the transfer after one election timeout.
			time.Sleep(3 * time.Second)
			expect.Eventually(t, "writes resume", func() bool {
				_, err := client.Put(ctx, "after", "")
				return err == nil
			})
			cancel()
			if err := <-result; !errors.Is(err, context.Canceled) {
				// On a busy machine the leader can change before the call.
				harness.Timing(t).Errorf("the call ended before it was cancelled: %v", err)
			}
			if err := disk.SetSyncTime(0); err != nil {
				t.Fatal(err)
			}
		})
	}
}
