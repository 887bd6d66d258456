package cluster

import (
	"context"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/kvop"
	"quorate/compat/internal/observe"
)

// TestCancelledWritesWithoutLeaderHaveNoEffect sends writes to a member without a leader and cancels them. The writes
// must have no effect when the quorum is back.
func TestCancelledWritesWithoutLeaderHaveNoEffect(t *testing.T) {
	harness.Parallel(t)
	for _, m := range []clusters.Mix{"EEE", "QQQ"} {
		t.Run(string(m), func(t *testing.T) {
			harness.Parallel(t)
			c := harness.LaunchCluster(t, false, m.Kinds())
			stays := c.Others(c.WaitLeader())[0]
			alone, id := apicase.NewCaller(t, stays), c.MustID(stays)
			alone.Grants(1)
			signalOthers := func(signal syscall.Signal) {
				for _, other := range c.Others(stays) {
					alone.Must(syscall.Kill(other.Pid(), signal))
				}
			}
			signalOthers(syscall.SIGSTOP)
			expect.Eventually(t, "the member has no leader", func() bool {
				status, err := stays.Status()
				return err == nil && status.Leader == 0
			})
			ctx, cancel := context.WithTimeout(alone.Ctx, time.Second)
			defer cancel()
			lock := alone.Lock(ctx, "lock", 1)
			go alone.Cluster.MemberUpdate(ctx, &pb.MemberUpdateRequest{ID: id, PeerURLs: []string{"http://127.0.0.1:9"}})
			if _, err := alone.KV.Put(ctx, &pb.PutRequest{Key: []byte("key")}); err == nil || (<-lock).Err == nil {
				t.Fatal("a write succeeded without a quorum")
			}
			expect.Eventually(t, "no proposals are pending", func() bool {
				return observe.Scrape(stays)["etcd_server_proposals_pending"] == 0
			})
			signalOthers(syscall.SIGCONT)

			// This write is ordered after any proposals that the member still had queued.
			expect.Eventually(t, "a write succeeds", func() bool {
				_, err := alone.KV.Put(alone.Ctx, &pb.PutRequest{Key: []byte("after")})
				return err == nil
			})
			if keys := alone.Range(&pb.RangeRequest{Key: kvop.Zero, RangeEnd: kvop.Zero}); keys.GetCount() != 1 {
				t.Errorf("keys: %v", keys)
			}
			members, err := alone.Cluster.MemberList(alone.Ctx, &pb.MemberListRequest{})
			alone.Must(err)
			for _, member := range members.Members {
				if member.ID == id && member.PeerURLs[0] != stays.AdvertisedPeerURL() {
					t.Errorf("the member was updated: %v", member)
				}
			}
		})
	}
}
