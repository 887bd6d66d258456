package cluster

import (
	"crypto/x509"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/httpcall"
	"quorate/compat/internal/testcert"
)

// autoJoinCluster prepares a cluster whose Quorate members have --auto-join. The short election timeout shortens the
// time until a learner is promoted.
func autoJoinCluster(t *testing.T, m clusters.Mix, flags ...string) *harness.Cluster {
	c := harness.NewCluster(t, false, m.Kinds(), append(flags, "--heartbeat-interval=50", "--election-timeout=300")...)
	for _, member := range c.Members {
		if member.Kind == harness.Ours {
			member.Flags = slices.Concat(member.Flags, []string{"--auto-join"})
		}
	}
	return c
}

func spawnAll(t *testing.T, members ...*harness.Member) {
	t.Helper()
	for _, m := range members {
		if err := m.Spawn(); err != nil {
			t.Fatal(err)
		}
	}
}

// loseVolume kills a member and deletes its data directory.
func loseVolume(t *testing.T, m *harness.Member) {
	t.Helper()
	m.Kill()
	if err := os.RemoveAll(m.Dir); err != nil {
		t.Fatal(err)
	}
}

// requireReplaced waits until a member that has lost its volume votes again, under a new ID and with all data.
func requireReplaced(t *testing.T, c *harness.Cluster, m *harness.Member, former uint64) {
	t.Helper()
	expect.Eventually(t, m.Name+" is a voter", func() bool {
		status, err := m.Status()
		return err == nil && !status.IsLearner
	})
	if c.MustID(m) == former {
		t.Fatalf("%s votes under its former ID", m.Name)
	}
	clusters.Check(t, c)
}

// TestAutoJoinBootstrapWaitsForAllMembers starts members one by one. No cluster forms until the last member is up with
// the same token. Meanwhile a member is alive but not ready, and stops on SIGTERM.
func TestAutoJoinBootstrapWaitsForAllMembers(t *testing.T) {
	harness.Parallel(t)
	c := autoJoinCluster(t, "QQQ")
	first, last := c.Members[0], c.Members[2]
	metrics := fixture.LocalURL("http", harness.FreePort())
	first.Flags = append(first.Flags, "--listen-metrics-urls="+metrics)
	first.Existing = true // --initial-cluster-state has no effect
	spawnAll(t, first, c.Members[1])
	fixture.WaitLogged(t, first, "m3 at "+last.PeerURL())
	live, ready := httpcall.Answer(metrics+"/livez"), httpcall.Answer(metrics+"/readyz")
	if live != "200 ok\n" || !strings.HasPrefix(ready, "503 ") {
		t.Fatalf("a waiting member answers %q and %q", live, ready)
	}
	harness.MustStop(t, first)

	flags := last.Flags
	last.Flags = slices.Concat(flags, []string{"--initial-cluster-token=other"})
	spawnAll(t, first, last)
	fixture.WaitLogged(t, first, "member m3 has a different --initial-cluster")
	last.Kill()
	last.Flags = flags
	spawnAll(t, last)
	for _, m := range c.Members {
		c.WaitVoter(m)
	}
	clusters.Check(t, c)
	expect.Eventually(t, "the member is ready", func() bool { return httpcall.Answer(metrics+"/readyz") == "200 ok\n" })

	// Without a quorum, the empty members neither replace themselves nor found another cluster. That holds even if
	// their list does not have the surviving member.
	loseVolume(t, first)
	loseVolume(t, last)
	first.Initial = first.Name + "=" + first.PeerURL()
	first.Flags = append(first.Flags, "--election-timeout=5000") // the time that the survivor has to make contact
	spawnAll(t, first, last)
	fixture.WaitLogged(t, first, "a member of an existing cluster keeps contacting this one")
	fixture.WaitLogged(t, last, "needs a quorum")
}

