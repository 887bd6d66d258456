package manual

import (
	"bufio"
	"context"
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/page"
)

// Like a reader, the test waits for the output that the page shows before it types the next commands.
func TestTutorialPrintsWhatItShows(t *testing.T) {
	harness.Parallel(t)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	shell := exec.CommandContext(ctx, "bash", "-e")
	shell.Dir, shell.Env, shell.Stderr = t.TempDir(), page.Environment(t), t.Output()
	shell.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	shell.Cancel = func() error { return syscall.Kill(-shell.Process.Pid, syscall.SIGKILL) }
	input, _ := shell.StdinPipe()
	output, _ := shell.StdoutPipe()
	if err := shell.Start(); err != nil {
		t.Fatal(err)
	}
	// After a failed command, end the members too, because they hold the output open.
	fmt.Fprintln(input, `trap '[ $? = 0 ] || kill -9 -$$' EXIT`)
	lines := bufio.NewScanner(output)
	for _, block := range page.Blocks(t, "getting-started/tutorial.md") {
		if block.Language == "sh" {
			fmt.Fprint(input, block.Text)
			continue
		}
		for seen := ""; !strings.Contains(seen, strings.TrimSpace(block.Text)); {
			if !lines.Scan() {
				t.Fatalf("expected\n%sbut the shell ended (%v) after\n%s", block.Text, shell.Wait(), seen)
			}
			// The response to a put may appear between the lines of a watch.
			if lines.Text() != "OK" {
				seen += lines.Text() + "\n"
			}
		}
	}
	// A variable that is left behind would conflict with the flags on the next page.
	fmt.Fprintln(input, `if env | grep -E "^ETCD(_|CTL_ENDPOINTS)" >&2; then exit 1; fi`)
	input.Close()
	if err := shell.Wait(); err != nil {
		t.Fatal(err)
	}
}
