package failover

import (
	"context"
	"slices"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/measure"
	"quorate/compat/internal/restarts"
)

// neverCampaigns gives a member an election timeout that does not pass during a test. It still accepts a transfer.
var neverCampaigns = []string{"--election-timeout=50000", "--initial-election-tick-advance=false"}

// awaitLeaderAmong waits until one of the candidates leads, and returns it.
func awaitLeaderAmong(t *testing.T, c *harness.Cluster, candidates ...*harness.Member) (leader *harness.Member) {
	t.Helper()
	expect.Eventually(t, "leadership moves", func() bool {
		leader = harness.FindLeader(c.Running())
		return slices.Contains(candidates, leader)
	})
	return leader
}

// When the link between the leader and one follower breaks, only the third member can lead all three.
func TestBrokenLinkMovesLeadershipToTheThirdMember(t *testing.T) {
	harness.Parallel(t)
	links := map[string]harness.Link{"closed": clusters.Cut, "silent": clusters.Hold}
	for _, name := range harness.Draw(t, 1, "closed", "silent") {
		t.Run(name, func(t *testing.T) {
			harness.Parallel(t)
			c := harness.LaunchCluster(t, true, clusters.Mix("QQQ").Kinds())
			c.Settle()
			leader := c.WaitLeader()
			follower, third := c.Others(leader)[0], c.Others(leader)[1]
			stalls := harness.WatchStalls(t)
			term, broken := expect.ResultOf(leader.Status())(t).RaftTerm, time.Now()
			c.Net.Set(leader, follower, links[name])
			c.Net.Set(follower, leader, links[name])

			awaitLeaderAmong(t, c, third)
			for _, m := range c.Members {
				fixture.WriteThrough(t, m)
			}
			t.Logf("evidence: all members serve %v after a link became %s", measure.RoundMillis(time.Since(broken)), name)
			c.Agree(3)
			// A stalled machine can cause an election of its own.
			if now := expect.ResultOf(third.Status())(t).RaftTerm; now != term+1 && stalls.Longest() < harness.ElectionTimeout/2 {
				t.Errorf("the term has grown from %d to %d, want one transfer", term, now)
			}
		})
	}
}

// Raft's streams stay open, so no follower campaigns. But followers need new connections to forward renewals.
func TestRefusingPeerPortMovesLeadership(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, true, clusters.Mix("QQQ").Kinds())
	lease := expect.ResultOf(c.Client().Grant(t.Context(), 600))(t).ID
	c.Settle()
	leader := c.WaitLeader()
	refused := time.Now()
	c.Net.Refuse(leader)

	awaitLeaderAmong(t, c, c.Others(leader)...)
	for _, m := range c.Members {
		if err := <-renewOnce(t, m, lease, 600); err != nil {
			t.Errorf("a renewal through %s: %v", m.Name, err)
		}
	}
	t.Logf("evidence: all members renew leases %v after the leader's peer port closed", measure.RoundMillis(time.Since(refused)))
}

// The member with the highest priority cannot reach one follower. The leader must pass it over, and choose the member
// with the second priority, although that one starts later.
func TestPriorityStrandsNoFollower(t *testing.T) {
	harness.Parallel(t)
	c := harness.NewCluster(t, true, clusters.Mix("QQQQQ").Kinds())
	first, second, follower := c.Members[0], c.Members[1], c.Members[2]
	first.Flags = append([]string{"--leader-priority=2"}, neverCampaigns...)
	second.Flags = []string{"--leader-priority=1"}
	follower.Flags = neverCampaigns
	c.Net.Set(first, follower, clusters.Cut)
	c.Start(c.Others(first, second)...)
	c.Start(first)
	c.Start(second)

	if awaitLeaderAmong(t, c, first, second) == first {
		t.Fatal("leadership has moved to a member that cannot reach a follower")
	}
	for _, m := range c.Members {
		fixture.WriteThrough(t, m)
	}
}

// The successor, not the removed leader, must commit the removal. The other members then need no election of their own.
func TestRemovedLeaderTransfersFirst(t *testing.T) {
	harness.Parallel(t)
	for position, role := range []string{"leader", "follower"} {
		t.Run("asked at the "+role, func(t *testing.T) {
			harness.Parallel(t)
			// The long election timeout keeps the leader in place when a busy machine delays its heartbeats.
			c := &restarts.Cluster{Cluster: harness.LaunchCluster(t, false, clusters.Mix("QQQ").Kinds(),
				"--election-timeout=3000", "--strict-reconfig-check=false")}
			leader, others := c.Members[0], c.Members[1:]
			c.MoveLeader(leader)
			l := c.StartLoad(t, others, restarts.Timeout)
			term := expect.ResultOf(leader.Status())(t).RaftTerm

			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			removal := expect.ResultOf(c.ClientOf(c.Members[position]).MemberRemove(ctx, c.MustID(leader)))(t)
			expect.Eventually(t, "the removed member exits", func() bool { return !leader.Running() })
			l.AwaitWrites(t)
			l.End()
			result := l.Wait()
			result.ExpectNoFailures(t)
			c.CheckWrites(t)
			removedIn, now := removal.Header.RaftTerm, expect.ResultOf(others[0].Status())(t).RaftTerm
			if removedIn != term+1 || now != term+1 {
				harness.TimingIf(t, removedIn > term && result.Pause >= harness.ElectionTimeout).
					Errorf("the leader of term %d was removed in term %d, and the term is now %d", term, removedIn, now)
			}
		})
	}
}
