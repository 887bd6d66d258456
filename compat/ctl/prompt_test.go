package ctl

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// silent waits until the terminal's echo is off.
func (s terminal) silent() {
	s.t.Helper()
	tty := strings.TrimSpace(s.tmux("display-message", "-p", "#{pane_tty}"))
	expect.Eventually(s.t, "no echo on the terminal", func() bool {
		out, err := exec.Command("stty", "-F", tty, "-a").CombinedOutput()
		return err == nil && strings.Contains(string(out), "-echo ")
	})
}

// signal sends the named signal to the command that runs in the terminal.
func (s terminal) signal(name string) {
	s.t.Helper()
	shell := strings.TrimSpace(s.tmux("display-message", "-p", "#{pane_pid}"))
	if out, err := exec.Command("pkill", "-"+name, "-P", shell).CombinedOutput(); err != nil {
		s.t.Fatalf("pkill -%s: %v %s", name, err, out)
	}
}

// TestCtlPromptSignals checks that a signal at the password prompt ends etcdctl and `quorate ctl` in the same way and
// restores the terminal. After the prompt, signals must have their normal effect.
func TestCtlPromptSignals(t *testing.T) {
	harness.Parallel(t)
	tools := fixture.OwnTools(t)
	harness.Need(t, "tmux", "pkill")
	m := harness.Launch(t, harness.Ours)
	client := m.Client()
	t.Cleanup(func() { _ = client.Close() })
	run := func(line, signal string, answers bool) string {
		s := openTerminal(t, 200, line)
		defer s.tmux("kill-server")
		s.until("Password:")
		s.silent()
		if answers {
			s.tmux("send-keys", "secret", "Enter")
			expect.Eventually(t, "the watch prints an event", func() bool {
				if _, err := client.Put(t.Context(), "k", "v"); err != nil {
					t.Error(err)
				}
				return strings.Contains(s.tmux("capture-pane", "-p"), "PUT")
			})
		}
		s.signal(signal)
		return s.end()
	}
	for _, test := range []struct{ command, signal, wanted string }{
		{"get k", "TERM", "Password: [exit 255]"},
		{"get k", "HUP", "Password: [exit 255]"},
		{"get k", "INT", "Password: [exit 255]"},
		{"get k", "QUIT", "Password: [exit 255]"},
		{"lock l", "TERM", "Password: [exit 255]"}, // lock installs its own signal handlers
		{"watch k", "TERM", "[exit 143]"},
		{"watch k", "HUP", "[exit 129]"},
	} {
		for _, tool := range []string{tools.Etcdctl, tools.Ours + " ctl"} {
			line := fmt.Sprintf("%s --endpoints %s --user root %s", tool, m.Endpoint(), test.command)
			seen := run(line, test.signal, strings.HasPrefix(test.command, "watch"))
			if !strings.Contains(seen, test.wanted+"\nicanon\necho") {
				t.Errorf("%s after SIG%s: expected %q and a restored terminal, got:\n%s",
					line, test.signal, test.wanted, seen)
			}
		}
	}
}
