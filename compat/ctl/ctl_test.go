package ctl

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/cli"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// ctlFiles returns the corpus files for ctl: testdata/ctl.txt and testdata/ctl-*.txt.
func ctlFiles(t *testing.T) []string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join("testdata", "ctl*.txt"))
	if err != nil || len(files) == 0 {
		t.Fatal("no corpora for ctl:", err)
	}
	return files
}

// demands returns the server options that a corpus requires in its `#@ ` lines; see README.md.
func demands(t *testing.T, file string) map[string]bool {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	found := map[string]bool{}
	for _, line := range expect.SplitLines(string(text)) {
		if words, ok := strings.CutPrefix(line, "#@ "); ok {
			for _, word := range strings.Fields(words) {
				found[word] = true
			}
		}
	}
	return found
}

// side is a tool and the kind of server that it connects to.
type side struct {
	tool []string
	kind harness.Kind
}

// TestCtlOutputMatchesEtcdctl runs each corpus with etcdctl and with `quorate ctl`, each against both servers. Unless
// the run is full-size, it runs only etcdctl on etcd and `quorate ctl` on Quorate, which still reveals a difference in
// either the tool or the server.
func TestCtlOutputMatchesEtcdctl(t *testing.T) {
	harness.Parallel(t)
	tools := fixture.OwnTools(t)
	for _, file := range ctlFiles(t) {
		t.Run(filepath.Base(file), func(t *testing.T) {
			harness.Parallel(t)
			demands := demands(t, file)
			var sides []side
			for _, tool := range [][]string{{tools.Etcdctl}, {tools.Ours, "ctl"}} {
				for _, kind := range []harness.Kind{harness.Real, harness.Ours} {
					if kind == harness.Ours && demands["etcd"] {
						continue // Quorate's server lacks the feature that this corpus tests
					}
					if kind == harness.Ours && demands["printing"] && len(tool) == 1 {
						continue // other tests compare the servers' responses
					}
					sides = append(sides, side{tool, kind})
				}
			}
			if !harness.Full() {
				sides = []side{sides[0], sides[len(sides)-1]}
			}
			var shells []*cli.Shell
			var names []string
			for _, one := range sides {
				shells = append(shells, cli.CtlShell(t, one.kind, demands, one.tool...))
				names = append(names, fmt.Sprintf("%s on %s", filepath.Base(strings.Join(one.tool, " ")), one.kind))
			}
			corpus(t, file, names, shells)
		})
	}
}

// TestCtlCorpusCoversAllCommandsAndFlags checks that the corpus files call every command of etcdctl with every flag in
// its help. It also compares the commands, flags, types and defaults on every help page.
func TestCtlCorpusCoversAllCommandsAndFlags(t *testing.T) {
	harness.Parallel(t)
	tools := fixture.OwnTools(t)
	var lines []cli.Command
	for _, file := range ctlFiles(t) {
		lines = append(lines, cli.ParseCorpus(t, file)...)
	}
	if len(lines) < 300 {
		t.Errorf("only %d lines", len(lines))
	}
	theirs, ours := cli.Utl{Tool: []string{tools.Etcdctl}}, cli.Utl{Tool: []string{tools.Ours, "ctl"}}
	ask := func(args ...string) string { out, _, _ := theirs.Run(args...); return out }
	commands, flagged := 0, 0
	cli.WalkHelp(ask, nil, func(path []string, help string, flags []string) {
		commands++
		own, _, _ := ours.Run(append(slices.Clone(path), "--help")...)
		if cli.WithoutProse(own) != cli.WithoutProse(help) {
			t.Errorf("%v --help\netcdctl:\n%squorate ctl:\n%s", path, help, own)
		}
		if !cli.Covered(lines, path, "") {
			t.Errorf("no line of a corpus calls %v", path)
		}
		for _, flag := range flags {
			flagged++
			if !cli.Covered(lines, path, flag) && !(flag == "--interactive" && cli.Covered(lines, path, "-i")) {
				t.Errorf("no line of a corpus calls %v with %s", path, flag)
			}
		}
	})
	for _, flag := range regexp.MustCompile(`--[a-z-]+`).FindAllString(optionNames(ask("options")), -1) {
		flagged++
		if !cli.Covered(lines, nil, flag) {
			t.Errorf("no line of a corpus has the option %s", flag)
		}
	}
	if commands < 50 || flagged < 50 {
		t.Errorf("the help has only %d commands with %d flags", commands, flagged)
	}
	if !t.Failed() {
		t.Logf("evidence: %d lines call all of %d commands, with each of %d flags", len(lines), commands, flagged)
	}
}

// optionNames reduces each line of a flag list to the flag's name.
func optionNames(text string) string {
	return regexp.MustCompile(`(?m)^ +(-\w, )?(--[a-z-]+).*$`).ReplaceAllString(text, "$2")
}
