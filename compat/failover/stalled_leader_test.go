package failover

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// startWithLeaderDisk starts a cluster with the given leader, and returns that member's disk, which the test can stall.
func startWithLeaderDisk(t *testing.T, c *harness.Cluster, leader *harness.Member) *harness.Disk {
	t.Helper()
	disk := expect.ResultOf(harness.AttachDisk(leader, fixture.OwnTools(t).Ours))(t)
	c.Start(c.Members...)
	c.MoveLeader(leader)
	return disk
}

// TestIsolatedLeaderWithStalledDiskRenewsNoLease isolates a leader that cannot write, and therefore does not step down.
// It must not confirm any renewal from then on, because the others may elect a leader.
func TestIsolatedLeaderWithStalledDiskRenewsNoLease(t *testing.T) {
	harness.Parallel(t)
	// The leader checks its quorum only every 5 s.
	c := harness.NewCluster(t, true, clusters.Mix("QQQ").Kinds(), "--election-timeout=5000")
	leader := c.Members[0]
	disk := startWithLeaderDisk(t, c, leader)
	isolated, majority := c.ClientOf(leader), c.ClientOf(c.Members[1])
	lease := expect.ResultOf(isolated.Grant(t.Context(), 8))(t).ID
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
	if renew() == nil {
		t.Error("the leader has confirmed a renewal without a disk and without a quorum")
	}
	expect.Eventually(t, "the lease expires for the majority", func() bool {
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

// TestIdleMemberWithStalledDiskLosesItsLeader stalls the disk of a member between its last write and the database
// commit that follows, and isolates it. The member must cancel a watch that requires a leader, so that the client can
// move.
func TestIdleMemberWithStalledDiskLosesItsLeader(t *testing.T) {
	harness.Parallel(t)
	for _, members := range []clusters.Mix{"EEE", "QQQ"} {
		for position, role := range []string{"leader", "follower"} {
			t.Run(string(members)+"/"+role, func(t *testing.T) {
				harness.Parallel(t)
				c := harness.NewCluster(t, true, members.Kinds(), "--backend-batch-interval=500ms")
				member := c.Members[position]
				disk := fixture.AttachDisk(t, member)
				c.Start(c.Members...)
				c.MoveLeader(c.Members[0])
				client := c.ClientOf(member)
				ctx, cancel := context.WithTimeout(clientv3.WithRequireLeader(t.Context()), time.Minute)
				defer cancel()
				watch := client.Watch(ctx, "quiet", clientv3.WithCreatedNotify())
				<-watch

				expect.ResultOf(client.Put(ctx, "last", ""))(t)
				if err := disk.SetSyncTime(harness.Stalled); err != nil {
					t.Fatal(err)
				}
				c.Net.Isolate(member, harness.Link{Hold: true})
				if response := <-watch; !errors.Is(response.Err(), rpctypes.ErrNoLeader) {
					t.Errorf("the watch was not cancelled for lack of a leader: %v", response.Err())
				}
			})
		}
	}
}

// TestFrozenLeaderWithStalledDiskRenewsNoLease freezes an isolated leader during a log write, and resumes it when the
// others have revoked a lease. It has counted no ticks in that time, so their last responses still appear recent.
func TestFrozenLeaderWithStalledDiskRenewsNoLease(t *testing.T) {
	frozenLeaderRenewsNoLease(t, harness.Stalled)
}

// TestFrozenLeaderRenewsNoLease does the same with a working disk. The leader steps down at its second quorum check.
func TestFrozenLeaderRenewsNoLease(t *testing.T) { frozenLeaderRenewsNoLease(t, 0) }

func frozenLeaderRenewsNoLease(t *testing.T, syncTime time.Duration) {
	harness.Parallel(t)
	c := harness.NewCluster(t, true, clusters.Mix("QQQ").Kinds(), "--heartbeat-interval=500", "--election-timeout=2500")
	leader := c.Members[0]
	disk := startWithLeaderDisk(t, c, leader)
	isolated, majority := c.ClientOf(leader), c.ClientOf(c.Members[1])
	lease := expect.ResultOf(isolated.Grant(t.Context(), 600))(t).ID

	if err := disk.SetSyncTime(syncTime); err != nil {
		t.Fatal(err)
	}
	c.Net.Isolate(leader, harness.Link{Hold: true})
	go func() { _, _ = isolated.Put(t.Context(), "stalled", "") }() // it is never applied
	time.Sleep(100 * time.Millisecond)
	fixture.SignalMember(t, leader, syscall.SIGSTOP)
	expect.Eventually(t, "the majority revokes the lease", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := majority.Revoke(ctx, lease)
		return err == nil || errors.Is(err, rpctypes.ErrLeaseNotFound)
	})
	fixture.SignalMember(t, leader, syscall.SIGCONT)
	for range 20 { // longer than an election timeout
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		_, err := isolated.KeepAliveOnce(ctx, lease)
		cancel()
		if err == nil {
			t.Fatal("the former leader has confirmed the renewal of a revoked lease")
		}
	}
}

// TestReplacedLeaderForwardsWaitingRenewal sends a renewal to an isolated leader that cannot write. When that member
// learns of its successor, it must forward the renewal, although it cannot catch up.
func TestReplacedLeaderForwardsWaitingRenewal(t *testing.T) {
	harness.Parallel(t)
	c := harness.NewCluster(t, true, clusters.Mix("QQQ").Kinds(), "--heartbeat-interval=500", "--election-timeout=2500")
	leader := c.Members[0]
	disk := startWithLeaderDisk(t, c, leader)
	majority := c.ClientOf(c.Members[1])
	lease := expect.ResultOf(c.ClientOf(leader).Grant(t.Context(), 600))(t).ID

	c.Net.Isolate(leader, harness.Link{Hold: true})
	if err := disk.SetSyncTime(harness.Stalled); err != nil {
		t.Fatal(err)
	}
	fixture.SignalMember(t, leader, syscall.SIGSTOP)
	expect.Eventually(t, "the majority elects a leader", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := majority.Put(ctx, "missed", "")
		return err == nil
	})
	fixture.SignalMember(t, leader, syscall.SIGCONT)
	renewed := renewOnce(t, leader, lease, 600)
	time.Sleep(500 * time.Millisecond) // lets the request reach the member
	c.Net.Heal()
	if err := <-renewed; err != nil {
		t.Error(err)
	}
}

// TestStalledLeaderServesForwardedLeaseRequests lets the followers commit entries that the leader cannot sync. Their
// clients must keep their leases, as they do with etcd. Requests for a lease that such an entry grants or revokes must
// wait for the next leader.
func TestStalledLeaderServesForwardedLeaseRequests(t *testing.T) {
	harness.Parallel(t)
	for _, members := range []clusters.Mix{"QQQ", "QEE"} {
		t.Run(string(members), func(t *testing.T) {
			harness.Parallel(t)
			// The leader keeps its role for at least 5 s, and requests time out after 15 s.
			c := harness.NewCluster(t, false, members.Kinds(), "--election-timeout=5000")
			leader, follower := c.Members[0], c.Members[1]
			leader.Flags = append(slices.Clone(leader.Flags), "--auto-move-leader=false")
			disk := startWithLeaderDisk(t, c, leader)
			client := c.ClientOf(follower)
			grant := func() clientv3.LeaseID { return expect.ResultOf(client.Grant(t.Context(), 600))(t).ID }
			alive, revoked := grant(), grant()
			expect.ResultOf(c.ClientOf(leader).Get(t.Context(), "applied"))(t)

			if err := disk.SetSyncTime(harness.Stalled); err != nil {
				t.Fatal(err)
			}
			late := grant()
			expect.ResultOf(client.Revoke(t.Context(), revoked))(t)
			if err := <-renewOnce(t, follower, alive, 600); err != nil {
				t.Fatal(err)
			}
			if left := expect.ResultOf(client.TimeToLive(t.Context(), alive))(t); left.GrantedTTL != 600 {
				t.Errorf("the TTL of the lease: %v", left)
			}

			waiting := []<-chan error{
				renewOnce(t, follower, revoked, 0), renewOnce(t, follower, late, 600),
				renewOnce(t, leader, revoked, 0), renewOnce(t, leader, late, 600),
			}
			time.Sleep(time.Second) // lets the requests reach the leader
			expect.ResultOf(c.ClientOf(leader).MoveLeader(t.Context(), c.MustID(c.Members[2])))(t)
			for i, done := range waiting {
				if err := <-done; err != nil {
					t.Errorf("renewal %d: %v", i, err)
				}
			}
		})
	}
}

// renewOnce sends one renewal to a member, without the client library's retries, and checks the TTL in the response.
func renewOnce(t *testing.T, m *harness.Member, lease clientv3.LeaseID, want int64) <-chan error {
	t.Helper()
	conn := expect.ResultOf(m.Dial())(t)
	t.Cleanup(func() { conn.Close() })
	stream := expect.ResultOf(pb.NewLeaseClient(conn).LeaseKeepAlive(t.Context()))(t)
	done := make(chan error, 1)
	go func() {
		_ = stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(lease)}) // Recv reports why it failed
		response, err := stream.Recv()
		if err == nil && response.TTL != want {
			err = fmt.Errorf("the TTL is %d instead of %d", response.TTL, want)
		}
		done <- err
	}()
	return done
}
