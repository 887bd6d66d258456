//go:build kubelet

package kubelet

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"quorate/compat/internal/expect"
	"quorate/compat/internal/page"
)

const (
	// These limits only turn a hang into a failure.
	patience        = 5 * time.Minute
	commandPatience = 15 * time.Minute

	// pollInterval is long, because each attempt starts a large program.
	pollInterval = 2 * time.Second
)

// A shell runs scripts on this machine, in a node's network, or on a node.
type shell struct {
	t *testing.T
	// wrapper is the beginning of each command line.
	wrapper []string
	// setup is the beginning of each script.
	setup string
	env   []string
	dir   string
}

// localShell has the caller's variables, and a new working directory.
func localShell(t *testing.T) shell {
	return shell{t: t, env: append(os.Environ(), "TOOLS="+tools), dir: t.TempDir()}
}

// try returns the script's stdout. The error includes all its output.
func (s shell) try(format string, args ...any) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), commandPatience)
	defer cancel()
	var stdout, stderr bytes.Buffer
	script := fmt.Sprintf(format, args...)
	// A failed script must not leave its background jobs behind.
	const trap = "trap 'kill $(jobs -p) 2>/dev/null || true' EXIT\n"
	words := slices.Concat(s.wrapper, []string{"bash", "-eo", "pipefail", "-c", trap + s.setup + script})
	command := exec.CommandContext(ctx, words[0], words[1:]...)
	command.Dir, command.Env, command.Stdout, command.Stderr = s.dir, s.env, &stdout, &stderr
	command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	command.Cancel = func() error { return syscall.Kill(-command.Process.Pid, syscall.SIGKILL) }
	if err := command.Run(); err != nil {
		return stdout.String(), fmt.Errorf("%s: %w\n%s%s", script, err, &stdout, &stderr)
	}
	return strings.TrimSpace(stdout.String()), nil
}

func (s shell) run(format string, args ...any) string {
	s.t.Helper()
	return expect.ResultOf(s.try(format, args...))(s.t)
}

// await repeats a script until it succeeds.
func (s shell) await(what, format string, args ...any) {
	s.t.Helper()
	expect.Retry(s.t, patience, pollInterval, what, func() error {
		_, err := s.try(format, args...)
		return err
	})
}

// follow runs the code that page.Code finds in the manual.
func (s shell) follow(name, marker string, placeholders ...string) string {
	s.t.Helper()
	begun := time.Now()
	output := s.run("%s", page.Code(s.t, name, marker, placeholders...))
	s.t.Logf("%s, %q: %.0f s", name, marker, time.Since(begun).Seconds())
	return output
}

// pipe gives a text to a command's stdin.
func (s shell) pipe(text, command string) {
	s.t.Helper()
	s.run("%s <<'END'\n%s\nEND", command, text)
}

// show logs the output of a script that explains a failure, and may fail itself.
func (s shell) show(script string) {
	s.t.Helper()
	output, _ := s.try("set +e; exec 2>&1; %s", script)
	s.t.Log(output)
}

func requireText(t *testing.T, text string, parts ...string) {
	t.Helper()
	if !expect.ContainsAll(text, parts) {
		t.Fatalf("one of %q is missing from\n%s", parts, text)
	}
}
