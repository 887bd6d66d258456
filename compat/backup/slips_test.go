package backup

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/fixture"
)

// TestRecoverySlips skips and repeats the steps of the procedures in docs/tasks/recovery.md. Each slip must end in a wait
// or an exit that names it, and the procedure must complete once the slip is corrected.
func TestRecoverySlips(t *testing.T) {
	harness.Parallel(t)
	for name, slips := range map[string]func(d drill, a, b, c *harness.Member){
		"before-founding": slipsBeforeFounding, "after-founding": slipsAfterFounding, "lists": slipsInTheList,
		"offline": slipsInAnOfflineRestore, "rescue": slipsInARescue, "replacement": slipsInAReplacement,
		"separate-log": slipsWithASeparateLog,
	} {
		t.Run(name, func(t *testing.T) {
			harness.Parallel(t)
			d := newDrill(t, 3)
			slips(d, d.Members[0], d.Members[1], d.Members[2])
		})
	}
}

func slipsBeforeFounding(d drill, a, b, c *harness.Member) {
	older, _ := d.save("older")
	right, revision := d.save("right")
	last, from := d.write("last"), "--restore-from="+right

	d.t.Log("step 1: c is left running")
	d.moveAside(".old", a, b)
	d.restart(a, from)
	d.waits(a, "member m3 already belongs to a cluster")
	d.t.Log("step 3: c keeps its directory")
	d.exits(c, "needs an empty data directory", from)
	d.t.Log("step 2: c lacks the setting, and starts first")
	a.Kill()
	d.moveAside(".old", c)
	d.restart(c)
	d.logs(c, "serving peer traffic")
	d.restart(a, from)
	d.waits(a, "member m3 already belongs to a cluster")
	d.t.Log("step 4: only a is started, and then again")
	d.moveAside(".empty", c)
	d.logs(a, "the data is ready")
	d.restart(a, from)
	d.waits(a, "no restored data yet from")
	d.t.Log("step 2: the majority lacks the setting")
	d.restart(b)
	d.waits(b, "give this member the same --restore-from")
	d.restart(c, "--auto-join")
	d.waits(c, "this member has no --restore-from")
	d.t.Log("step 2: c has another snapshot, and then another bump")
	d.restart(b, from)
	d.restart(c, "--restore-from="+older)
	d.waits(c, fmt.Sprintf("has restored revision %d ", revision))
	d.restart(c, from, "--restore-bump-revision=5")
	d.waits(c, "bump 5); give all members the same")
	d.t.Log("step 6: c loses the setting too early")
	d.exits(c, "left by a restore")
	d.t.Log("steps 2 and 3: both are repeated on c")
	d.must(os.Rename(c.Dir+"/member", c.Dir+"/old"))
	d.restart(c, from, from)
	raised := d.servesRestored("right", revision+margin)
	if response := <-d.Client().Watch(d.t.Context(), "k", clientv3.WithRev(last+1)); response.CompactRevision != raised {
		d.t.Errorf("a client of the old cluster is not told to list again: %+v", response)
	}
	d.returnTo(".old", "last", last)
}

func slipsAfterFounding(d drill, a, b, c *harness.Member) {
	right, revision := d.save("right")
	other, last := d.save("last")
	from := "--restore-from=" + right
	d.restore(".old", from)
	d.servesRestored("right", revision+margin)
	newer := d.write("newer")

	d.t.Log("step 6: the setting is forgotten")
	d.logs(a, "remove --restore-from once all members are healthy")
	awaitBackup(d.t, "cluster status warns", func() bool {
		out, _ := d.quorate([]string{"ctl", "--endpoints", a.Endpoint(), "cluster", "status"})
		return strings.Contains(string(out), "--restore-from is still set")
	})
	d.t.Log("step 4: c starts again, with another snapshot and with the same")
	d.exits(c, "was restored from "+right, "--restore-from="+other)
	d.restart(c, from)
	d.logs(c, "not restoring again")
	d.serves("newer", newer)
	d.t.Log("all steps are repeated on c")
	d.restart(c, from, "--auto-join", "--data-dir="+d.t.TempDir())
	d.logs(c, "to join its cluster instead")
	d.t.Log("only c goes back, with and without the setting")
	old := "--data-dir=" + c.Dir + ".old"
	d.exits(c, "to use the data, remove --restore-from", from, old)
	d.restart(c, old)
	d.logs(c, otherCluster)
	d.t.Log("the setting is removed, and etcd takes a directory")
	c.Kind = harness.Real
	d.restart(c)
	d.restart(b)
	d.serves("newer", newer)
	d.t.Log("step 3: a later restore has the same source, and b keeps its directory")
	d.exits(b, "needs an empty data directory", from)
	c.Kind = harness.Ours
	d.returnTo(".old", "last", last)
}

