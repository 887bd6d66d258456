package backup

import (
	"fmt"
	"os"
	"path/filepath"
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
