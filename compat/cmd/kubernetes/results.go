package main

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
)

var (
	verdictLine = regexp.MustCompile(`(?m)^ *--- (PASS|FAIL|SKIP): (\S+)`)
	finalLine   = regexp.MustCompile(`(?m)^(PASS|FAIL)$`)
)

// results describes one run of a test program.
type results struct {
	verdicts map[string]string // PASS, FAIL or SKIP, by the name of the test
	servers  int
	err      error // why the run is incomplete
}

// record runs a test program, and saves its output.
func record(cmd *exec.Cmd, log string) results {
	file, err := os.Create(log)
	if err != nil {
		return results{err: err}
	}
	defer file.Close()
	cmd.Stdout, cmd.Stderr = file, file
	ended := cmd.Run()
	output, err := os.ReadFile(log)
	if err != nil {
		return results{err: err}
	}
	r := parse(string(output))
	// A program can also fail after its tests, as when it finds leaked goroutines.
	if len(r.topLevel("FAIL")) == 0 {
		r.err = errors.Join(r.err, ended)
	}
	return r
}

func parse(output string) results {
	r := results{verdicts: map[string]string{}, servers: strings.Count(output, "kubestorage: started a server")}
	for _, match := range verdictLine.FindAllStringSubmatch(output, -1) {
		r.verdicts[match[2]] = match[1]
	}
	if !finalLine.MatchString(output) {
		r.err = errors.New("the test program crashed or timed out")
	}
	return r
}

// cells formats the totals for a row of the table.
func (r results) cells() string {
	counts := map[string]int{}
	for _, verdict := range r.verdicts {
		counts[verdict]++
	}
	return fmt.Sprintf("%d | %d | %d", counts["PASS"], counts["FAIL"], counts["SKIP"])
}

// topLevel lists the tests with that verdict, without subtests.
func (r results) topLevel(verdict string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(r.verdicts)), func(name string) bool {
		return r.verdicts[name] != verdict || strings.Contains(name, "/")
	})
}

// notPassed lists the tests that have failed or skipped, or have such a subtest.
func (r results) notPassed() []string {
	names := map[string]bool{}
	for name, verdict := range r.verdicts {
		if top, _, _ := strings.Cut(name, "/"); verdict != "PASS" {
			names[top] = true
		}
	}
	return slices.Sorted(maps.Keys(names))
}

// differences lists the tests that pass only with etcd, or fail only with Quorate. An incomplete run counts too, because
// it could hide some.
func differences(etcd, ours results) (found []string) {
	if etcd.err != nil {
		found = append(found, fmt.Sprint("with etcd: ", etcd.err))
	}
	if ours.err != nil {
		found = append(found, fmt.Sprint("with Quorate: ", ours.err))
	}
	for _, name := range slices.Sorted(maps.Keys(etcd.verdicts)) {
		if etcd.verdicts[name] == "PASS" && ours.verdicts[name] != "PASS" {
			found = append(found, fmt.Sprintf("%s passes with etcd; with Quorate: %s", name, cmp.Or(ours.verdicts[name], "not run")))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(ours.verdicts)) {
		if theirs := etcd.verdicts[name]; ours.verdicts[name] == "FAIL" && theirs != "FAIL" && theirs != "PASS" {
			found = append(found, fmt.Sprintf("%s fails with Quorate; with etcd: %s", name, cmp.Or(theirs, "not run")))
		}
	}
	return found
}
