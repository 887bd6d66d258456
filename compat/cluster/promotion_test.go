package cluster

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// addReadyLearner adds a learner that passes etcd's check even if it misses a few entries: it has 90 % of the log.
func addReadyLearner(t *testing.T, c *harness.Cluster) *harness.Member {
	learner, client := c.Join(harness.Ours, true), c.ClientOf(c.Members[0])
	for range 100 {
		fixture.MustPut(t, client, "key", "value")
	}
	c.Settle()
	return learner
}

func requirePromotionRefused(t *testing.T, c *harness.Cluster, through *harness.Member, id uint64) {
	t.Helper()
	client := c.ClientOf(through)
	if _, err := client.MemberPromote(t.Context(), id); !errors.Is(err, rpctypes.ErrMemberLearnerNotReady) {
		t.Fatalf("the promotion through %s: %v", through.Name, err)
	}
	fixture.MustPut(t, client, "writes", "continue")
}

// TestPromotionKeepsTheQuorumOfOneVoter promotes learners that etcd would accept, and that could not confirm a write.
func TestPromotionKeepsTheQuorumOfOneVoter(t *testing.T) {
	harness.Parallel(t)
	tools := fixture.OwnTools(t)
	c := harness.LaunchCluster(t, true, clusters.Mix("Q").Kinds())
	voter, learner := c.Members[0], addReadyLearner(t, c)
	id := c.MustID(learner)

	learner.Kill()
	requirePromotionRefused(t, c, voter, id)

	disk := expect.ResultOf(harness.AttachDisk(learner, tools.Ours))(t)
	expect.Succeeds(t)(nil, learner.StartMember(true))
	c.Settle()
	expect.Succeeds(t)(nil, disk.SetSyncTime(harness.Stalled))
	fixture.MustPut(t, c.ClientOf(voter), "not synced", "by the learner")
	requirePromotionRefused(t, c, voter, id)
	expect.Succeeds(t)(nil, disk.SetSyncTime(0))
	c.Settle()

	// The connections of a paused learner stay open.
	fixture.WhilePaused(t, learner, func() {
		fixture.MustPut(t, c.ClientOf(voter), "not received", "by the learner")
		requirePromotionRefused(t, c, voter, id)
	})
	c.Promote(learner)
	c.Agree(3)
}

// TestPromotionNeedsOnlyAQuorum allows the promotion of a stopped learner, as etcd does, unless a voter is down too.
func TestPromotionNeedsOnlyAQuorum(t *testing.T) {
	harness.Parallel(t)
	fixture.OwnTools(t)
	c := harness.LaunchCluster(t, false, clusters.Mix("QQQ").Kinds())
	voters, learner := slices.Clone(c.Members), addReadyLearner(t, c)
	id, stopped := c.MustID(learner), c.Others(c.WaitLeader(voters...), learner)[0]
	learner.Kill()
	stopped.Kill()
	for _, through := range c.Running() {
		requirePromotionRefused(t, c, through, id)
	}
	c.Start(stopped)
	c.Change(func(ctx context.Context, client *clientv3.Client) error {
		_, err := client.MemberPromote(ctx, id)
		return err
	})
	fixture.MustPut(t, c.Client(), "writes", "continue")
}

// TestReplicasThatJoinTogetherLeaveRoom delays the additions, so that each replica finds room in its list of members.
func TestReplicasThatJoinTogetherLeaveRoom(t *testing.T) {
	harness.Parallel(t)
	tools := fixture.OwnTools(t)
	c := harness.NewCluster(t, false, clusters.Mix("Q").Kinds(), "--max-learners=2")
	disk := expect.ResultOf(harness.AttachDisk(c.Members[0], tools.Ours))(t)
	c.Start(c.Members...)
	expect.Succeeds(t)(nil, disk.SetSyncTime(500*time.Millisecond))
	replicas := []*harness.Member{replicaOf(t, c, "r1"), replicaOf(t, c, "r2")}
	spawnAll(t, replicas...)
	client := c.Client()
	count := func(text string) (members int) {
		for _, m := range replicas {
			if strings.Contains(m.LogTail(1000), text) {
				members++
			}
		}
		return members
	}
	expect.Eventually(t, "one replica has joined, and the other has no entry", func() bool {
		joined := count("joined the cluster as a learner")
		if joined > 1 {
			t.Fatal("both replicas have joined")
		}
		list, err := client.MemberList(t.Context())
		return joined == 1 && count("would leave no place") > 0 && err == nil && len(list.Members) == 2
	})
}
