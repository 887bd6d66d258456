package ctl

import (
	"bytes"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
)

// TestCtlSnapshotFileIsExclusiveAndPrivate checks that only one process at a time writes a snapshot file, and only its
// owner can read it.
func TestCtlSnapshotFileIsExclusiveAndPrivate(t *testing.T) {
	harness.Parallel(t)
	tools, _ := ctlTools(t)
	ours := tools["quorate ctl"]
	m := harness.Launch(t, harness.Ours)
	dir := t.TempDir()
	file := filepath.Join(dir, "s.db")
	part := file + ".part"
	command := func(endpoint, file string) *exec.Cmd {
		cmd := exec.Command(ours[0], append(slices.Clone(ours[1:]), "--endpoints", endpoint, "snapshot", "save", file)...)
		cmd.Env = harness.CleanEnv()
		return cmd
	}
	save := func(file string) (int, string) {
		cmd := command(m.Endpoint(), file)
		var errs bytes.Buffer
		cmd.Stderr = &errs
		_ = cmd.Run()
		text := strings.TrimSpace(errs.String())
		return cmd.ProcessState.ExitCode(), text[strings.LastIndexByte(text, '\n')+1:]
	}
	// A listener that never responds keeps the first process waiting.
	door, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer door.Close()
	first := command(door.Addr().String(), file)
	if err := first.Start(); err != nil {
		t.Fatal(err)
	}
	exists := func(path string) bool { _, err := os.Lstat(path); return err == nil }
	expect.Eventually(t, "the first run writes", func() bool { return exists(part) })
	code, last := save(file)
	if want := "Error: could not open " + part + ": another snapshot is being saved there"; code != 5 || last != want {
		t.Errorf("a second run: exit %d, %s", code, last)
	}
	if !exists(part) || exists(file) {
		t.Error("the second run touched the file of the first")
	}
	_ = first.Process.Kill()
	_ = first.Wait()
	if err := os.Chmod(part, 0o644); err != nil {
		t.Fatal(err)
	}
	if code, last := save(file); code != 0 {
		t.Fatalf("after a run that was killed: exit %d, %s", code, last)
	}
	if info, err := os.Stat(file); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the snapshot: %+v %v", info, err)
	}
	if out, err := harness.Etcdutl("snapshot", "status", file); err != nil {
		t.Errorf("etcdutl rejects the snapshot: %s %v", out, err)
	}
	target := filepath.Join(dir, "target")
	if err := os.WriteFile(target, []byte("dear"), 0o600); err != nil {
		t.Fatal(err)
	}
	other := filepath.Join(dir, "other.db")
	if err := os.Symlink(target, other+".part"); err != nil {
		t.Fatal(err)
	}
	code, last = save(other)
	if text, err := os.ReadFile(target); code != 5 || err != nil || string(text) != "dear" {
		t.Errorf("a symlink at the .part path: exit %d, %s; its target contains %q %v", code, last, text, err)
	}
}

// TestCtlFullStdout checks that a failed write to stdout is reported, unless the pipe's reader has exited.
func TestCtlFullStdout(t *testing.T) {
	harness.Parallel(t)
	tools, _ := ctlTools(t)
	ours := tools["quorate ctl"]
	full, err := os.OpenFile("/dev/full", os.O_WRONLY, 0)
	if err != nil {
		t.Skip(err)
	}
	defer full.Close()
	reader, closed, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer closed.Close()
	_ = reader.Close()
	for _, c := range []struct {
		out  *os.File
		said string
	}{{full, "Error: write /dev/stdout: no space left on device\n"}, {closed, ""}} {
		cmd := exec.Command(ours[0], append(slices.Clone(ours[1:]), "version")...)
		cmd.Env = harness.CleanEnv()
		var errs bytes.Buffer
		cmd.Stdout, cmd.Stderr = c.out, &errs
		_ = cmd.Run()
		if code := cmd.ProcessState.ExitCode(); code != 1 || errs.String() != c.said {
			t.Errorf("%s: exit %d, %q", c.out.Name(), code, errs.String())
		}
	}
}
