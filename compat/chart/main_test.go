//go:build chart

package chart

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"quorate/compat/internal/expect"
)

const (
	// isolatedVariable is set in the copy of the test program that runs in its own namespaces.
	isolatedVariable = "CHART_TEST_IS_ISOLATED"
	// scratch is a tmpfs in the tests' mount namespace. It disappears with all mounts below it when the tests end.
	scratch = "/run"
	// packaged holds the programs from the release archive.
	packaged = scratch + "/packaged"

	// patience bounds every wait. It only turns a hang into a failure.
	patience     = 3 * time.Minute
	pollInterval = 100 * time.Millisecond
)

// TestMain runs the tests in new network, mount and PID namespaces, so no address, mount or process outlives them.
func TestMain(m *testing.M) {
	step := isolate
	if os.Getenv(isolatedVariable) != "" {
		step = prepare
	}
	if err := step(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	if os.Getenv(isolatedVariable) != "" {
		os.Exit(m.Run())
	}
}

func isolate() error {
	if os.Geteuid() != 0 {
		return errors.New(`the tests create namespaces and need root; run them with go test -exec=../../scripts/as-root`)
	}
	runtime.LockOSThread() // Pdeathsig is tied to the thread that starts the child.
	command := exec.Command("/proc/self/exe", os.Args[1:]...)
	command.Env = append(os.Environ(), isolatedVariable+"=1")
	command.Stdout, command.Stderr = os.Stdout, os.Stderr
	command.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:   syscall.CLONE_NEWNET | syscall.CLONE_NEWPID,
		Unshareflags: syscall.CLONE_NEWNS,
		Pdeathsig:    syscall.SIGKILL,
	}
	return command.Run()
}

func prepare() error {
	syscall.Umask(0o022)
	pattern := filepath.Join(os.Getenv("QUORATE_ARTIFACTS"), "etcd-v*-linux-"+runtime.GOARCH+".tar.gz")
	archives, _ := filepath.Glob(pattern)
	if len(archives) != 1 {
		return fmt.Errorf("%d files match %s; set QUORATE_ARTIFACTS to the output of cargo xtask release",
			len(archives), pattern)
	}
	for _, words := range [][]string{
		{"mount", "-t", "proc", "proc", "/proc"},
		{"mount", "-t", "tmpfs", "-o", "mode=755", "scratch", scratch},
		{"ip", "link", "set", "lo", "up"},
		{"mkdir", packaged},
		{"tar", "-xzf", archives[0], "-C", packaged, "--strip-components=1"},
	} {
		if _, err := output(words...); err != nil {
			return err
		}
	}
	return nil
}

// output runs a program and returns its stdout. The error includes its stderr.
func output(words ...string) (string, error) {
	var stdout, stderr bytes.Buffer
	command := exec.Command(words[0], words[1:]...)
	command.Stdout, command.Stderr = &stdout, &stderr
	if err := command.Run(); err != nil {
		return stdout.String(), fmt.Errorf("%s: %w\n%s%s", strings.Join(words, " "), err, &stdout, &stderr)
	}
	return stdout.String(), nil
}

func run(t *testing.T, words ...string) string {
	t.Helper()
	text, err := output(words...)
	must(t, err)
	return text
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// write creates a file and its directories.
func write(t *testing.T, path string, content []byte) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(path), 0o755))
	must(t, os.WriteFile(path, content, 0o644))
}

// eventually waits until check succeeds. It gives up as soon as another goroutine has failed the test.
func eventually(t *testing.T, what string, check func() error) {
	t.Helper()
	expect.Retry(t, patience, pollInterval, what, check)
}
