package harness

import (
	"math/rand"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestPowerLossDiscardsExactlyWhatWasNotSynced(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	m := &Member{Dir: filepath.Join(t.TempDir(), "data")}
	must(os.Mkdir(m.Dir, 0o700))
	disk, err := AttachDisk(m, "/bin/sh")
	must(err)
	run := func(script string) {
		cmd := exec.Command(m.Bin, "-ec", script)
		cmd.Dir, cmd.Env = m.Dir, append(os.Environ(), m.Env...)
		must(cmd.Run())
	}
	cut := func(tear *rand.Rand) int {
		release, err := disk.HoldSyncs()
		must(err)
		defer release()
		lost, err := disk.LoseUnsynced(tear)
		must(err)
		return lost
	}
	read := func(name string) string {
		text, err := os.ReadFile(filepath.Join(m.Dir, name))
		must(err)
		return string(text)
	}

	run("printf old >earlier; printf long >shortened")
	must(disk.TrackSyncs())
	run(`printf new >earlier; printf a >appended; sync appended; printf b >>appended; printf s >shortened; sync -d shortened
		printf r >tmp; sync tmp; mv tmp renamed; printf x >deleted; sync deleted; rm deleted; printf u >unsynced`)
	if lost := cut(nil); lost != 3 {
		t.Errorf("%d sectors were lost", lost)
	}
	for name, expected := range map[string]string{
		"earlier": "old", "appended": "a", "shortened": "s", "renamed": "r", "unsynced": "",
	} {
		if found := read(name); found != expected {
			t.Errorf("%s contains %q instead of %q", name, found, expected)
		}
	}

	const sectors = 64
	must(os.WriteFile(filepath.Join(m.Dir, "torn"), []byte(strings.Repeat("t", sectors*sectorBytes)), 0o600))
	lost := cut(rand.New(rand.NewSource(1)))
	if kept := strings.Count(read("torn"), "t") / sectorBytes; lost == 0 || kept == 0 || lost+kept != sectors {
		t.Errorf("of %d sectors, %d were lost and %d kept", sectors, lost, kept)
	}
	if lost := cut(nil); lost != 0 {
		t.Errorf("%d sectors that had survived a power loss were lost in the next one", lost)
	}
}
