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
)

// With these flags no database commit syncs the commit index soon, and a change needs no five stable seconds.
var changeFlags = []string{"--backend-batch-interval=1h", "--strict-reconfig-check=false"}

func launchOurs(t *testing.T, network bool, count int) *harness.Cluster {
	return harness.LaunchCluster(t, network, slices.Repeat([]harness.Kind{harness.Ours}, count), changeFlags...)
}

func killAll(members []*harness.Member) {
	for _, m := range members {
		m.Kill()
	}
}

func mustPut(t *testing.T, c *harness.Cluster, m *harness.Member) {
	t.Helper()
	client := c.ClientOf(m)
	defer client.Close()
	expect.Retry(t, harness.AgreeMax, 100*time.Millisecond, "a put", func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		_, err := client.Put(ctx, "key", "value")
		return err
	})
}

// TestAcknowledgedRemovalHoldsOnAnyQuorum kills all members right after the answer, and starts only a quorum of the
// remaining voters. That quorum leaves out the leader where it can.
func TestAcknowledgedRemovalHoldsOnAnyQuorum(t *testing.T) {
	harness.Parallel(t)
	for _, one := range []struct {
		name          string
		voters        int
		removesLeader bool
		asksRemoved   bool
	}{
		{"two become one", 2, false, false},
		{"two become one, asked of the removed follower", 2, false, true},
		{"two become one, asked of the removed leader", 2, true, true},
		{"four become three", 4, false, false},
	} {
		t.Run(one.name, func(t *testing.T) {
			harness.Parallel(t)
			c := launchOurs(t, false, one.voters)
			leader := c.WaitLeader()
			removed, asked := c.Others(leader)[0], leader
			if one.removesLeader {
				removed = leader
			}
			if one.asksRemoved {
				asked = removed
			}
			id, client := c.MustID(removed), c.ClientOf(asked)
			defer client.Close()
			ctx, cancel := context.WithTimeout(t.Context(), harness.AgreeMax)
			defer cancel()
			expect.Succeeds(t)(client.MemberRemove(ctx, id))
			killAll(c.Members)
			quorum := c.Others(removed)
			if len(quorum) > 2 {
				quorum = c.Others(removed, leader)
			}
			c.Start(quorum...)
			mustPut(t, c, quorum[0])
		})
	}
}

// requireAnswerWaits makes a fifth voter through a follower that reaches only the leader. Two of five voters are too
// few, so the answer must wait until the links are back.
func requireAnswerWaits(t *testing.T, c *harness.Cluster, leader *harness.Member, change func(context.Context, *clientv3.Client) error) {
	asked := c.Others(leader)[0]
	for _, other := range c.Others(leader, asked) {
		c.Net.Set(asked, other, harness.Link{Cut: true})
	}
	client := c.ClientOf(asked)
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), harness.AgreeMax)
	defer cancel()
	answer := make(chan error, 1)
	go func() { answer <- change(ctx, client) }()
	expect.Eventually(t, "the member waits for confirmations", func() bool {
		if len(answer) > 0 {
			t.Fatalf("the change was answered before a third voter had confirmed it: %v", <-answer)
		}
		return awaitsConfirmation(asked)
	})
	c.Net.Heal()
	if err := <-answer; err != nil {
		t.Fatal(err)
	}
}

func awaitsConfirmation(m *harness.Member) bool {
	return strings.Contains(m.LogTail(1000), "waiting for other voters to confirm")
}

func TestChangeIsAcknowledgedOnlyWhenEnoughVotersConfirm(t *testing.T) {
	harness.Parallel(t)
	c := launchOurs(t, true, 4)
	requireAnswerWaits(t, c, c.WaitLeader(), func(ctx context.Context, client *clientv3.Client) error {
		_, err := client.MemberAdd(ctx, []string{"http://127.0.0.1:1"})
		return err
	})
}

// TestPromotionByAnEtcdLeaderIsConfirmed forwards a promotion to a leader that waits for no other member.
func TestPromotionByAnEtcdLeaderIsConfirmed(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, true, clusters.Mix("EQQQ").Kinds(), "--strict-reconfig-check=false")
	leader := c.Members[0]
	c.MoveLeader(leader)
	id := c.MustID(addReadyLearner(t, c))
	requireAnswerWaits(t, c, leader, func(ctx context.Context, client *clientv3.Client) error {
		_, err := client.MemberPromote(ctx, id)
		return err
	})
}

