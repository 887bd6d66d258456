package cluster

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

const readyLine = "ready to serve client requests"

var quickElections = []string{"--heartbeat-interval=50", "--election-timeout=300"}

func requireValue(t *testing.T, value string, members ...*harness.Member) {
	t.Helper()
	for _, m := range members {
		if out, err := m.Etcdctl("get", "key", "--print-value-only", "--command-timeout=30s"); out != value+"\n" {
			t.Fatalf("%s has %q instead of %q: %v", m.Name, out, value, err)
		}
	}
}

// killForQuorate kills members, which run Quorate from then on.
func killForQuorate(members ...*harness.Member) {
	for _, m := range members {
		m.Kill()
		m.Kind = harness.Ours
	}
}

func awaitWarning(t *testing.T, m *harness.Member, text string) {
	t.Helper()
	expect.Eventually(t, "doctor reports "+text, func() bool {
		doctor := exec.Command(fixture.BinaryOf(t, harness.Ours), "ctl", "--endpoints", m.Endpoint(), "doctor", "--details")
		out, err := doctor.CombinedOutput()
		return err != nil && strings.Contains(strings.Join(strings.Fields(string(out)), " "), text)
	})
}

// TestSecondFoundingNeverMerges founds a cluster again on empty disks, beside one that either product has founded.
func TestSecondFoundingNeverMerges(t *testing.T) {
	harness.Parallel(t)
	for _, mix := range []clusters.Mix{"QQQ", "EEE"} {
		t.Run(string(mix), func(t *testing.T) {
			c := harness.LaunchCluster(t, false, mix.Kinds(), quickElections...)
			survivor, lost, old := c.Members[0], c.Members[1:], c.Members[0].Dir
			expect.Succeeds(t)(survivor.Etcdctl("put", "key", "old"))
			c.Settle()
			// After a kill, its log might not show that the put is committed, and forcing would drop it.
			harness.MustStop(t, survivor)
			killForQuorate(c.Members...)
			for _, m := range lost {
				loseVolume(t, m)
			}
			c.Start(lost...)
			expect.Succeeds(t)(lost[0].Etcdctl("put", "key", "new"))
			returns := func() {
				survivor.Dir = old
				spawnAll(t, survivor)
				fixture.WaitLogged(t, survivor, "founded separately")
				awaitWarning(t, lost[0], "keeps contacting this one from "+survivor.PeerURL())
				requireValue(t, "new", lost...)
				survivor.Kill()
			}
			returns()

			t.Log("the survivor's ID has started in the second cluster too")
			survivor.Dir += ".second"
			c.Start(survivor)
			requireValue(t, "new", survivor)
			survivor.Kill()
			returns()

			rescue := exec.Command(fixture.BinaryOf(t, harness.Ours), "utl", "rescue", "--dry-run", old, old+".second")
			if out, err := rescue.CombinedOutput(); err == nil || !strings.Contains(string(out), "not one cluster") {
				t.Errorf("a rescue of both histories: %v\n%s", err, out)
			}
			killForQuorate(lost...)
			survivor.Flags = slices.Concat(survivor.Flags, []string{"--force-new-cluster"})
			c.Start(survivor)
			requireValue(t, "old", survivor)
		})
	}
}

// TestFounderThatLostItsDiskVotesOnlyAfterCatchingUp starts it first, so that nobody refuses its founding.
func TestFounderThatLostItsDiskVotesOnlyAfterCatchingUp(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, clusters.Mix("QQQ").Kinds(), quickElections...)
	current, stale, lost := c.Members[0], c.Members[1], c.Members[2]
	c.Settle()
	stale.Kill()
	c.WaitLeader(current, lost)
	expect.Succeeds(t)(current.Etcdctl("put", "key", "acknowledged", "--command-timeout=30s"))
	current.Kill()
	loseVolume(t, lost)

	spawnAll(t, lost)
	fixture.WaitLogged(t, lost, "serving peer traffic")
	spawnAll(t, stale)
	fixture.WaitLogged(t, lost, "does not vote until it has caught up")
	if out, err := stale.Etcdctl("get", "key", "--dial-timeout=2s", "--command-timeout=2s"); err == nil {
		t.Fatalf("the stale member and the empty one serve %q", out)
	}
	c.Start(current)
	requireValue(t, "acknowledged", c.Members...)

	current.Kill()
	lost.Kill()
	c.Start(lost)
	requireValue(t, "acknowledged", stale, lost)
}

