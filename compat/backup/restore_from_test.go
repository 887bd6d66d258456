package backup

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/fixture"
)

// drill follows docs/tasks/recovery.md on a cluster.
type drill struct {
	*harness.Cluster
	t *testing.T
}

func newDrill(t *testing.T, members int, flags ...string) drill {
	kinds := slices.Repeat([]harness.Kind{harness.Ours}, members)
	return drill{harness.LaunchCluster(t, false, kinds, append(flags, "--election-timeout=500")...), t}
}

func (d drill) must(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}

func (d drill) run(args ...string) string {
	d.t.Helper()
	cmd := exec.Command(fixture.OwnTools(d.t).Ours, args...)
	cmd.Env = harness.CleanEnv()
	out, err := cmd.CombinedOutput()
	if err != nil {
		d.t.Fatalf("%v: %v\n%s", args, err, out)
	}
	return string(out)
}

// write sets the drill's key, and waits until all members have it.
func (d drill) write(value string) int64 {
	revision := putRevision(d.t, d.Client(), "k", value)
	d.Settle()
	return revision
}

func (d drill) save(value string) (file string, revision int64) {
	file, revision = filepath.Join(d.t.TempDir(), value+".db"), d.write(value)
	_, err := d.Members[0].Etcdctl("snapshot", "save", file)
	d.must(err)
	return file, revision
}

// moveAside stops members, and renames their directories. It is the same as moving `member` out of them.
func (d drill) moveAside(suffix string, members ...*harness.Member) {
	for _, m := range members {
		m.Kill()
		d.must(os.Rename(m.Dir, m.Dir+suffix))
	}
}

func (d drill) restart(m *harness.Member, flags ...string) {
	m.Kill()
	m.Flags = slices.Concat(d.Flags, flags)
	d.must(m.Spawn())
}

func (d drill) restore(suffix string, flags ...string) {
	d.moveAside(suffix, d.Members...)
	for _, m := range d.Members {
		d.restart(m, flags...)
	}
}

func (d drill) logs(m *harness.Member, text string) {
	d.t.Helper()
	awaitBackup(d.t, m.Name+" logs "+text, func() bool { return strings.Contains(m.LastLog(), text) })
}

// waits requires that a member names the cause, and has founded nothing.
func (d drill) waits(m *harness.Member, cause string) {
	d.t.Helper()
	d.logs(m, cause)
	if _, err := os.Stat(harness.WALDir(m.Dir)); err == nil || !m.Running() {
		d.t.Fatalf("%s does not wait", m.Name)
	}
}

func (d drill) exits(m *harness.Member, cause string, flags ...string) {
	d.t.Helper()
	d.restart(m, flags...)
	awaitBackup(d.t, m.Name+" exits", func() bool { return !m.Running() })
	if m.ExitCode() != 1 || !strings.Contains(m.LastLog(), cause) {
		d.t.Fatalf("%v: %s, without naming %q", flags, m.ExitText(), cause)
	}
}

// rejects requires that an empty member exits, and stays empty.
func (d drill) rejects(cause string, flags ...string) {
	d.t.Helper()
	d.exits(d.Members[0], cause, flags...)
	if left, _ := os.ReadDir(d.Members[0].Dir); len(left) > 0 {
		d.t.Fatalf("%v has left %v", flags, left)
	}
}

func (d drill) serves(value string, revision int64) {
	d.t.Helper()
	for _, m := range d.Members {
		d.must(m.WaitReady(harness.AgreeMax))
		got := fixture.MustGet(d.t, d.ClientOf(m), "k")
		if len(got.Kvs) != 1 || string(got.Kvs[0].Value) != value || got.Header.Revision != revision {
			d.t.Fatalf("%s has %v, want %s at revision %d", m.Name, got, value, revision)
		}
	}
}

const margin = 1_000_000_000

