package storage

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/cli"
	"quorate/compat/internal/fixture"
)

// TestUtlInterruptedRestoreIsDetected kills a restore halfway, and then runs the restore again and starts a member on
// the directory. Both must explain the leftover files, and no client may get a partial snapshot or an empty cluster.
// (etcdutl only reports that the directory is not empty, and etcd starts on it and serves no data.)
func TestUtlInterruptedRestoreIsDetected(t *testing.T) {
	harness.Parallel(t)
	tools := fixture.OwnTools(t)
	source := harness.Launch(t, harness.Ours)
	client := source.Client()
	for i := range 40 { // Enough data that the restore can be killed halfway.
		fixture.PutKey(t, client, fmt.Sprint("large/", i), strings.Repeat("l", 1_000_000))
	}
	client.Close()
	file := filepath.Join(t.TempDir(), "s.db")
	if out, err := source.Etcdctl("snapshot", "save", file); err != nil {
		t.Fatal(out, err)
	}
	for _, separateWAL := range []bool{false, true} {
		m := harness.Prepare(t, harness.Ours)
		if err := os.RemoveAll(m.Dir); err != nil {
			t.Fatal(err)
		}
		u := cli.Utl{Tool: []string{tools.Ours, "utl"}, Dir: t.TempDir()}
		args := []string{"snapshot", "restore", file, "--data-dir", m.Dir}
		if separateWAL {
			args = append(args, "--wal-dir", filepath.Join(u.Dir, "wal"))
		}
		half := filepath.Join(m.Dir, "member.tmp")
		for !cutRestore(t, u, args, filepath.Join(half, "snap", "db")) { // Retry if it finished first.
			if err := errors.Join(os.RemoveAll(m.Dir), os.RemoveAll(filepath.Join(u.Dir, "wal"))); err != nil {
				t.Fatal(err)
			}
		}
		left := func() string { return fmt.Sprint(cli.Traces(t, []string{m.Dir, u.Dir})) }
		before := left()
		_, stderr, code := u.Run(args...)
		if want := half + ": left by a run that was interrupted"; code != 1 || !strings.Contains(stderr, want) {
			t.Errorf("the second run: exit %d, %s", code, stderr)
		}
		if err := m.Start(); err == nil || !strings.Contains(m.Log(), half+": left by a restore") {
			t.Errorf("a member did not reject the interrupted restore: %v\n%s", err, m.LogTail(5))
		}
		if left() != before {
			t.Error("the files of the interrupted restore were modified")
		}
		if err := os.RemoveAll(half); err != nil {
			t.Fatal(err)
		}
		if _, stderr, code := u.Run(args...); code != 0 {
			t.Errorf("the third run: exit %d, %s", code, stderr)
		}
	}
}

// cutRestore kills a restore as soon as it has written part of the database. It returns false if the restore finished
// first.
func cutRestore(t *testing.T, u cli.Utl, args []string, part string) bool {
	t.Helper()
	cmd := exec.Command(u.Tool[0], slices.Concat(u.Tool[1:], args)...)
	cmd.Env = harness.CleanEnv()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	for {
		if info, err := os.Stat(part); err == nil && info.Size() > 0 {
			_ = cmd.Process.Kill()
			return <-ended != nil
		}
		select {
		case err := <-ended:
			if err != nil {
				t.Fatal(err)
			}
			return false
		case <-time.After(time.Millisecond):
		}
	}
}
