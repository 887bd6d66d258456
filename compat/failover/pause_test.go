package failover

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// TestClusterResumesAfterAllMembersFreeze freezes all members for longer than the read timeout of their streams, as a
// paused machine does. They must keep the streams, because closing them loses forwarded writes.
func TestClusterResumesAfterAllMembersFreeze(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, clusters.Mix("QQQ").Kinds())
	c.Settle()
	signalAll(t, c, syscall.SIGSTOP)
	time.Sleep(6 * time.Second)
	signalAll(t, c, syscall.SIGCONT)
	clusters.PutThroughAll(t, c)
	for _, m := range c.Members {
		for line := range strings.Lines(m.Log()) {
			if strings.Contains(line, "lost TCP streaming connection") && strings.Contains(line, "i/o timeout") {
				t.Errorf("%s: %s", m.Name, line)
			}
		}
	}
}

// TestPausedLeaderForwardsRenewal resumes a frozen leader that has been replaced, and lets a renewal reach it before
// any message of its successor does. The renewal must be forwarded to the successor.
func TestPausedLeaderForwardsRenewal(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, true, clusters.Mix("QQQ").Kinds())
	leader, must := c.Members[0], expect.Succeeds(t)
	c.MoveLeader(leader)
	client := c.ClientOf(leader)
	lease := expect.ResultOf(client.Grant(t.Context(), 600))(t).ID

	fixture.SignalMember(t, leader, syscall.SIGSTOP)
	c.Net.Isolate(leader, harness.Link{Hold: true})
	fixture.WriteThrough(t, c.Members[1])
	must(nil, syscall.Kill(leader.Pid(), syscall.SIGCONT))
	defer time.AfterFunc(500*time.Millisecond, c.Net.Heal).Stop()
	must(client.KeepAliveOnce(t.Context(), lease))
}

func signalAll(t *testing.T, c *harness.Cluster, signal syscall.Signal) {
	t.Helper()
	for _, m := range c.Members {
		fixture.SignalMember(t, m, signal)
	}
}
