package backup

import (
	"os/exec"
	"testing"

	"quorate/compat/harness"
)

// A program that writes to the database of a killed member causes a new timeline, although it knows nothing of backups.
// The crash alone does not, and neither does Quorate's own defragmentation.
func TestBackupDetectsOfflineChanges(t *testing.T) {
	harness.Parallel(t)
	s := newBackupSite(t)
	c, client := s.launch(1, "--backup-interval=100ms")
	m := c.Members[0]
	for _, tool := range []struct {
		command  []string
		isChange bool
	}{
		{[]string{"true"}, false},
		{[]string{s.tools.Ours, "utl", "defrag"}, false},
		{[]string{s.tools.Etcdutl, "defrag"}, true},
		{[]string{"true"}, false},
	} {
		before := timelineOf(t, m)
		m.Kill()
		if out, err := exec.Command(tool.command[0], append(tool.command[1:], "--data-dir", m.Dir)...).CombinedOutput(); err != nil {
			t.Fatalf("%v: %v\n%s", tool.command, err, out)
		}
		harness.MustStart(t, m)
		awaitRestorable(t, putRevision(t, client, "k", tool.command[0]), m)
		after := timelineOf(t, m)
		if (after != before) != tool.isChange {
			t.Errorf("%v: the timeline was %s, and is %s", tool.command, before, after)
		}
		s.holds("k", keyValues{"k": tool.command[0]}, "--timeline", after)
	}
}
