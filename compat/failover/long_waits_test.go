package failover

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// TestForwardedWritesOutlastSilentLink holds back the traffic from a follower for more than two read timeouts of a peer
// stream. All writes that the follower has forwarded meanwhile must be applied afterwards, once each. A leader of etcd
// 3.7 closes the stream and loses them, so the comparison is with the pinned 3.6.
func TestForwardedWritesOutlastSilentLink(t *testing.T) {
	harness.Parallel(t)
	for _, members := range []clusters.Mix{"QQQ", "QEE", "666"} {
		t.Run(string(members), func(t *testing.T) {
			harness.Parallel(t)
			flags := []string{"--election-timeout=3000"}
			if members == "QQQ" {
				// Leadership would move around the link, and a new leader does not get the writes that have timed out.
				flags = append(flags, "--auto-move-leader=false")
			}
			c := harness.LaunchCluster(t, true, members.Kinds(), flags...)
			leader, follower := c.Members[0], c.Members[1]
			c.MoveLeader(leader)
			c.Settle()
			forwarding, direct := c.ClientOf(follower), c.ClientOf(leader)
			before := expect.ResultOf(forwarding.Put(t.Context(), "key", ""))(t).Header.Revision

			const count = 24
			c.Net.Set(follower, leader, harness.Link{Hold: true})
			var writes sync.WaitGroup
			for i := range count {
				// The first writes time out, but are applied all the same.
				writes.Go(func() { _, _ = forwarding.Put(t.Context(), "key", fmt.Sprint(i)) })
				time.Sleep(500 * time.Millisecond)
			}
			c.Net.Heal()
			writes.Wait()
			if applied := expect.ResultOf(direct.Get(t.Context(), "key"))(t).Header.Revision - before; applied != count {
				t.Errorf("%d writes were applied, want %d", applied, count)
			}
		})
	}
}

// TestReadsOnStalledFollower stalls the disk of a follower for longer than the request timeout. The first read must
// time out, so that its client can try another member. The timeout of the next read starts only then, and a
// defragmentation has none, so both must succeed when the disk recovers.
func TestReadsOnStalledFollower(t *testing.T) {
	harness.Parallel(t)
	for _, members := range []clusters.Mix{"QQQ", "EEE"} {
		t.Run(string(members), func(t *testing.T) {
			harness.Parallel(t)
			c := harness.NewCluster(t, false, members.Kinds())
			leader, follower := c.Members[0], c.Members[1]
			disk := fixture.AttachDisk(t, follower)
			c.Start(c.Members...)
			c.MoveLeader(leader)
			c.Settle()
			// etcd's client would repeat a read that has timed out.
			conn := expect.ResultOf(follower.Dial())(t)
			defer conn.Close()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			first, second, defragmented := make(chan error, 1), make(chan error, 1), make(chan error, 1)
			read := func(result chan<- error) {
				_, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte("key")})
				result <- rpctypes.Error(err)
			}

			if err := disk.SetSyncTime(harness.Stalled); err != nil {
				t.Fatal(err)
			}
			expect.ResultOf(c.ClientOf(leader).Put(ctx, "key", "value"))(t)
			time.Sleep(time.Second)
			go read(first)
			go func() {
				_, err := pb.NewMaintenanceClient(conn).Defragment(ctx, &pb.DefragmentRequest{})
				defragmented <- err
			}()
			time.Sleep(time.Second)
			go read(second)
			if err := <-first; !errors.Is(err, rpctypes.ErrTimeout) {
				t.Errorf("the first read returned %v, want a timeout", err)
			}
			time.Sleep(2 * time.Second)
			if err := disk.SetSyncTime(0); err != nil {
				t.Fatal(err)
			}
			if err := <-defragmented; err != nil {
				t.Errorf("the defragmentation failed: %v", err)
			}
			if err := <-second; err != nil {
				harness.Timing(t).Errorf("the second read failed: %v", err)
			}
		})
	}
}
