package compat

import (
	"context"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/harness"
)

// TestAbandonedRequests sends writes to a member without a leader and cancels them. The writes must have no effect when
// the quorum is back.
func TestAbandonedRequests(t *testing.T) {
	t.Parallel()
	for _, m := range []mix{"EEE", "QQQ"} {
		t.Run(string(m), func(t *testing.T) {
			t.Parallel()
			c := harness.LaunchCluster(t, false, m.kinds())
			stays := c.Others(c.WaitLeader())[0]
			alone, id := caller(t, stays), c.MustID(stays)
			alone.grants(1)
			signalOthers := func(signal syscall.Signal) {
				for _, other := range c.Others(stays) {
					alone.Must(syscall.Kill(other.Pid(), signal))
				}
			}
			signalOthers(syscall.SIGSTOP)
			eventually(t, "the member has no leader", func() bool {
				status, err := stays.Status()
				return err == nil && status.Leader == 0
			})
			ctx, cancel := context.WithTimeout(alone.Ctx, time.Second)
			defer cancel()
			lock := alone.lock(ctx, "lock", 1)
			go alone.Cluster.MemberUpdate(ctx, &pb.MemberUpdateRequest{ID: id, PeerURLs: []string{"http://127.0.0.1:9"}})
			if _, err := alone.KV.Put(ctx, &pb.PutRequest{Key: b("key")}); err == nil || (<-lock).err == nil {
				t.Fatal("a write succeeded without a quorum")
			}
			eventually(t, "no proposals are pending", func() bool {
				return scrape(stays)["etcd_server_proposals_pending"] == 0
			})
			signalOthers(syscall.SIGCONT)

			// This write is ordered after any proposals that the member still had queued.
			eventually(t, "a write succeeds", func() bool {
				_, err := alone.KV.Put(alone.Ctx, &pb.PutRequest{Key: b("after")})
				return err == nil
			})
			if keys := alone.Range(&pb.RangeRequest{Key: zero, RangeEnd: zero}); keys.GetCount() != 1 {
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
