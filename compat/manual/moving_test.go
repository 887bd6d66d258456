package manual

import (
	"context"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/page"
)

// TestMovingPageMovesATenant runs the steps of the page against a shared cluster of either product.
func TestMovingPageMovesATenant(t *testing.T) {
	harness.Need(t, "curl")
	harness.Parallel(t)
	old, dir := harness.Launch(t, harness.Draw(t, 1, harness.Real, harness.Ours)[0]), t.TempDir()
	client := fixture.Client(t, old)
	fixture.MustPut(t, client, "/team-a/color", "blue")
	fixture.MustPut(t, client, "/team-b/color", "red")
	fixture.WriteFile(t, filepath.Join(dir, "root.password"), "a-long-one-for-root\n")
	fixture.WriteFile(t, filepath.Join(dir, "ann.password"), "a-long-one-for-ann\n")
	script := ""
	for _, block := range page.Blocks(t, "tasks/moving.md") {
		// The other sections need kine and Kubernetes: see TestKubernetesLeavesKine.
		if block.Language == "sh" && regexp.MustCompile(`^\d\. `).MatchString(block.Heading) {
			script += strings.ReplaceAll(block.Text, "OLD=127.0.0.1:2379", "OLD="+old.Endpoint())
		}
	}
	if !strings.Contains(script, old.Endpoint()) {
		t.Fatal("the page does not set OLD as expected")
	}
	script += `quorate ctl --endpoints "$NEW" --user "ann:$(cat ann.password)" get --prefix /team-a/ -w json
		if quorate ctl --endpoints "$NEW" get /team-a/color; then exit 1; fi
		kill $(jobs -p); wait`
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	// After a failed command, end the members too.
	shell := exec.CommandContext(ctx, "bash", "-eo", "pipefail", "-c", `trap '[ $? = 0 ] || kill -9 -$$' EXIT`+"\n"+script)
	shell.Dir, shell.Env, shell.Stderr = dir, page.Environment(t), t.Output()
	shell.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	shell.Cancel = func() error { return syscall.Kill(-shell.Process.Pid, syscall.SIGKILL) }
	out := string(expect.ResultOf(shell.Output())(t))
	trailers := regexp.MustCompile(`{"keys":1,.*`).FindAllString(out, -1)
	if len(trailers) != 2 || trailers[0] != trailers[1] || !strings.Contains(out, `"mod_revision":2,"version":1,"value":"Ymx1ZQ=="`) {
		t.Errorf("the key has not moved:\n%s", out)
	}
	if left := fixture.MustGet(t, client, "/").Kvs; len(left) != 1 || string(left[0].Key) != "/team-b/color" {
		t.Errorf("the old cluster has %v", left)
	}
}
