package cluster

import (
	"os"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/datadir"
	"quorate/compat/internal/fixture"
)

// TestAutoJoinLeavesOtherClusterAlone lists the address of a cluster that has another token.
func TestAutoJoinLeavesOtherClusterAlone(t *testing.T) {
	harness.Parallel(t)
	for mix, reason := range map[clusters.Mix]string{"QQ": "which has another", "EQ": "whose IDs do not match"} {
		c := autoJoinCluster(t, mix)
		other, stranger := c.Members[0], c.Members[1]
		other.Initial = other.Name + "=" + other.PeerURL()
		c.Start(other)
		stranger.Flags = append(stranger.Flags, "--initial-cluster-token=staging")
		spawnAll(t, stranger)
		fixture.WaitLogged(t, stranger, reason+" --initial-cluster-token")
	}
}

// TestVolumeOfEarlierFoundingServesNothing founds a cluster twice with the same flags and --auto-join.
func TestVolumeOfEarlierFoundingServesNothing(t *testing.T) {
	harness.Parallel(t)
	c := autoJoinCluster(t, "QQQ")
	c.Start(c.Members...)
	m, former := c.Members[0], c.Members[0].Dir
	for _, member := range c.Members {
		member.Kill()
		member.Dir += ".second"
	}
	c.Start(c.Members...)
	m.Kill()
	m.Dir = former
	spawnAll(t, m)
	fixture.WaitLogged(t, m, anotherHistory)
	awaitWarning(t, c.Members[1], "keeps contacting this one from "+m.PeerURL())
	if !m.Running() || strings.Contains(m.LastLog(), readyLine) {
		t.Errorf("the member does not wait for its own cluster\n%s", m.LogTail(12))
	}
}

// TestOldVolumeThatIsItsOwnQuorumRuns starts a single voter, which only its log lists, beside a cluster that has replaced it.
func TestOldVolumeThatIsItsOwnQuorumRuns(t *testing.T) {
	harness.Parallel(t)
	c := autoJoinCluster(t, "QQQ")
	m := c.Members[0]
	former, all := m.Dir, m.Initial
	m.Initial = m.Name + "=" + m.PeerURL()
	c.Start(m)
	m.Kill()
	if err := os.Remove(former + "/member/snap/db"); err != nil {
		t.Fatal(err)
	}
	m.Dir, m.Initial = former+".second", all
	c.Start(c.Members...)
	m.Kill()
	m.Dir = former
	c.Start(m)
	fixture.WaitLogged(t, m, "a witness knows another history")
}

// TestAutoJoinIgnoresLeftoverForceFlag gives the flag to both members of a cluster, and never removes it.
func TestAutoJoinIgnoresLeftoverForceFlag(t *testing.T) {
	harness.Parallel(t)
	c := autoJoinCluster(t, "QQ")
	c.Start(c.Members...)
	survivor, lost := c.Members[0], c.Members[1]
	former := c.MustID(lost)
	for _, m := range c.Members {
		m.Flags = append(m.Flags, "--force-new-cluster")
	}
	loseVolume(t, lost)
	spawnAll(t, lost)
	fixture.WaitLogged(t, lost, "half of the voters have empty data directories")
	survivor.Kill()
	c.Start(survivor)
	requireReplaced(t, c, lost, former)

	survivor.Kill()
	lost.Kill()
	spawnAll(t, survivor)
	fixture.WaitLogged(t, survivor, "the previous start had the flag too")
	// An earlier release has not recorded the flag.
	if err := os.Remove(lost.Dir + "/member/auto-join"); err != nil {
		t.Fatal(err)
	}
	lost.Flags = append(lost.Flags, "--election-timeout=5000")
	c.Start(lost)
	fixture.WaitLogged(t, lost, "most members are running")
	c.WaitVoter(survivor)
	clusters.Check(t, c)
}

// TestForceNewClusterIsRefusedOnLearner checks that the refusal names the remedy and changes no file.
func TestForceNewClusterIsRefusedOnLearner(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, clusters.Mix("Q").Kinds())
	learner := c.Join(harness.Ours, true)
	harness.MustStop(t, learner)
	before := datadir.Digests(t, learner.Dir)
	learner.Flags = []string{"--force-new-cluster"}
	spawnAll(t, learner)
	fixture.ExpectRefusal(t, learner, "is a learner", "utl rescue")
	if datadir.Digests(t, learner.Dir) != before {
		t.Error("the refused directory has changed")
	}
}