// TestAutoJoinLostVolume replaces a member in a cluster that has authentication enabled.
func TestAutoJoinLostVolume(t *testing.T) {
	harness.Parallel(t)
	clusters.EachMix(t, func(t *testing.T, m clusters.Mix) {
		const password = "auto-join-secret"
		c := autoJoinCluster(t, m, "--bcrypt-cost=4")
		lost, flags := c.Members[0], c.Members[0].Flags
		// Members of etcd found the cluster by themselves, so the Quorate member then begins as a learner.
		spawnAll(t, c.Members...)
		for _, member := range c.Members {
			c.WaitVoter(member)
		}
		former := c.MustID(lost)
		fixture.EnableRoot(t, c, password)
		fixture.MustPut(t, c.Client(), "before", "1")

		loseVolume(t, lost)
		file := filepath.Join(t.TempDir(), "password")
		lost.Flags = slices.Concat(flags, []string{"--auto-join-password-file=" + file})
		spawnAll(t, lost)
		fixture.WaitLogged(t, lost, "cannot read --auto-join-password-file")
		for _, step := range [][2]string{
			{"", "put the password of user root into"},
			{"wrong", "the password of user root is wrong"},
			{"\ufeff" + password + "\r\n", "joined the cluster as a learner"},
		} {
			if err := os.WriteFile(file, []byte(step[0]), 0o600); err != nil {
				t.Fatal(err)
			}
			fixture.WaitLogged(t, lost, step[1])
		}
		// A learner is also promoted after a restart.
		fixture.WaitLogged(t, lost, "ready to serve client requests")
		lost.Kill()
		lost.Flags, lost.Env = flags, []string{"ETCD_AUTO_JOIN_PASSWORD=" + password}
		spawnAll(t, lost)
		requireReplaced(t, c, lost, former)
		if strings.Contains(lost.Log(), password) {
			t.Error("the password is in the log")
		}
	}, "QQQ", "QEE")
}

// TestAutoJoinByCertificate replaces a member through client URLs with TLS, where its certificate names the user root.
// Before that, a second process with the same configuration must leave the live member alone.
func TestAutoJoinByCertificate(t *testing.T) {
	harness.Parallel(t)
	s := testcert.NewDir(t)
	s.Issue("root", nil, func(c *x509.Certificate) { c.Subject.CommonName = "root" })
	c := autoJoinCluster(t, "QQQ", "--bcrypt-cost=4", "--client-cert-auth", "--trusted-ca-file="+s.Path("ca.pem"),
		"--cert-file="+s.Path("root.pem"), "--key-file="+s.Path("root-key.pem"))
	lost := c.Members[0]
	duplicate := harness.Prepare(t, harness.Ours, lost.Flags...)
	duplicate.Name, duplicate.Advertise, duplicate.Initial = lost.Name, lost.PeerURL(), lost.Initial
	duplicate.Flags = slices.Concat(duplicate.Flags, []string{"--client-cert-auth=false"}) // it has no https URL
	for _, m := range c.Members {
		secure := fixture.LocalURL("https", harness.FreePort())
		m.Flags = slices.Concat(m.Flags,
			[]string{"--listen-client-urls=" + m.ClientURL() + "," + secure, "--advertise-client-urls=" + secure})
	}
	c.Start(c.Members...)
	former := c.MustID(lost)
	fixture.EnableRoot(t, c, "unused")

	spawnAll(t, duplicate)
	fixture.WaitLogged(t, duplicate, "another process answers at this member's peer URL")
	duplicate.Kill()

	loseVolume(t, lost)
	spawnAll(t, lost)
	requireReplaced(t, c, lost, former)
}

// TestAutoJoinTokenOutlivesTheFlag requires a founder to report its token after a restart without --auto-join.
func TestAutoJoinTokenOutlivesTheFlag(t *testing.T) {
	harness.Parallel(t)
	fixture.OwnTools(t)
	c := autoJoinCluster(t, "Q")
	c.Start(c.Members...)
	founder := c.Members[0]
	harness.MustStop(t, founder)
	founder.Flags = c.Flags
	harness.MustStart(t, founder)

	stranger := replicaOf(t, c, "stranger", "--initial-cluster-token=other")
	spawnAll(t, stranger)
	fixture.WaitLogged(t, stranger, "which has another --initial-cluster-token")
}

// TestAutoJoinRemovedMember grows a cluster from one member to two, and removes the second. That member stays removed
// for as long as it has its data.
func TestAutoJoinRemovedMember(t *testing.T) {
	harness.Parallel(t)
	c := autoJoinCluster(t, "QQ")
	first, second := c.Members[0], c.Members[1]
	first.Initial = first.Name + "=" + first.PeerURL()
	c.Start(first)
	spawnAll(t, second)
	requireReplaced(t, c, second, 0)
	c.Remove(second)
	second.Kill()
	spawnAll(t, second)
	expect.Eventually(t, "the removed member exits", func() bool { return !second.Running() })
	if log := second.LastLog(); !strings.Contains(log, "permanently removed") {
		t.Errorf("the removed member has logged:\n%s", log)
	}
}