// TestTurnedAwayMembersServeNoClients lets one of three members leave the others with an older log.
// They still have a quorum. Only one hears of its removal, over a link that fails before a confirmation arrives.
func TestTurnedAwayMembersServeNoClients(t *testing.T) {
	harness.Parallel(t)
	c := launchOurs(t, true, 3)
	forced := c.Others(c.WaitLeader())[0]
	others := c.Others(forced)
	forced.Kill()
	for range 20 {
		mustPut(t, c, others[0])
	}
	client := c.ClientOf(others[0])
	defer client.Close()
	c.Net.Isolate(forced, harness.Link{Cut: true})
	startForced(c, forced)
	c.Net.Set(others[0], forced, harness.Link{Delay: time.Second})
	c.Net.Set(forced, others[0], harness.Link{Delay: time.Second})
	expect.Eventually(t, "the member hears of its removal", func() bool {
		return strings.Contains(others[0].LastLog(), "permanently removed from the cluster")
	})
	c.Net.Isolate(forced, harness.Link{Cut: true})
	expect.Eventually(t, "the member waits for confirmations", func() bool { return awaitsConfirmation(others[0]) })
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if _, err := client.Put(ctx, "key", "lost"); err == nil {
		t.Error("a member that knows of its removal has acknowledged a write")
	}
}

// TestRemovedMemberExitsWithoutConfirmation removes a member that cannot ask the remaining voters, which are dead.
func TestRemovedMemberExitsWithoutConfirmation(t *testing.T) {
	harness.Parallel(t)
	c := launchOurs(t, false, 3)
	leader := c.WaitLeader()
	removed := c.Others(leader)[0]
	id, client := c.MustID(removed), c.ClientOf(removed)
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), harness.AgreeMax)
	defer cancel()
	expect.Succeeds(t)(client.MemberRemove(ctx, id))
	killAll(c.Others(removed))
	select {
	case <-removed.Exited():
	case <-time.After(harness.AgreeMax):
		t.Fatalf("the removed member is still running\n%s", removed.LogTail(12))
	}
	if code := removed.ExitCode(); code != 0 {
		t.Errorf("the removed member exited with %d\n%s", code, removed.LogTail(12))
	}
}

// TestForcedRestartOfSoleVoterKeepsEveryWrite kills a single member before it has synced the commit index of a write.
// Its log also has a second voter, whose addition was rejected.
func TestForcedRestartOfSoleVoterKeepsEveryWrite(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours, changeFlags...)
	client := m.Client()
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), harness.AgreeMax)
	defer cancel()
	if _, err := client.MemberAdd(ctx, []string{m.PeerURL()}); !errors.Is(err, rpctypes.ErrPeerURLExist) {
		t.Fatalf("adding a member with the same peer URL: %v", err)
	}
	put := expect.ResultOf(client.Put(ctx, "last", "write"))(t)
	m.Kill()
	m.Flags = append(m.Flags, "--force-new-cluster")
	harness.MustStart(t, m)
	got := expect.ResultOf(client.Get(ctx, "last"))(t)
	if len(got.Kvs) != 1 || got.Kvs[0].ModRevision != put.Header.Revision {
		t.Errorf("the acknowledged write is gone: %v", got.Kvs)
	}
}

// TestUnconfirmedRemovalAdvisesKeepingTheData removes a member that reaches only the leader. One of four voters is too
// few for a confirmation.
func TestUnconfirmedRemovalAdvisesKeepingTheData(t *testing.T) {
	harness.Parallel(t)
	c := launchOurs(t, true, 5)
	leader := c.WaitLeader()
	removed := c.Others(leader)[0]
	id, client := c.MustID(removed), c.ClientOf(leader)
	defer client.Close()
	for _, other := range c.Others(leader, removed) {
		c.Net.Set(removed, other, harness.Link{Cut: true})
	}
	ctx, cancel := context.WithTimeout(t.Context(), harness.AgreeMax)
	defer cancel()
	expect.Succeeds(t)(client.MemberRemove(ctx, id))
	select {
	case <-removed.Exited():
	case <-time.After(harness.AgreeMax):
		t.Fatalf("the removed member is still running\n%s", removed.LogTail(12))
	}
	if log := removed.LogTail(1000); !strings.Contains(log, "keep the data directory") || strings.Contains(log, "moved aside") {
		t.Errorf("the advice is wrong:\n%s", log)
	}
}
