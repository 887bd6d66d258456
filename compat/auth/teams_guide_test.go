package auth

import (
	"context"
	"os/exec"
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
	blocks := map[string]string{}
	for _, block := range page.Blocks(t, "getting-started/teams.md") {
		blocks[block.Language] += block.Text
	}
	// The port after a free port may be taken, so each member also gets a peer port.
	script := regexp.MustCompile(`m\d=127.0.0.1:\d+`).ReplaceAllStringFunc(blocks["sh"], func(member string) string {
		return member + ":" + strconv.Itoa(harness.FreePort())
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
