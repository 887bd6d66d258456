package compat

import (
	"context"
	"sync"
	"testing"
	"time"

	"quorate/compat/harness"
)

// TestMoveLeaderOnSlowDisks moves leadership while every sync takes so long that the transfer outlasts an election timeout.
func TestMoveLeaderOnSlowDisks(t *testing.T) {
	t.Parallel()
	for _, members := range []mix{"EEE", "QQQ"} {
		t.Run(string(members), func(t *testing.T) {
			t.Parallel()
			c := harness.NewCluster(t, true, members.kinds())
			var disks []*harness.Disk
			for _, m := range c.Members {
				disks = append(disks, attachDisk(t, m))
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
			resultOf(client.Put(ctx, "before", ""))(t)
			// etcd may drop this write, so its result is not checked.
			writes.Go(func() { _, _ = client.Put(ctx, "during", "") })

			resultOf(client.MoveLeader(ctx, targetID))(t)
			if status := resultOf(leader.Status())(t); status.Leader != targetID {
				t.Errorf("%x leads instead of %x", status.Leader, targetID)
			}
		})
	}
}
