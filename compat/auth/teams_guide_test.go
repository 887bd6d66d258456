package auth

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/page"
)

// TestTeamsGuideCommandsWork runs the commands of docs/getting-started/teams.md on free ports, and expects the output
// that it shows.
func TestTeamsGuideCommandsWork(t *testing.T) {
	harness.Parallel(t)
	text, err := os.ReadFile(filepath.Join(harness.Root(), "../docs/getting-started/teams.md"))
	if err != nil {
		t.Fatal(err)
	}
	blocks := map[string]string{}
	for _, block := range regexp.MustCompile("(?s)```(\\w+)\n(.*?)```").FindAllStringSubmatch(string(text), -1) {
		blocks[block[1]] += block[2]
	}
	// The port after a free port may be taken, so each member also gets a peer port.
	script := regexp.MustCompile(`=127.0.0.1:([123])2379`).ReplaceAllString(blocks["sh"], "$0:${1}2380")
	ports := map[string]string{}
	script = regexp.MustCompile(`\b[123]23(79|80)\b`).ReplaceAllStringFunc(script, func(port string) string {
		if ports[port] == "" {
			ports[port] = strconv.Itoa(harness.FreePort())
		}
		return ports[port]
	})
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	shell := exec.CommandContext(ctx, "bash", "-c", script)
	shell.Dir, shell.Env = t.TempDir(), page.Environment(t)
	shell.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	shell.Cancel = func() error { return syscall.Kill(-shell.Process.Pid, syscall.SIGKILL) }
	output, err := shell.CombinedOutput()
	if err != nil || blocks["text"] == "" {
		t.Fatalf("%v\n%s", err, output)
	}
	rest := string(output)
	for line := range strings.Lines(blocks["text"]) {
		var isFound bool
		if _, rest, isFound = strings.Cut(rest, line); !isFound {
			t.Fatalf("%q is missing, or out of order:\n%s", line, output)
		}
	}
}