func slipsWithASeparateLog(d drill, a, b, c *harness.Member) {
	file, revision := d.save("right")
	last, from, wal := d.write("last"), "--restore-from="+file, filepath.Join(d.t.TempDir(), "wal")
	d.moveAside(".old", d.Members...)
	d.t.Log("step 2: the setting is indented in a file")
	indented := fixture.WriteFile(d.t, wal+".yaml", "peer-transport-security:\n  restore-from: "+file+"\n")
	d.rejects("without indentation", "--config-file="+indented)

	d.must(os.Symlink(d.t.TempDir(), wal))
	d.restart(a, from, "--wal-dir="+wal)
	d.restart(b, from)
	d.restart(c, from)
	d.servesRestored("right", revision+margin)
	// The new log must become longer than the old one.
	for range 40 {
		putRevision(d.t, d.ClientOf(a), "k", "newer")
	}
	d.t.Log("a goes back, but keeps the new log")
	d.exits(a, "belongs to another cluster than the log", "--data-dir="+a.Dir+".old", "--wal-dir="+wal)
	d.fails("belongs to another cluster than", "utl", "rescue", "--dry-run", a.Dir+".old", "--source-wal-dirs="+wal)
	d.t.Log("the same source is restored again, and a gets the log of the first restore")
	d.restore(".first", from)
	d.servesRestored("right", revision+margin)
	d.exits(a, "belongs to another cluster than the log", "--wal-dir="+wal)
	d.returnTo(".old", "last", last)
}

// slipsInTheList uses the lists of kubeadm, in which each node has only itself and those before it.
func slipsInTheList(d drill, a, b, c *harness.Member) {
	file, revision := d.save("right")
	last, from := d.write("last"), "--restore-from="+file
	first := func(count int) string {
		return "--initial-cluster=" + strings.Join(strings.Split(a.Initial, ",")[:count], ",")
	}

	d.t.Log("a lists only itself")
	d.moveAside(".old", d.Members...)
	d.restart(a, from, first(1))
	d.servesRestored("right", revision+margin, a)
	d.restart(b, from, first(2))
	d.waits(b, "member m1 already belongs to a cluster")
	d.t.Log("b has a shorter list")
	d.moveAside(".alone", a)
	d.logs(b, "the data is ready")
	d.restart(a, from)
	d.waits(a, "has a different --initial-cluster")
	d.t.Log("c is taken off the list, but runs")
	d.restart(c, "--data-dir="+c.Dir+".old")
	d.logs(c, "serving peer traffic")
	d.restart(a, from, first(2))
	// If c is too slow to be noticed, the new cluster ID keeps it out.
	awaitBackup(d.t, "c is noticed or refused", func() bool {
		return strings.Contains(a.LastLog()+b.LastLog(), "keeps contacting this one") || hasLogged(c, otherCluster)
	})
	c.Kill()
	d.servesRestored("right", revision+margin, a, b)
	d.returnTo(".old", "last", last)
}

func offlineRestore(m *harness.Member, file string, flags ...string) []string {
	return append([]string{"utl", "snapshot", "restore", file, "--data-dir", m.Dir, "--name", m.Name, "--initial-cluster", m.Initial,
		"--initial-advertise-peer-urls", m.PeerURL(), "--bump-revision=1000000000", "--mark-compacted"}, flags...)
}

