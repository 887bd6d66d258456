//go:build packaging

package packaging

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

const (
	// patience bounds every wait. It only turns a hang into a failure.
	patience = 2 * time.Minute
	// pollInterval is the pause between two attempts of eventually.
	pollInterval = 100 * time.Millisecond
	// logBytesMax is how much of the end of a process's log a failed test shows.
	logBytesMax = 8 << 10
)

func TestMain(m *testing.M) {
	switch {
	case os.Getenv("QUORATE_ARTIFACTS") == "":
		fmt.Println("QUORATE_ARTIFACTS is not set; set it to the output of `cargo xtask release`")
	case os.Geteuid() != 0:
		fmt.Println("these tests need root for namespaces and chroots; add -exec=../../scripts/as-root")
	default:
		os.Exit(m.Run())
	}
	os.Exit(1)
}

// must returns value, and aborts the tests if a step of their own setup has failed.
func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// repository returns the root of the checkout.
func repository(t testing.TB) string {
	t.Helper()
	return must(filepath.Abs("../.."))
}

// artifacts returns the absolute paths of the artifacts that match glob.
func artifacts(t testing.TB, glob string) []string {
	t.Helper()
	directory := must(filepath.Abs(os.Getenv("QUORATE_ARTIFACTS")))
	paths := must(filepath.Glob(filepath.Join(directory, glob)))
	if len(paths) == 0 {
		t.Fatalf("%s has no artifact %s", directory, glob)
	}
	return paths
}

// artifact returns the only artifact that matches glob.
func artifact(t testing.TB, glob string) string {
	t.Helper()
	paths := artifacts(t, glob)
	if len(paths) > 1 {
		t.Fatalf("several artifacts match %s: %v", glob, paths)
	}
	return paths[0]
}

// nativeArchive returns the archive for this machine.
func nativeArchive(t testing.TB) string {
	t.Helper()
	return artifact(t, "etcd-v*-linux-"+runtime.GOARCH+".tar.gz")
}

// output runs cmd and returns its standard output. An error includes everything that cmd printed.
func output(cmd *exec.Cmd) (string, error) {
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Run(); err != nil {
		return stdout.String(), fmt.Errorf("%s: %w\n%s%s", cmd, err, &stdout, &stderr)
	}
	return stdout.String(), nil
}

func succeed(t testing.TB, cmd *exec.Cmd) string {
	t.Helper()
	stdout, err := output(cmd)
	if err != nil {
		t.Fatal(err)
	}
	return stdout
}

// run runs a program that must succeed, and returns its standard output.
func run(t testing.TB, program string, args ...string) string {
	t.Helper()
	return succeed(t, exec.Command(program, args...))
}

// eventually calls attempt until it succeeds.
func eventually(t testing.TB, what string, attempt func() error) {
	t.Helper()
	deadline := time.Now().Add(patience)
	for err := attempt(); err != nil; err = attempt() {
		if time.Now().After(deadline) {
			t.Fatalf("gave up waiting for %s: %v", what, err)
		}
		time.Sleep(pollInterval)
	}
}

// process is a program that runs in the background until the end of a test.
type process struct {
	cmd     *exec.Cmd
	logPath string
	exited  chan struct{}
	stopped sync.Once
}

// start starts cmd in a process group of its own, and shows its log if the test fails.
func start(t testing.TB, cmd *exec.Cmd) *process {
	t.Helper()
	log := must(os.CreateTemp(t.TempDir(), "log"))
	defer log.Close()
	cmd.Stdout, cmd.Stderr = log, log
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	cmd.SysProcAttr.Setpgid = true
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	p := &process{cmd: cmd, logPath: log.Name(), exited: make(chan struct{})}
	go func() {
		_ = cmd.Wait()
		close(p.exited)
	}()
	t.Cleanup(func() {
		p.stop(t)
		if text := p.log(); t.Failed() && text != "" {
			t.Logf("log of %s:\n%s", cmd, text[max(0, len(text)-logBytesMax):])
		}
	})
	return p
}

// stop sends SIGTERM to the process, unless it has exited, and waits for its exit.
func (p *process) stop(t testing.TB) {
	t.Helper()
	p.stopped.Do(func() {
		_ = p.cmd.Process.Signal(syscall.SIGTERM)
		select {
		case <-p.exited:
		case <-time.After(patience):
			t.Errorf("%s ignored SIGTERM", p.cmd)
			_ = syscall.Kill(-p.cmd.Process.Pid, syscall.SIGKILL)
			<-p.exited
		}
	})
}

func (p *process) log() string {
	return string(must(os.ReadFile(p.logPath)))
}

// network is a network namespace with only a loopback interface, in which a test can use etcd's
// default ports.
type network struct {
	// path is the namespace's file in /proc.
	path string
}

func newNetwork(t testing.TB) *network {
	t.Helper()
	// The namespace lives as long as cat, which ends when the tests do, because its input closes.
	holder := exec.Command("cat")
	holder.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	must(holder.StdinPipe())
	n := &network{"/proc/" + strconv.Itoa(start(t, holder).cmd.Process.Pid) + "/ns/net"}
	n.run(t, "ip", "link", "set", "lo", "up")
	return n
}

// command returns a command that runs in the namespace.
func (n *network) command(program string, args ...string) *exec.Cmd {
	return exec.Command("nsenter", append([]string{"--net=" + n.path, "--", program}, args...)...)
}

func (n *network) run(t testing.TB, program string, args ...string) string {
	t.Helper()
	return succeed(t, n.command(program, args...))
}

// putAndGet writes key as soon as a member is ready, and reads it back. The words of etcdctl are
// the command line up to the subcommand.
func (n *network) putAndGet(t testing.TB, key string, etcdctl ...string) {
	t.Helper()
	n.retry(t, etcdctl, "put", key, "value of "+key)
	n.requireKey(t, key, etcdctl...)
}

// requireKey waits for a member, and checks that it has the value that putAndGet wrote.
func (n *network) requireKey(t testing.TB, key string, etcdctl ...string) {
	t.Helper()
	value := n.retry(t, etcdctl, "get", key, "--print-value-only")
	if strings.TrimSpace(value) != "value of "+key {
		t.Fatalf("%s has the value %q", key, value)
	}
}

func (n *network) retry(t testing.TB, etcdctl []string, args ...string) (stdout string) {
	t.Helper()
	eventually(t, "etcdctl "+args[0], func() (err error) {
		stdout, err = output(n.command(etcdctl[0], slices.Concat(etcdctl[1:], args)...))
		return err
	})
	return stdout
}
