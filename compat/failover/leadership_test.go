package failover

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/observe"
	"quorate/compat/internal/testcert"
)

// TestClusterLeaderPriority runs a preferred member, an etcd member and a member that is never to lead. When the last
// one alone has the newest write, it must be elected, and then pass leadership on.
func TestClusterLeaderPriority(t *testing.T) {
	harness.Parallel(t)
	c := harness.NewCluster(t, false, clusters.Mix("QEQ").Kinds())
	preferred, etcd, small := c.Members[0], c.Members[1], c.Members[2]
	preferred.Flags = []string{"--leader-priority=5"}
	small.Env = []string{"ETCD_LEADER_PRIORITY=never"}
	leads := func(m *harness.Member) {
		t.Helper()
		expect.Eventually(t, m.Name+" leads", func() bool { return harness.FindLeader(c.Running()) == m })
	}
	c.Start(preferred, small)
	leads(preferred)
	c.Start(etcd)
	c.Settle()
	etcd.Kill()
	fixture.WriteThrough(t, preferred)
	const transfers = "quorate_leader_priority_transfers_total"
	before := observe.Scrape(small)[transfers]
	preferred.Kill()
	c.Start(etcd)
	leads(etcd)
	if after := observe.Scrape(small)[transfers]; after <= before {
		t.Errorf("%s is still %v", transfers, after)
	}
	fixture.WaitLogged(t, small, "another member has a higher priority; transferring leadership")
	c.Start(preferred)
	c.Settle()
	observe.AwaitStatus(t, etcd, "priorities", func(s observe.ClusterStatus) bool {
		var priorities []string
		for _, m := range s.Members {
			priorities = append(priorities, m.Priority)
		}
		return slices.Equal(priorities, []string{"5", "0", "never"})
	})
}

// TestCtlClusterStatus follows a mixed cluster from full health to the loss of its quorum.
func TestCtlClusterStatus(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, clusters.Mix("EQQ").Kinds(), "--strict-reconfig-check=false")
	etcd, ours, victim := c.Members[0], c.Members[1], c.Members[2]
	c.Join(harness.Ours, true)
	observe.AwaitStatus(t, etcd, "a healthy cluster", func(s observe.ClusterStatus) bool {
		if s.States() != "healthy, healthy, healthy, healthy" {
			return false
		}
		for _, m := range s.Members {
			if m.Lag == nil || *m.Lag != 0 || m.Disk == nil || (m.Role == "leader") != (m.ID == s.Leader) {
				return false
			}
		}
		return s.Leader == fmt.Sprintf("%x", c.MustID(c.WaitLeader())) && s.Voters == 3 && s.MayFail == 1 &&
			s.Members[3].Role == "learner" && s.Members[1].Network != nil
	})
	fixture.WhilePaused(t, victim, func() {
		observe.AwaitStatus(t, ours, "a hung member", func(s observe.ClusterStatus) bool {
			return s.States() == "healthy, healthy, unreachable, healthy" && s.HasQuorum && s.MayFail == 0 &&
				s.Members[2].Lag == nil && s.Members[2].Disk == nil
		})
	})
	c.Change(func(ctx context.Context, client *clientv3.Client) error {
		_, err := client.MemberAdd(ctx, []string{fixture.LocalURL("http", harness.FreePort())})
		return err
	})
	victim.Kill()
	observe.AwaitStatus(t, ours, "no quorum", func(s observe.ClusterStatus) bool {
		return strings.HasPrefix(s.States(), "unstarted, no leader, no leader, unreachable") && s.Code == 1 &&
			s.Voters == 4 && s.Leader == ""
	})
	observe.AwaitStatus(t, victim, "nothing", func(s observe.ClusterStatus) bool {
		return s.Code == 2 && strings.Contains(s.Stderr, "cannot read the member list")
	})
}

// TestCtlClusterStatusWithUsers reads the status and the metrics over TLS, as a user without the root role.
func TestCtlClusterStatusWithUsers(t *testing.T) {
	harness.Parallel(t)
	for _, kind := range clusters.Mix("EQ").Kinds() {
		s, flags := testcert.ForUsers(t)
		secure := fixture.LocalURL("https", harness.FreePort())
		m := harness.Prepare(t, kind, flags...)
		m.Flags = append(m.Flags, "--listen-client-urls="+m.ClientURL()+","+secure, "--advertise-client-urls="+secure)
		harness.MustStart(t, m)
		for _, line := range []string{"user add root:pw", "user grant-role root root", "user add bob:pw", "auth enable"} {
			if _, err := m.Etcdctl(strings.Fields(line)...); err != nil {
				t.Fatal(err)
			}
		}
		m.Root = "pw"
		observe.AwaitStatus(t, m, "a single member", func(s observe.ClusterStatus) bool {
			return s.HasQuorum && s.States() == "healthy" && s.Members[0].Disk != nil
		}, append(s.CtlFlags("cn-ann"), "--endpoints="+secure, "--user=bob:pw")...)
	}
}
