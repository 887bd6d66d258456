package cluster

import (
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
)

// TestIntactMemberStartsBesideEmptyStores stops a member whose last key was deleted, and compacts at that deletion. The
// member's own hash then differs from the one that its peers have cached. It must start, even if it is etcd.
func TestIntactMemberStartsBesideEmptyStores(t *testing.T) {
	harness.Parallel(t)
	clusters.EachMix(t, func(t *testing.T, m clusters.Mix) {
		c := harness.LaunchCluster(t, false, m.Kinds(), "--feature-gates=InitialCorruptCheck=true")
		stopped, peers := c.Members[0], c.Members[1:]
		client := c.ClientOf(peers...)
		compactEverywhere := func(revision int64) {
			expect.Succeeds(t)(client.Compact(t.Context(), revision))
			for _, m := range c.Running() {
				expect.Eventually(t, m.Name+" has cached the compaction's hash", func() bool {
					_, err := c.ClientOf(m).Compact(t.Context(), revision, clientv3.WithCompactPhysical())
					return err != nil && strings.Contains(err.Error(), "has been compacted")
				})
			}
		}
		compactEverywhere(expect.ResultOf(client.Put(t.Context(), "key", "value"))(t).Header.Revision)
		expect.Succeeds(t)(client.Delete(t.Context(), "key"))
		deleted := c.Settle()
		harness.MustStop(t, stopped)
		c.WaitLeader(peers...)
		compactEverywhere(deleted)
		c.Start(stopped)
		c.Agree(10)
	}, "QQQ", "QEE", "EQQ")
}

// TestPeriodicCheckAfterCompactionAtZero restarts a follower, which thereby loses the cached hash of revision 0. The
// leader still answers HashKV(0) with that hash, and must not compare it.
func TestPeriodicCheckAfterCompactionAtZero(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, clusters.Mix("QQQ").Kinds(), "--corrupt-check-time=200ms")
	leader, followers := roles(c)
	client := c.ClientOf(leader)
	expect.Succeeds(t)(client.Compact(t.Context(), 0, clientv3.WithCompactPhysical()))
	expect.Succeeds(t)(client.Put(t.Context(), "key", "value"))
	c.Settle()
	harness.MustStop(t, followers[0])
	c.Start(followers[0])
	checks := func() (n int) {
		for _, m := range c.Members {
			n += strings.Count(m.Log(), `"number-of-peers-checked":2`)
		}
		return n
	}
	before := checks()
	expect.Eventually(t, "the leader has checked both followers twice", func() bool { return checks() >= before+2 })
	if alarms := expect.ResultOf(client.AlarmList(t.Context()))(t).Alarms; len(alarms) > 0 {
		t.Errorf("a healthy cluster has the alarms %v", alarms)
	}
}