// Each slip ends in a wait or an exit that names it, and the restore continues once it is corrected.
func TestRecoverySlips(t *testing.T) {
	harness.Parallel(t)
	d := newDrill(t, 3)
	a, b, c := d.Members[0], d.Members[1], d.Members[2]
	older, _ := d.save("older")
	right, revision := d.save("right")
	last, from := d.write("last"), "--restore-from="+right

	t.Log("c is left running")
	d.moveAside(".old", a, b)
	d.restart(a, from)
	d.restart(b, from)
	d.waits(a, "member m3 already belongs to a cluster")
	t.Log("c keeps its directory, and then is not started")
	d.exits(c, "needs an empty data directory", from)
	d.logs(b, "the data is ready")
	d.waits(a, "no restored data yet from")
	t.Log("c lacks the setting")
	d.moveAside(".old", c)
	d.restart(c)
	d.logs(c, "serving peer traffic")
	d.restart(a, from)
	d.waits(a, "member m3 already belongs to a cluster")
	d.moveAside(".empty", c)
	d.restart(c, "--auto-join")
	d.waits(c, "this member has no --restore-from")
	t.Log("c has another list, and then another snapshot")
	d.restart(c, from, "--initial-cluster="+strings.SplitN(c.Initial, ",", 2)[1])
	d.waits(c, "has a different --initial-cluster")
	d.restart(c, "--restore-from="+older)
	d.waits(c, fmt.Sprintf("has restored revision %d ", revision))
	t.Log("c loses the setting too early")
	d.exits(c, "left by a restore")
	d.restart(c, from)
	d.serves("right", revision+margin)
	if response := <-d.Client().Watch(t.Context(), "k", clientv3.WithRev(last+1)); response.CompactRevision != revision+margin {
		t.Errorf("a client of the old cluster is not told to list again: %+v", response)
	}

	t.Log("the setting is forgotten, and c is started twice")
	newer := d.write("newer")
	if out := d.run("ctl", "--endpoints", a.Endpoint(), "cluster", "status"); !strings.Contains(out, "--restore-from is still set") {
		t.Errorf("the status has no warning:\n%s", out)
	}
	d.exits(c, "was restored from "+right, "--restore-from="+older)
	d.restart(c, from)
	d.logs(c, "not restoring again")
	d.serves("newer", newer)
	t.Log("c is restored twice")
	d.moveAside(".first", c)
	d.restart(c, from, "--auto-join")
	d.waits(c, "to join its cluster instead")
	t.Log("the setting is removed, and etcd takes a directory")
	c.Kill()
	c.Dir, c.Kind = c.Dir+".first", harness.Real
	d.restart(c)
	d.restart(b)
	d.serves("newer", newer)

	t.Log("the old directories bring the old cluster back")
	d.moveAside(".restored", d.Members...)
	for _, m := range d.Members {
		m.Dir, m.Kind = strings.TrimSuffix(m.Dir, ".first")+".old", harness.Ours
		d.restart(m)
	}
	d.serves("last", last)
}

func TestRecoveryFromOneSurvivor(t *testing.T) {
	harness.Parallel(t)
	d := newDrill(t, 3, "--auto-join")
	revision, file := d.write("last"), filepath.Join(t.TempDir(), "rescued.db")
	d.Members[1].Kill()
	d.run("utl", "rescue", d.Members[1].Dir, "--snapshot-file", file)
	d.restore(".old", "--restore-from="+file)
	d.serves("last", revision+margin)
	// A second restore must not reuse the revisions of the first.
	d.restore(".first", "--restore-from=file://"+file, "--restore-bump-revision=2000000000")
	d.serves("last", revision+2*margin)
}

