package ctl

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/cli"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// terminal is a tmux window in which one command runs.
type terminal struct {
	t      *testing.T
	socket string
}

func (s terminal) tmux(args ...string) string {
	s.t.Helper()
	out, err := exec.Command("tmux", append([]string{"-S", s.socket, "-f", "/dev/null"}, args...)...).CombinedOutput()
	if err != nil {
		s.t.Fatalf("tmux %v: %v\n%s", args, err, out)
	}
	return string(out)
}

// until waits until wanted appears, and returns the entire screen including colour codes.
func (s terminal) until(wanted string) string {
	s.t.Helper()
	for range 200 {
		if seen := s.tmux("capture-pane", "-p", "-e"); strings.Contains(seen, wanted) {
			return strings.TrimRight(seen, "\n ")
		}
		time.Sleep(50 * time.Millisecond)
	}
	s.t.Fatalf("no %q on the screen:\n%s", wanted, s.tmux("capture-pane", "-p"))
	return ""
}

// openTerminal runs a command in a new terminal, and then prints its exit code and the terminal's modes.
func openTerminal(t *testing.T, columns int, line string) terminal {
	t.Helper()
	s := terminal{t, filepath.Join(t.TempDir(), "tmux")}
	s.tmux("new-session", "-d", "-x", fmt.Sprint(columns), "-y", "60",
		line+"; echo \"[exit $?]\"; stty -a | grep -ow -e '-\\?echo' -e '-\\?icanon'; exec sleep 60")
	return s
}

// end waits for the command to exit, and returns the final screen.
func (s terminal) end() string {
	s.t.Helper()
	s.until("[exit ")
	return s.until("echo")
}

// onTerminal runs a command interactively. For each pair in talk, it waits for the prompt and then types the keys.
func onTerminal(t *testing.T, columns int, line string, talk ...[2]string) string {
	t.Helper()
	s := openTerminal(t, columns, line)
	defer s.tmux("kill-server")
	for _, one := range talk {
		s.until(one[0])
		if one[0] == "Password:" && strings.Contains(line, "/etcdctl ") {
			// etcdctl prints its prompt before it turns the echo off.
			expect.Eventually(t, "the echo is off", func() bool {
				modes, _ := exec.Command("stty", "-a", "-F", strings.TrimSpace(s.tmux("display", "-p", "#{pane_tty}"))).Output()
				return slices.Contains(strings.Fields(string(modes)), "-echo")
			})
		}
		s.tmux(append([]string{"send-keys", "--"}, strings.Fields(one[1])...)...)
	}
	return s.end()
}

// TestCtlTerminal compares the tables, prompts and password entry of etcdctl and `quorate ctl`, on a narrow and on a
// wide terminal.
func TestCtlTerminal(t *testing.T) {
	harness.Parallel(t)
	if fixture.RealTwice() {
		t.Skip("needs quorate's own ctl")
	}
	harness.Need(t, "tmux")
	tools, err := harness.LoadTools()
	if err != nil {
		t.Fatal(err)
	}
	m := harness.Launch(t, harness.Ours)
	if out, err := m.Etcdctl("put", "k", "v"); err != nil {
		t.Fatal(err, out)
	}
	compared := 0
	for _, test := range []struct {
		line string
		talk [][2]string
	}{
		{line: "member list -w table"},
		{line: "endpoint status -w table"},
		{line: "endpoint health -w table"},
		{line: "endpoint hashkv -w table"},
		{line: "get --help"},
		{line: "nosuch"},
		{line: "txn -i", talk: [][2]string{{"compares:", "val(\"k\")Space=Space\"v\" Enter Enter"},
			{"success requests", "getSpacek Enter Enter"}, {"failure requests", "Enter"}}},
		{line: "watch -i", talk: [][2]string{{"", "watchSpacekSpace--revSpace1 Enter"},
			{"PUT", "nonsense Enter"}, {"only support", "progress Enter"}, {"notify", "C-d"}}},
		{line: "put k", talk: [][2]string{{"", "v Enter C-d"}}},
		{line: "--user root get k", talk: [][2]string{{"Password:", "secret BSpace Enter"}}},
		{line: "--user root get k", talk: [][2]string{{"Password:", "secr C-c"}}},
	} {
		for _, columns := range []int{80, 200} {
			var seen [2]string
			for i, tool := range []string{tools.Etcdctl, tools.Ours + " ctl"} {
				var talk [][2]string
				for _, one := range test.talk {
					talk = append(talk, [2]string{one[0], strings.ReplaceAll(one[1], "Space", " Space ")})
				}
				line := fmt.Sprintf("%s --endpoints %s %s", tool, m.Endpoint(), test.line)
				seen[i] = shown(onTerminal(t, columns, line, talk...))
			}
			compared++
			// The wording of help differs; TestCtlCorpusCoversAllCommandsAndFlags compares its commands and flags.
			if seen[0] != cli.WithEtcdNames(seen[1]) && !strings.HasSuffix(test.line, "--help") {
				t.Errorf("%s at %d columns\netcdctl:\n%s\nquorate ctl:\n%s", test.line, columns, seen[0], seen[1])
			}
			if strings.Contains(seen[0]+seen[1], "\x1b") || strings.Contains(seen[1], "secr") {
				t.Errorf("%s: colours or a password are shown:\n%s", test.line, seen[1])
			}
		}
	}
	if !t.Failed() {
		t.Logf("evidence: %d screens of tables and prompts are the same by etcdctl and by quorate ctl", compared)
	}
}

var duration = regexp.MustCompile(`[0-9.]+(ns|µs|ms|s) +`)

// shown removes durations and log lines from a screen. A table with a duration column also loses its borders.
func shown(text string) string {
	// A client log line wraps over several lines of the screen.
	text = regexp.MustCompile(`(?s)\{"level":"warn".*?"\}\n`).ReplaceAllString(text, "")
	if strings.Contains(text, "TOOK") {
		text = regexp.MustCompile(` *TOOK *|─+`).ReplaceAllString(text, "")
	}
	text = duration.ReplaceAllString(text, "TIME ")
	return regexp.MustCompile(` +(\n|$)`).ReplaceAllString(text, "$1")
}
