package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

const anotherHistory = "a witness knows another history"

// startForced starts a stopped member once with --force-new-cluster.
func startForced(c *harness.Cluster, m *harness.Member) {
	flags := m.Flags
	m.Flags = slices.Concat(flags, []string{"--force-new-cluster"})
	c.Start(m)
	m.Flags = flags
}

// awaitRemoval requires that a member exits as etcd does when it learns of its removal.
func awaitRemoval(t *testing.T, m *harness.Member) {
	t.Helper()
	expect.Eventually(t, m.Name+" exits", func() bool { return !m.Running() })
	if m.ExitCode() != 0 || !strings.Contains(m.LastLog(), "permanently removed from the cluster") {
		t.Fatalf("%s has ended with %s\n%s", m.Name, m.ExitText(), m.LogTail(12))
	}
}

// TestForcedForksAreReported forces one member beside a majority with a later write, which stops and keeps that write, and
// then a second member, which obeys only while the first is down.
func TestForcedForksAreReported(t *testing.T) {
	harness.Parallel(t)
	for _, mix := range []clusters.Mix{"QQQ", "EEE"} {
		t.Run(string(mix), func(t *testing.T) {
			c := harness.LaunchCluster(t, false, mix.Kinds(), quickElections...)
			first, second, others := c.Members[0], c.Members[1], c.Members[1:]
			expect.Succeeds(t)(first.Etcdctl("put", "key", "old"))
			c.Settle()
			harness.MustStop(t, first)
			killForQuorate(c.Members...)
			c.Start(others...)
			expect.Succeeds(t)(second.Etcdctl("put", "key", "later", "--command-timeout=30s"))

			startForced(c, first)
			for _, m := range others {
				awaitRemoval(t, m)
				// Its log is the longer one. While it waited, it could complete a second quorum.
				if strings.Contains(m.LastLog(), "waiting for other voters") {
					t.Errorf("%s has waited for a confirmation of its eviction", m.Name)
				}
			}
			requireValue(t, "old", first)

			flags := second.Flags
			second.Flags = slices.Concat(flags, []string{"--force-new-cluster"})
			spawnAll(t, second)
			awaitRemoval(t, second)
			second.Flags = flags

			harness.MustStop(t, first)
			startForced(c, second)
			requireValue(t, "later", second)
			c.Start(first)
			for m, other := range map[*harness.Member]*harness.Member{first: second, second: first} {
				fixture.WaitLogged(t, m, anotherHistory)
				awaitWarning(t, m, other.Name+" at "+other.PeerURL())
			}
		})
	}
}

// TestForcedRecoveryCausesNoReport adds a wiped member after the fork, and starts one that was removed before it.
func TestForcedRecoveryCausesNoReport(t *testing.T) {
	harness.Parallel(t)
	flags := slices.Concat(quickElections, []string{"--strict-reconfig-check=false"})
	c := harness.LaunchCluster(t, false, clusters.Mix("QQQ").Kinds(), flags...)
	survivor, lost, removed := c.Members[0], c.Members[1], c.Members[2]
	expect.Succeeds(t)(survivor.Etcdctl("put", "key", "value"))
	c.Settle()
	id := c.MustID(removed)
	harness.MustStop(t, removed)
	expect.Succeeds(t)(survivor.Etcdctl("member", "remove", fmt.Sprintf("%x", id), "--command-timeout=30s"))
	harness.MustStop(t, survivor)
	loseVolume(t, lost)
	startForced(c, survivor)

	spawnAll(t, removed)
	awaitRemoval(t, removed)
	expect.Succeeds(t)(survivor.Etcdctl("member", "add", lost.Name, "--peer-urls="+lost.PeerURL()))
	lost.Existing = true
	lost.Initial = fmt.Sprintf("%s=%s,%s=%s", survivor.Name, survivor.PeerURL(), lost.Name, lost.PeerURL())
	c.Start(lost)
	requireValue(t, "value", survivor, lost)
	for _, m := range []*harness.Member{survivor, lost} {
		if log := m.LastLog(); strings.Contains(log, anotherHistory) || strings.Contains(log, "refused a peer") {
			t.Errorf("%s reports another history\n%s", m.Name, m.LogTail(20))
		}
	}
}
