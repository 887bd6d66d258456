package cluster

import (
	"slices"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/observe"
)

// TestRollingDowngradeAndUpgradeUnderLoad downgrades a cluster of Quorate and etcd 3.7 to 3.6 under load, by etcd's
// procedure: run `etcdctl downgrade enable`, and then start etcd 3.6 on each member's directory until the downgrade
// completes. It then upgrades the members again, with the products rotated among them. The application must not notice.
func TestRollingDowngradeAndUpgradeUnderLoad(t *testing.T) {
	harness.Parallel(t)
	clusters.EachMix(t, downgradeRounds, "QQE")
}

func downgradeRounds(t *testing.T, m clusters.Mix) {
	seed := harness.Seed(t)
	kinds := m.Kinds()
	c := harness.LaunchCluster(t, false, kinds, "--snapshot-count=200", "--snapshot-catchup-entries=100")
	l := startLoad(t, c, 4, seed)
	clusters.Progress(t, l, 100)
	for _, one := range c.Members {
		observe.WaitVersions(t, one, "3.7.0", "3.7.0")
	}
	if out, err := c.Members[0].Etcdctl("downgrade", "enable", "3.6"); err != nil {
		t.Fatal(err, out)
	}
	for _, one := range c.Members {
		observe.WaitVersions(t, one, "3.6.0", "3.6.0")
	}
	begun := time.Now()
	replace(t, c, l, func(*harness.Member) harness.Kind { return harness.Real36 })
	for _, one := range c.Members {
		waitDowngraded(t, one)
	}
	down := time.Since(begun)
	clusters.Progress(t, l, 100)
	// Upgrade each member to the next product in the mix. While one 3.6 member remains, the others can still go back.
	up := func(one *harness.Member) harness.Kind {
		return kinds[(slices.Index(c.Members, one)+1)%len(kinds)]
	}
	replace(t, c, l, up)
	for _, one := range c.Members {
		observe.WaitVersions(t, one, "3.7.0", "3.7.0")
	}
	clusters.Finish(t, c, l, 60)
	t.Logf("evidence: %s to 3.6 by etcdctl downgrade in %s and up again, under load: %s", m, down.Round(time.Second/10),
		l.Summary())
	clusters.RestartAll(t, c)
}

// replace starts another product on each member's directory, the leader's last.
func replace(t *testing.T, c *harness.Cluster, l *harness.Load, kind func(*harness.Member) harness.Kind) {
	t.Helper()
	leader := c.WaitLeader()
	for _, one := range append(c.Others(leader), leader) {
		changeInPlace(t, c, one, kind(one))
		clusters.Progress(t, l, 30)
	}
}

// waitDowngraded waits until a 3.6 member reports that no downgrade is in progress.
func waitDowngraded(t *testing.T, m *harness.Member) {
	t.Helper()
	for deadline := time.Now().Add(30 * time.Second); time.Now().Before(deadline); time.Sleep(50 * time.Millisecond) {
		if status, err := m.Status(); err == nil && !status.GetDowngradeInfo().GetEnabled() &&
			status.StorageVersion == "3.6.0" {
			return
		}
	}
	status, err := m.Status()
	t.Fatalf("%s, %s: the downgrade does not end: %v %v", m.Name, m.Kind, status, err)
}
