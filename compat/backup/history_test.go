package backup

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"quorate/compat/harness"
)

// A rescued snapshot leads to its timeline, whichever command restores it. Later restores and rescues then name the
// timeline that they leave behind.
func TestLaterTimelinesAreNamed(t *testing.T) {
	harness.Parallel(t)
	location := "file://" + t.TempDir()
	d := newDrill(t, 1, "--backup-to="+location, "--backup-interval=100ms")
	m, from, file := d.Members[0], "--backup-from="+location, filepath.Join(t.TempDir(), "rescued.db")
	revision := d.write("old")
	awaitRestorable(t, revision, m)
	first := timelineOf(t, m)
	d.moveAside(".old", m)
	d.run("utl", "rescue", m.Dir+".old", "--snapshot-file", file)

	var later []string
	for _, way := range []string{"flag", "offline"} {
		if way == "flag" {
			d.restart(m, "--restore-from="+file)
		} else {
			d.run(offlineRestore(m, file)...)
			d.restart(m)
		}
		awaitRestorable(t, d.servesRestored("old", revision), m)
		awaitRestorable(t, d.write("new"), m)
		later = append(later, timelineOf(t, m))
		d.moveAside("."+way, m)
	}
	if list := d.run("backup", "list", from); strings.Count(list, first+" (rescued)") != 2 {
		t.Errorf("both timelines must have the parent %s:\n%s", first, list)
	}

	rescue := d.run("utl", "rescue", m.Dir+".old", from, "--dry-run")
	if !strings.Contains(rescue, "another timeline has later writes") {
		t.Errorf("the rescue has no doubt:\n%s", rescue)
	}
	restore := d.run("backup", "restore", from, "--timeline", first, "--snapshot-file", file+".second")
	d.restart(m, "--restore-from="+location, "--restore-timeline="+first)
	for _, id := range later {
		if !strings.Contains(rescue, "NOT INCLUDED: timeline "+id) || !strings.Contains(restore, "Not included: timeline "+id) {
			t.Errorf("timeline %s is not named:\n%s\n%s", id, rescue, restore)
		}
		d.logs(m, `not restored; they stay there","finding":"timeline `+id)
	}
}

// The old cluster goes on writing while a restore waits for it to stop.
func TestRestoreReadsAgainAfterItsWait(t *testing.T) {
	harness.Parallel(t)
	location := "file://" + t.TempDir()
	d := newDrill(t, 1, "--auto-join", "--max-learners=2")
	voter := d.Members[0]
	d.restart(voter, "--backup-to="+location, "--backup-interval=100ms")
	d.must(voter.WaitReady(harness.AgreeMax))
	revision := d.write("old")
	awaitRestorable(t, revision, voter)
	replica := harness.Prepare(t, harness.Ours, slices.Concat(d.Flags, []string{"--replica"})...)
	replica.Name, replica.Initial = "replica", voter.Initial+",replica="+replica.PeerURL()
	d.must(replica.Spawn())
	d.serves("old", revision, replica)

	d.moveAside(".old", replica)
	replica.Initial = "replica=" + replica.PeerURL()
	d.restart(replica, "--restore-from="+location)
	d.waits(replica, "keeps contacting this one")
	revision = putRevision(t, d.ClientOf(voter), "k", "late")
	awaitRestorable(t, revision, voter)
	voter.Kill()
	d.logs(replica, "reading the source again")
	d.Members = []*harness.Member{replica}
	d.servesRestored("late", revision)
}
