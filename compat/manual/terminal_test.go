package manual

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"quorate/compat/internal/page"
)

// A terminal is a reader's shell, in an empty directory. A command that fails ends the shell, and so the test.
type terminal struct {
	t     *testing.T
	shell *exec.Cmd
	input io.WriteCloser
	lines *bufio.Scanner
}

func openTerminal(t *testing.T) *terminal {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	t.Cleanup(cancel)
	shell := exec.CommandContext(ctx, "bash", "-e")
	shell.Dir, shell.Env, shell.Stderr = t.TempDir(), page.Environment(t), t.Output()
	shell.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	shell.Cancel = func() error { return syscall.Kill(-shell.Process.Pid, syscall.SIGKILL) }
	input, _ := shell.StdinPipe()
	output, _ := shell.StdoutPipe()
	if err := shell.Start(); err != nil {
		t.Fatal(err)
	}
	// After a failure, the shell must have ended before the test does, because it writes to the test's log.
	t.Cleanup(func() { _ = shell.Wait() })
	// After a failed command, end the members too, because they hold the output open.
	fmt.Fprintln(input, `trap '[ $? = 0 ] || kill -9 -$$' EXIT`)
	return &terminal{t, shell, input, bufio.NewScanner(output)}
}

// await reads until the output contains text, and returns what it has read.
func (s *terminal) await(text string) (seen string) {
	s.t.Helper()
	for !strings.Contains(seen, strings.TrimSpace(text)) {
		if !s.lines.Scan() {
			s.t.Fatalf("expected\n%s\nbut the shell ended (%v) after\n%s", text, s.shell.Wait(), seen)
		}
		// The response to a put may appear between the lines of a watch.
		if s.lines.Text() != "OK" {
			seen += s.lines.Text() + "\n"
		}
	}
	return seen
}

// run types commands, waits until they have ended, and returns their output.
func (s *terminal) run(commands string) string {
	s.t.Helper()
	fmt.Fprintln(s.input, commands+"\necho @done")
	return s.await("@done")
}

func (s *terminal) close() {
	s.t.Helper()
	s.input.Close()
	if err := s.shell.Wait(); err != nil {
		s.t.Fatal(err)
	}
}