func slipsInAnOfflineRestore(d drill, a, b, c *harness.Member) {
	right, revision := d.save("right")
	other, last := d.save("last")
	const refusal = "refused a peer that began with different data"

	d.t.Log("the command runs on the old directory, or twice; the token is not changed, and c is left running")
	d.fails("not empty", offlineRestore(c, right)...)
	d.moveAside(".old", a, b)
	for _, m := range d.Members[:2] {
		d.run(offlineRestore(m, right)...)
		d.fails("not empty", offlineRestore(m, right)...)
		d.exits(m, "the log is from before the restore", "--wal-dir="+harness.WALDir(m.Dir+".old"))
		d.restart(m)
	}
	d.logs(c, refusal)
	d.serves("right", revision+margin, a, b)
	d.t.Log("a rescue gets directories from before and after the restore")
	d.moveAside(".old", c)
	b.Kill()
	d.fails("has no record of that restore", "utl", "rescue", "--dry-run", c.Dir+".old", b.Dir)
	d.restart(b)
	d.serves("right", revision+margin, a, b)
	d.t.Log("c is not restored, or uses --restore-from")
	d.foundsNothing(c)
	d.restart(c, "--restore-from="+right)
	d.waits(c, "already belongs to a cluster")
	c.Kill()
	d.t.Log("c has another snapshot, no bump, or another token")
	for i, slip := range []struct {
		command []string
		cause   string
	}{
		{offlineRestore(c, other), refusal},
		{offlineRestore(c, right, "--bump-revision=0", "--mark-compacted=false"), refusal},
		{offlineRestore(c, right, "--initial-cluster-token=other"), otherCluster},
	} {
		d.run(slip.command...)
		d.restart(c)
		d.logs(c, slip.cause)
		d.moveAside(fmt.Sprint(".", i), c)
	}
	d.run(offlineRestore(c, right)...)
	d.restart(c)
	d.serves("right", revision+margin)
	d.returnTo(".old", "last", last)
}

func slipsInARescue(d drill, a, b, c *harness.Member) {
	last, file := d.write("last"), filepath.Join(d.t.TempDir(), "rescued.db")
	rescue := func(dirs ...string) []string {
		return append([]string{"utl", "rescue", "--snapshot-file", file}, dirs...)
	}
	d.moveAside(".old", a, b)
	survivor := a.Dir + ".old"

	d.t.Log("c is left running")
	d.fails("another process uses this data directory", rescue(survivor, c.Dir)...)
	d.t.Log("a directory is left out")
	if out := d.run(rescue(survivor)...); !strings.Contains(out, "may be lost") {
		d.t.Errorf("the report of a minority has no warning:\n%s", out)
	}
	d.t.Log("the command runs twice")
	d.fails("exists; move it away", rescue(survivor)...)
	d.must(os.Remove(file))
	alone := []string{"utl", "rescue", survivor, "--output-dir", a.Dir, "--name", a.Name, "--initial-advertise-peer-urls", a.PeerURL()}
	d.run(alone...)
	d.fails("not empty", alone...)
	d.t.Log("a directory of another cluster is added")
	d.fails("belongs to cluster", rescue(survivor, a.Dir)...)

	d.t.Log("after --output-dir, c is left running, and b is not added")
	d.restart(a)
	d.serves("last", last+margin, a)
	d.logs(c, otherCluster)
	d.moveAside(".old", c)
	d.foundsNothing(b)
	d.exits(b, "member count is unequal", "--initial-cluster-state=existing")
	d.returnTo(".old", "last", last)
}

func slipsInAReplacement(d drill, a, _, c *harness.Member) {
	last, id := d.write("last"), d.MustID(c)
	const existing = "--initial-cluster-state=existing"
	// A change of the members may first be refused, until the leader has been connected for long enough.
	member := func(result string, args ...string) {
		d.t.Helper()
		awaitBackup(d.t, fmt.Sprint(args, " reports ", result), func() bool {
			out, _ := a.Etcdctl(append([]string{"member"}, args...)...)
			return strings.Contains(out, result)
		})
	}

	d.t.Log("c is not removed")
	d.moveAside(".old", c)
	d.exits(c, "has already been bootstrapped")
	d.t.Log("c is removed twice, and not added")
	member("member not found", "remove", fmt.Sprintf("%x", id))
	d.Settle()
	d.exits(c, "member count is unequal", existing)
	d.t.Log("c is added twice, and keeps its directory or the state new")
	// The first request succeeds. The second is refused, because the added member has not started.
	member("not enough started members", "add", c.Name, "--peer-urls", c.PeerURL())
	d.Settle()
	d.restart(c, existing, "--data-dir="+c.Dir+".old")
	d.logs(c, "removed from the cluster")
	d.foundsNothing(c)
	d.restart(c, existing)
	d.serves("last", last)
	d.must(harness.CheckDB(harness.DBFile(c.Dir + ".old")))
}
