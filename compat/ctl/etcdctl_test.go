package ctl

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/cli"
	"quorate/compat/internal/fixture"
)

// TestEtcdctlPrintsTheSameOnBothServers runs the real etcdctl against both servers.
func TestEtcdctlPrintsTheSameOnBothServers(t *testing.T) {
	harness.Parallel(t)
	tools, err := harness.LoadTools()
	if err != nil {
		t.Fatal(err)
	}
	p := fixture.LaunchPair(t)
	var shells []*cli.Shell
	for _, m := range p {
		shells = append(shells, cli.NewShell(t, m, tools.Etcdctl))
	}
	corpus(t, filepath.Join("testdata", "etcdctl.txt"), []string{"etcdctl on etcd", "etcdctl on ours"}, shells)
}

// shortTimeout matches commands whose output depends on what happens within two seconds or less.
var shortTimeout = regexp.MustCompile(`-timeout[ =](\d+ms|[12]s)\b`)

// corpus runs every command of a file in every shell, and compares each output with that of the first shell.
func corpus(t *testing.T, file string, names []string, shells []*cli.Shell) {
	t.Helper()
	commands := cli.ParseCorpus(t, file)
	for _, c := range commands {
		if c.ExitCode != 0 {
			for _, s := range shells {
				if len(s.Tool) > 1 {
					c.CheckRefusal(t, s.Run(t.Context(), c))
				}
			}
			continue
		}
		start := time.Now()
		var reporter testing.TB = t
		if shortTimeout.MatchString(c.Text) {
			reporter = harness.Timing(t)
		}
		out := cli.CompareShells(reporter, fmt.Sprintf("%s:%d: %s", file, c.Line, c.Text), names, func(i int) string {
			return shells[i].Run(t.Context(), c)
		})
		if testing.Verbose() {
			// The CI report omits messages with this prefix, so that a failure stands out.
			t.Logf("transcript of line %d: %s (%s)\n%s", c.Line, c.Text, time.Since(start).Round(time.Millisecond), out)
		}
		for _, s := range shells {
			if !s.M.Running() {
				t.Fatalf("%s ended: %s\n%s", s.M.Kind, s.M.ExitText(), s.M.LogTail(20))
			}
		}
	}
	if !t.Failed() {
		t.Logf("evidence: %d commands of %s print the same by %s", len(commands), filepath.Base(file),
			strings.Join(names, " and by "))
	}
}