func TestRecoveryFromAnObjectStore(t *testing.T) {
	harness.Parallel(t)
	s, dir := newBackupSite(t), t.TempDir()
	identity, other := filepath.Join(dir, "key.txt"), filepath.Join(dir, "other.txt")
	runAge(t, nil, "age-keygen", "-o", identity)
	runAge(t, nil, "age-keygen", "-o", other)
	d := newDrill(t, 2, s.flags("--backup-interval=100ms", "--backup-encrypt-to="+runAge(t, nil, "age-keygen", "-y", identity))...)
	a, from, key := d.Members[0], "--restore-from="+s.proxy.URL(), "--backup-identity-file="+identity
	awaitRestorable(t, 1, d.Members...)
	file, revision := d.save("right")
	last := d.write("last")
	awaitRestorable(t, last, d.Members...)
	timeline := "--restore-timeline=" + timelineOf(t, a)

	d.moveAside(".old", d.Members...)
	d.rejects("secret key as --backup-identity-file", from)
	d.rejects("another key", from, "--backup-identity-file="+other)
	d.rejects("the backup ends at revision", from, key, "--restore-revision=999")
	d.rejects("does not reach back", from, key, "--restore-at=2001-01-01T00:00:00Z")
	d.rejects("in the future", from, key, "--restore-at=2999-01-01T00:00:00Z")
	object := strings.Replace(from, "?", "/saved.db?", 1)
	d.rejects("holds no snapshot or backup", object)
	for _, m := range d.Members {
		d.restart(m, from, key, fmt.Sprint("--restore-revision=", revision))
	}
	d.serves("right", last+margin)
	awaitRestorable(t, last+margin, d.Members...)

	d.restore(".first", from, key)
	d.logs(a, "choose one with --restore-timeline")
	for _, m := range d.Members {
		d.restart(m, from, key, timeline)
	}
	d.serves("last", last+2*margin)

	content, err := os.ReadFile(file)
	d.must(err)
	s.bucket.Put("saved.db", content)
	d.restore(".second", object)
	d.serves("right", revision+margin)
}

func TestRecoveryRejectsBadSnapshots(t *testing.T) {
	harness.Parallel(t)
	d := newDrill(t, 1)
	m := d.Members[0]
	file, _ := d.save("right")
	content, err := os.ReadFile(file)
	d.must(err)
	d.moveAside(".old", m)
	for _, bad := range [][]byte{nil, content[:len(content)-32], withFlippedBit(content)} {
		d.rejects("damaged or is no snapshot", "--restore-from="+fixture.WriteFile(t, file+".bad", string(bad)))
	}
	d.rejects("no such file", "--restore-from="+file+".missing")
	d.rejects("holds no backup", "--restore-from="+t.TempDir())
	d.rejects("is a data directory", "--restore-from="+m.Dir+".old")
	d.rejects("only one state", "--restore-from="+file, "--restore-revision=2")
	m.Dir = filepath.Join(fixture.SmallDisk(t, 20), "data")
	d.rejects("too little disk space", "--restore-from="+file)
}

// The member and both offline commands take the name, the directories and the cluster from one file.
func TestRecoveryWithAConfigurationFile(t *testing.T) {
	harness.Parallel(t)
	location := "file://" + t.TempDir()
	d := newDrill(t, 1, "--backup-to="+location, "--backup-interval=100ms")
	m := d.Members[0]
	snapshot, revision := d.save("right")
	awaitRestorable(t, revision, m)
	for _, way := range []struct {
		command []string
		key     string
	}{
		{key: "restore-from: " + strings.TrimPrefix(location, "file://")},
		{command: []string{"utl", "snapshot", "restore", snapshot, "--bump-revision=1000000000", "--mark-compacted"}},
		{command: []string{"backup", "restore", "--backup-from", location}},
	} {
		m.Kill()
		dir := t.TempDir()
		d.Flags, m.Flags, m.Dir = nil, []string{"--wal-dir=" + dir + "/wal"}, dir+"/data"
		text := way.key + "\n"
		for _, flag := range m.Args() {
			text += strings.Replace(flag[2:], "=", ": ", 1) + "\n"
		}
		config := "--config-file=" + fixture.WriteFile(t, dir+"/member.yaml", text)
		if way.command != nil {
			d.run(append(way.command, config)...)
		}
		d.restart(m, config)
		d.serves("right", revision+margin)
	}
}
