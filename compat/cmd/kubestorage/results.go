package main

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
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
	return fmt.Sprintf("%d | %d | %d | %d", counts["PASS"], counts["FAIL"], counts["SKIP"], r.servers)
}

// differences lists the tests that pass only with etcd. An incomplete run counts too, because it could hide some.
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
	return found
}
