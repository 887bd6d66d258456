package backup

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/fixture"
)

func TestRecoveryFromOneSurvivor(t *testing.T) {
	harness.Parallel(t)
	d := newDrill(t, 3, "--auto-join")
	revision, file := d.write("last"), filepath.Join(t.TempDir(), "rescued.db")
	d.Members[1].Kill()
	d.run("utl", "rescue", d.Members[1].Dir, "--snapshot-file", file)
	d.restore(".old", "--restore-from="+file)
	d.servesRestored("last", revision)
	seen := d.write("newer")
	// A second restore must not reuse the revisions of the first.
	d.restore(".first", "--restore-from="+file)
	d.servesRestored("last", seen)
	d.restore(".second", "--restore-from=file://"+file, "--restore-bump-revision=2000000000")
	d.serves("last", revision+3*margin) // the rescue has added one margin
}

// TestReplicaJoinsARestoredCluster has voters without --auto-join, whose IDs do not prove their token.
func TestReplicaJoinsARestoredCluster(t *testing.T) {
	harness.Parallel(t)
	d := newDrill(t, 1, "--max-learners=2")
	voter := d.Members[0]
	file, revision := d.save("right")
	d.restore(".old", "--restore-from="+file)
	revision = d.servesRestored("right", revision)
	d.restart(voter)

	replica := harness.Prepare(t, harness.Ours, slices.Concat(d.Flags, []string{"--replica", "--auto-join"})...)
	replica.Name, replica.Initial = "replica", voter.Initial+",replica="+replica.PeerURL()
	d.must(replica.Spawn())
	d.serves("right", revision, voter, replica)
}

// TestRescueBesideAnEmptyMember passes the directory of a member that has lost its disk and started again. It has the
// old IDs, but proves nothing about the old log.
func TestRescueBesideAnEmptyMember(t *testing.T) {
	harness.Parallel(t)
	d := newDrill(t, 3)
	a, b := d.Members[0], d.Members[1]
	d.serves("last", d.write("last"))
	d.moveAside(".old", d.Members...)
	d.restart(b)
	d.logs(b, "is starting a new election")
	b.Kill()
	for dir, verdict := range map[string]string{b.Dir: "does not overlap", b.Dir + ".old": "nothing that was acknowledged is lost"} {
		if out, _ := d.quorate([]string{"utl", "rescue", "--dry-run", a.Dir + ".old", dir}); !strings.Contains(string(out), verdict) {
			t.Errorf("the report lacks %q: %s", verdict, out)
		}
	}
}

// TestRescueAfterAnOfflineRestore passes directories without a record of the restore: etcd's, and one never started.
func TestRescueAfterAnOfflineRestore(t *testing.T) {
	harness.Parallel(t)
	d := newDrill(t, 3)
	a, b, c := d.Members[0], d.Members[1], d.Members[2]
	right, revision := d.save("right")
	other, _ := d.save("other")
	d.moveAside(".old", d.Members...)
	d.run(offlineRestore(c, other)...)
	d.moveAside(".other", c)
	for _, m := range d.Members {
		d.run(offlineRestore(m, right)...)
	}
	b.Kind = harness.Real
	d.restart(a)
	d.restart(b)
	d.serves("right", revision+margin, a, b)
	a.Kill()
	b.Kill()
	d.run("utl", "rescue", "--dry-run", a.Dir, b.Dir, c.Dir)
	d.fails("began with", "utl", "rescue", "--dry-run", a.Dir, b.Dir, c.Dir+".other")
	d.must(os.Remove(filepath.Join(a.Dir, "member/snap/db")))
	d.run("utl", "rescue", "--dry-run", a.Dir, b.Dir)
	d.fails("has no record of that restore", "utl", "rescue", "--dry-run", a.Dir, b.Dir+".old")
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
	last = d.servesRestored("right", last)
	awaitRestorable(t, last, d.Members...)

	d.restore(".first", from, key)
	d.logs(a, "choose one with --restore-timeline")
	for _, m := range d.Members {
		d.restart(m, from, key, timeline)
	}
	last = d.servesRestored("last", last)

	content, err := os.ReadFile(file)
	d.must(err)
	s.bucket.Put("saved.db", content)
	d.restore(".second", object)
	d.servesRestored("right", last)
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
		d.servesRestored("right", revision+margin-1)
	}
}
