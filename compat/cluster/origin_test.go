package cluster

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

const originRefusal = "refused a peer that began with different data"

// putAndSave writes a value to "key", and returns a snapshot that has it.
func putAndSave(t *testing.T, m *harness.Member, value string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "snapshot")
	expect.Succeeds(t)(m.Etcdctl("put", "key", value))
	expect.Succeeds(t)(m.Etcdctl("snapshot", "save", file))
	return file
}

// restoreInto kills members, and gives them new directories from etcdutl.
func restoreInto(t *testing.T, file, initial string, members ...*harness.Member) {
	t.Helper()
	for _, m := range members {
		m.Kill()
		m.Dir += "r"
		expect.Succeeds(t)(harness.Etcdutl("snapshot", "restore", file, "--data-dir", m.Dir, "--name", m.Name,
			"--initial-cluster", initial, "--initial-advertise-peer-urls", m.PeerURL(), "--initial-cluster-token", "origin",
			"--bump-revision", "1000", "--mark-compacted"))
	}
}

func requireRestored(t *testing.T, members ...*harness.Member) {
	t.Helper()
	for _, m := range members {
		if out, err := m.Etcdctl("get", "key", "--print-value-only", "--command-timeout=30s"); out != "saved\n" {
			t.Fatalf("%s has %q, %v", m.Name, out, err)
		}
	}
}

// TestMembersOfDifferentOriginsRefuseEachOther restores two members, and makes each slip with the third.
func TestMembersOfDifferentOriginsRefuseEachOther(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, clusters.Mix("QQQ").Kinds(), "--initial-cluster-token=origin")
	first, third := c.Members[0], c.Members[2]
	saved, later := putAndSave(t, third, "saved"), putAndSave(t, third, "later")

	// The old member keeps running, and has the longest log.
	restoreInto(t, saved, first.Initial, c.Members[:2]...)
	spawnAll(t, first)
	fixture.WaitLogged(t, first, "but the peer is at revision 3 and has no record of a restore")
	fixture.WaitLogged(t, third, "but the peer is at revision 1002 and began with a restore of revision 1002")
	harness.MustStop(t, first)
	c.Start(c.Members[:2]...)
	requireRestored(t, c.Members[:2]...)

	restoreInto(t, later, first.Initial, third)
	spawnAll(t, third)
	fixture.WaitLogged(t, third, originRefusal)
	fixture.WaitLogged(t, first, "a restore of revision 1003")

	third.Kill()
	third.Dir += "e"
	spawnAll(t, third)
	fixture.WaitLogged(t, third, "which began with a restore of revision 1002")
	third.Kill()

	expect.Succeeds(t)(harness.Etcdutl("snapshot", "restore", saved, "--data-dir", third.Dir))
	for range 2 {
		spawnAll(t, third)
		fixture.ExpectRefusal(t, third, "restored as a cluster of one member")
	}

	// An empty founder may fetch the data from the others.
	third.Dir += "e"
	third.Flags = append(third.Flags, "--initial-cluster-state=existing")
	c.Start(third)
	requireRestored(t, c.Members...)
}

// TestFounderCannotReturnToItsOldDirectory restarts the others too, so that they must remember the founder.
func TestFounderCannotReturnToItsOldDirectory(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, clusters.Mix("QQQ").Kinds(), "--initial-cluster-token=origin")
	third := c.Members[2]
	saved, old := putAndSave(t, third, "saved"), third.Dir
	putAndSave(t, third, "later")
	restoreInto(t, saved, third.Initial, c.Members...)
	c.Start(c.Members...)
	for _, m := range c.Members[:2] {
		expect.Eventually(t, m.Name+" has met both founders", func() bool {
			var record struct{ Shown []uint64 }
			data, _ := os.ReadFile(m.Dir + "/member/origin")
			return json.Unmarshal(data, &record) == nil && len(record.Shown) == 2
		})
	}
	requireRestored(t, c.Members...)
	for _, m := range c.Members {
		m.Kill()
	}
	c.Start(c.Members[:2]...)
	third.Dir = old
	spawnAll(t, third)
	fixture.WaitLogged(t, third, originRefusal)
	requireRestored(t, c.Members[:2]...)
}

// TestRestoredClusterAdmitsMigratedAndAddedMembers lets a member without an origin lead those that have one.
func TestRestoredClusterAdmitsMigratedAndAddedMembers(t *testing.T) {
	harness.Parallel(t)
	saved := putAndSave(t, harness.Launch(t, harness.Ours), "saved")
	c := harness.NewCluster(t, false, clusters.Mix("QE").Kinds(), "--strict-reconfig-check=false")
	migrated := c.Members[1]
	restoreInto(t, saved, migrated.Initial, c.Members...)
	c.Start(c.Members...)
	requireRestored(t, c.Members...)
	harness.MustStop(t, migrated)
	migrated.Kind = harness.Ours
	c.Start(migrated)
	c.MoveLeader(migrated)
	added := c.Join(harness.Ours, false)
	requireRestored(t, c.Members...)
	expect.Succeeds(t)(os.Stat(added.Dir + "/member/origin"))
}
