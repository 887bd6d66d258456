package ctl

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/cli"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// script runs a line of bash in the explorer's directory, where the function `ctl` is the explorer's tool.
func (e explorer) script(line string) (string, int) {
	cmd := exec.Command("bash", "-o", "pipefail", "-c", "ctl() { "+strings.Join(e.Tool, " ")+` "$@"; }; `+line)
	cmd.Dir, cmd.Env = e.Dir, harness.CleanEnv()
	out, _ := cmd.CombinedOutput()
	return string(out), cmd.ProcessState.ExitCode()
}

// TestSnapshotSaveStreams checks that each kind of stream gets a snapshot that etcdutl restores, or none at all.
func TestSnapshotSaveStreams(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours)
	for i := range 10 {
		fixture.MustPut(t, fixture.Client(t, m), fmt.Sprint("/a/", i), strings.Repeat("x", 100_000))
	}
	for _, line := range []string{
		"ctl snapshot save - | cat >s.db",
		"ctl snapshot save --prefix /a/ - | cat >s.db",
		"ctl snapshot save /dev/fd/1 >s.db",
		"mkfifo pipe; timeout 60 cat pipe >s.db & ctl snapshot save pipe && wait $! && test -p pipe && rm pipe",
	} {
		e := newExplorer(t, m.Endpoint())
		if out, code := e.script(line); code != 0 || !strings.Contains(out, "Snapshot saved at") {
			t.Errorf("%s: exit %d\n%s", line, code, out)
		}
		e.expectFiles("s.db")
		expect.Succeeds(t)(harness.Etcdutl("snapshot", "restore", filepath.Join(e.Dir, "s.db"), "--data-dir", t.TempDir()))
	}
	e := newExplorer(t, m.Endpoint())
	if out, code := e.script("ctl snapshot save - 2>&1 | cat"); code != 128 || !strings.HasPrefix(out, "Error: messages would damage") {
		t.Errorf("with stderr in the pipe: exit %d\n%.200s", code, out)
	}
	if out, code := e.script("ctl snapshot save - >/dev/null 2>&1"); code != 0 {
		t.Errorf("a discarded snapshot: exit %d\n%s", code, out)
	}
	endpoint, opened := cutter(t, m.Endpoint(), 500_000, 1)
	if out, code := newExplorer(t, endpoint).script("ctl snapshot save - | cat >s.db"); code != 5 || strings.Contains(out, "beginning again") {
		t.Errorf("a broken stream: exit %d after %d connections\n%s", code, opened.Load(), out)
	}
}

// TestTerminalGetsAnExportButNoSnapshot records a terminal's output, as `kubectl exec -t ... >FILE` does.
func TestTerminalGetsAnExportButNoSnapshot(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours)
	fixture.MustPut(t, fixture.Client(t, m), "/a/1", "one")
	e := newExplorer(t, m.Endpoint())
	record := func(args string) (string, int) {
		return e.script(fmt.Sprintf("ETCDCTL_TYPO=1 script -qec '%s %s' /dev/null | tee recorded", strings.Join(e.Tool, " "), args))
	}
	if out, code := record("snapshot save -"); code != 128 || !strings.Contains(out, "a terminal would damage") {
		t.Errorf("exit %d\n%.200s", code, out)
	}
	if out, code := record("export /a/ --consistency s"); code != 0 || !expect.ContainsAll(out, []string{"ETCDCTL_TYPO", "Warning", "# Exported"}) {
		t.Errorf("exit %d\n%s", code, out)
	}
	e.expect(0, strings.Fields("import recorded --prefix /b/ --yes"))
	e.expect(0, strings.Fields("get /b/1"), "one")
}

// TestSnapshotSaveNeedsAQuorum saves from a learner, and from a voter with and without a quorum.
func TestSnapshotSaveNeedsAQuorum(t *testing.T) {
	harness.Parallel(t)
	for _, kind := range []harness.Kind{harness.Ours, harness.Real} {
		t.Run(kind.String(), func(t *testing.T) {
			harness.Parallel(t)
			c := harness.LaunchCluster(t, false, []harness.Kind{kind, kind})
			learner, e := c.Join(kind, true), newExplorer(t, c.Members[0].Endpoint())
			const missing = "the snapshot is saved, but acknowledged writes may be missing"
			if _, notes, code := e.Run("snapshot", "save", "current.db"); code != 0 || strings.Contains(notes, missing) {
				t.Errorf("with a quorum: exit %d\n%s", code, notes)
			}
			newExplorer(t, learner.Endpoint()).expect(0, strings.Fields("snapshot save s.db"), "Warning: "+missing, "is a learner")

			c.Members[1].Kill()
			e = e.with("--command-timeout=10s")
			e.expect(1, strings.Fields("snapshot save stale.db"), "Error: "+missing, "--consistency s")
			e.expect(0, strings.Fields("snapshot save wanted.db --consistency s"), "Warning: "+missing)
			e.Tool = append([]string{fixture.LinkNamed(t, "etcdctl")}, e.Tool[2:]...)
			e.expect(0, strings.Fields("snapshot save link.db"), "Warning: "+missing)
			e.expectFiles("current.db", "link.db", "stale.db", "wanted.db")
		})
	}
}

// TestPackedSnapshotIsCalledThat gives packed snapshots to every command that reads one.
func TestPackedSnapshotIsCalledThat(t *testing.T) {
	harness.Parallel(t)
	e := newExplorer(t, harness.Launch(t, harness.Ours).Endpoint())
	if out, code := e.script("ctl snapshot save s.db && gzip -c s.db >gzipped && tar cf archived s.db && mkfifo pipe"); code != 0 {
		t.Fatal(out)
	}
	utl := explorer{t, cli.Utl{Tool: []string{fixture.OwnTools(t).Ours, "utl"}, Dir: e.Dir}}
	utl.expect(1, strings.Fields("snapshot status pipe"), "pipe is a pipe")
	for file, cause := range map[string]string{"gzipped": "is compressed with gzip; unpack it", "archived": "is a tar archive; unpack it"} {
		for _, command := range []string{"snapshot status", "snapshot restore", "snapshot restore --skip-hash-check", "hashkv", "inspect"} {
			utl.expect(1, append(strings.Fields(command), file), file+" "+cause)
		}
		m := harness.Prepare(t, harness.Ours, "--restore-from="+filepath.Join(e.Dir, file))
		expect.Succeeds(t)(nil, m.Spawn())
		fixture.ExpectRefusal(t, m, cause)
	}
}