// TestSupersededMemberStops wipes the first member of a grown cluster, whose flags list only itself.
func TestSupersededMemberStops(t *testing.T) {
	harness.Parallel(t)
	c := harness.NewCluster(t, false, clusters.Mix("QQQ").Kinds(), quickElections...)
	first, others := c.Members[0], c.Members[1:]
	first.Initial = first.Name + "=" + first.PeerURL()
	c.Start(first)
	for _, m := range others {
		m.Flags = slices.Concat(m.Flags, []string{"--auto-join"})
		spawnAll(t, m)
		c.WaitVoter(m)
	}
	expect.Succeeds(t)(first.Etcdctl("put", "key", "value", "--command-timeout=30s"))
	loseVolume(t, first)
	c.WaitLeader(others...)
	// A member that was superseded listens for five of these timeouts before it serves.
	flags := first.Flags
	first.Flags = slices.Concat(flags, []string{"--election-timeout=5000"})
	for range 2 {
		spawnAll(t, first)
		fixture.ExpectRefusal(t, first, "knows this member from another data directory", "may hold later writes")
	}
	if strings.Contains(first.LastLog(), readyLine) {
		t.Errorf("the member has served after a restart\n%s", first.LogTail(12))
	}
	requireValue(t, "value", others...)

	killAll(others)
	first.Flags = flags
	c.Start(first)
}

// TestEmptyMembersFoundNothingBesideTheirPeer scales a member up by editing the list, and then uses a new token.
func TestEmptyMembersFoundNothingBesideTheirPeer(t *testing.T) {
	harness.Parallel(t)
	c := harness.NewCluster(t, false, clusters.Mix("QQQ").Kinds(), quickElections...)
	first, added, all := c.Members[0], c.Members[1:], c.Members[0].Initial
	first.Initial = first.Name + "=" + first.PeerURL()
	c.Start(first)
	expect.Succeeds(t)(first.Etcdctl("put", "key", "first"))
	for _, m := range added {
		spawnAll(t, m)
		fixture.WaitLogged(t, m, "refusing to found an empty cluster: member "+first.Name+" at "+first.PeerURL()+" is at revision 2")
		m.Kill()
		m.Flags = slices.Concat(m.Flags, []string{"--initial-cluster-token=new"})
	}
	c.Start(added...)

	t.Log("the first member has its quorum, although most of its list is another cluster")
	first.Initial = all
	for _, flags := range [][]string{nil, {"--auto-join"}} {
		harness.MustStop(t, first)
		first.Flags = slices.Concat(first.Flags, flags)
		c.Start(first)
		requireValue(t, "first", first)
		awaitWarning(t, first, "keeps contacting this one from "+added[0].PeerURL())
	}
	harness.MustStop(t, first)
	first.Flags = slices.Concat(first.Flags, []string{"--replica"})
	spawnAll(t, first)
	fixture.ExpectRefusal(t, first, "has --replica, but it is a voter")
}

// TestRemovedMemberFoundsNothing starts a removed member empty, with a list that has only itself.
func TestRemovedMemberFoundsNothing(t *testing.T) {
	harness.Parallel(t)
	c := autoJoinCluster(t, "QQ", "--strict-reconfig-check=false")
	c.Start(c.Members...)
	stays, removed, all := c.Members[0], c.Members[1], c.Members[0].Initial
	expect.Succeeds(t)(stays.Etcdctl("put", "key", "value"))
	former := c.MustID(removed)
	expect.Succeeds(t)(stays.Etcdctl("member", "remove", fmt.Sprintf("%x", former)))
	<-removed.Exited()
	expect.Succeeds(t)(nil, os.RemoveAll(filepath.Join(removed.Dir, "member")))
	removed.Initial = removed.Name + "=" + removed.PeerURL()
	spawnAll(t, removed)
	fixture.WaitLogged(t, removed, "which went on with "+stays.Name+"="+stays.PeerURL())

	removed.Kill()
	removed.Initial = all
	spawnAll(t, removed)
	requireReplaced(t, c, removed, former)
	requireValue(t, "value", removed)
	if _, err := os.Stat(filepath.Join(removed.Dir, "removed")); !os.IsNotExist(err) {
		t.Errorf("the note of the removal remains: %v", err)
	}
}

// TestStampsRefuseNoOrdinaryDirectory puts back an earlier copy of etcd's two folders, and goes to etcd and back.
func TestStampsRefuseNoOrdinaryDirectory(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, clusters.Mix("QQE").Kinds(), quickElections...)
	m, migrated := c.Members[0], c.Members[2]
	c.Settle()
	harness.MustStop(t, m)
	copied := m.Dir + ".copy"
	expect.Succeeds(t)(nil, os.MkdirAll(copied+"/member", 0o700))
	for _, folder := range []string{"/member/snap", "/member/wal"} {
		fixture.CopyAll(t, m.Dir+folder, copied+folder)
	}
	m.Kind = harness.Real
	c.Start(m)
	expect.Succeeds(t)(m.Etcdctl("put", "key", "value", "--command-timeout=30s"))
	for _, member := range []*harness.Member{m, migrated} {
		harness.MustStop(t, member)
		member.Kind = harness.Ours
		c.Start(member)
	}
	requireValue(t, "value", c.Members...)

	c.Settle()
	killForQuorate(c.Members...)
	m.Dir = copied
	c.Start(c.Members...)
	requireValue(t, "value", c.Members...)
}
