package manual

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/page"
)

// TestTrialPageClimbsAndUndoesEveryStep runs the page's commands against three etcd members, and checks what the page says
// about each step's effect on them.
func TestTrialPageClimbsAndUndoesEveryStep(t *testing.T) {
	harness.Need(t, "curl", "jq")
	harness.Parallel(t)
	tools := fixture.OwnTools(t)
	c := harness.LaunchCluster(t, false, clusters.Mix("EEE").Kinds())
	client, shell := c.Client(), openTerminal(t)
	fixture.PutKey(t, client, "/app/color", "blue")
	blocks := page.Blocks(t, "getting-started/trial.md")
	// next returns the page's next block, which must contain marker.
	next := func(marker string) string {
		t.Helper()
		if len(blocks) == 0 || !strings.Contains(blocks[0].Text, marker) {
			t.Fatalf("the page's next block lacks %q", marker)
		}
		text := blocks[0].Text
		blocks = blocks[1:]
		return strings.TrimSpace(text)
	}
	prints := func(commands, text string) {
		t.Helper()
		if output := shell.run(commands); !strings.Contains(output, text) {
			t.Fatalf("%s\ndoes not print %q, but\n%s", commands, text, output)
		}
	}
	production := func(members int, trialKeys int64) {
		t.Helper()
		keys := fixture.MustGet(t, client, "/trial/").Count
		list := expect.ResultOf(client.MemberList(t.Context()))(t).Members
		if len(list) != members || keys != trialKeys {
			t.Fatalf("production has %d keys of the trial, and the members %v", keys, list)
		}
	}
	shell.run(strings.NewReplacer("10.0.0.1:2379", c.Members[0].Endpoint(), "10.0.0.9", "127.0.0.1").Replace(next("OLD=")))

	// On a busy machine doctor may find a slow disk, and then exits with 1.
	const orFindings = " || [ $? = 1 ]"
	prints(next("doctor")+" -w json"+orFindings, `"findings"`)
	shell.run(next("console") + " >console.log 2>&1 & console=$!")
	prints(`until link=$(grep -om1 'http://[^#]*' console.log); do kill -0 $console; sleep 0.1; done
		curl -fsS "$link"; kill $console; wait $console || true`, "<html")

	shell.run(next("snapshot restore"))
	fixture.PutKey(t, client, "/app/color", "green")
	prints(next("export"), next("equal"))
	prints(next("put")+"\nquorate ctl --endpoints $COPY get /app/color", "blue")
	shell.run(next("kill"))
	production(3, 0)

	for _, m := range c.Members {
		harness.MustStop(t, m)
		m.Flags = append(m.Flags, "--max-learners=2")
		c.Start(m)
	}
	shell.run(next("--replica"))
	status := next("cluster status")
	healthy := next("Healthy voters")
	expect.Eventually(t, "the status lists the replica", func() bool {
		return expect.ContainsAll(shell.run(status+orFindings), []string{healthy, "replica"})
	})
	shell.run("quorate ctl --endpoints $REPLICA --command-timeout 1m put /trial/replica forwarded")
	production(4, 1)
	shell.run(next("cluster shrink"))
	production(3, 1)

	// Step 4. Scripts stand in for the binaries, and the test for systemd.
	const replacing = "getting-started/from-etcd.md"
	install := func(program string) string {
		dir := t.TempDir()
		shell.run(fmt.Sprintf(`printf '#!/bin/sh\nexec "%s" "$@"\n' | install /dev/stdin '%s/etcd'`, program, dir))
		return dir
	}
	for _, m := range c.Members {
		m.Bin = filepath.Join(install(tools.Etcd), "etcd")
	}
	shell.run("systemctl() { :; }; ARCHIVE=" + install(tools.Ours))
	for _, step := range []struct {
		commands string
		kind     harness.Kind
	}{{page.Code(t, replacing, "systemctl stop"), harness.Ours}, {next("before-quorate"), harness.Real}} {
		for i, m := range slices.Backward(c.Members) {
			harness.MustStop(t, m)
			shell.run("BIN=" + filepath.Dir(m.Bin) + "\n" + step.commands)
			m.Kind = step.kind
			c.Start(m)
			if version := shell.run("curl -fsS " + m.PeerURL() + "/version"); strings.Contains(version, "quorate") != (m.Kind == harness.Ours) {
				t.Fatalf("%s should run %s, but reports %s", m.Name, m.Kind, version)
			}
			expect.Eventually(t, "a write succeeds", func() bool {
				_, err := client.Put(t.Context(), fmt.Sprint("/trial/", step.kind, i), "")
				return err == nil
			})
		}
	}
	production(3, 7)
	c.Agree(10)
	shell.close()
	if len(blocks) > 0 {
		t.Errorf("the test has not run %v", blocks)
	}
}
