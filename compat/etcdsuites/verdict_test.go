package etcdsuites

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"testing"
)

var resultLine = regexp.MustCompile(`(?m)^ *--- (PASS|FAIL|SKIP): (\S+) \(`)

// lingeringReaders follows the results if all tests have passed, but the suite still reads the output of a process. Some
// tests of e2e signal their server and do not wait for it. When such a test runs alone, this happens on etcd too.
var lingeringReaders = regexp.MustCompile(`(?s)\nPASS\nUnexpected goroutines running after all test.*\(\*ExpectProcess\)`)

// results has the names of tests and subtests.
type results struct{ passed, failed, skipped []string }

func parse(output string) (r results) {
	lists := map[string]*[]string{"PASS": &r.passed, "FAIL": &r.failed, "SKIP": &r.skipped}
	for _, match := range resultLine.FindAllStringSubmatch(output, -1) {
		*lists[match[1]] = append(*lists[match[1]], match[2])
	}
	return r
}

func (r *results) add(other results) {
	r.passed = append(r.passed, other.passed...)
	r.failed = append(r.failed, other.failed...)
	r.skipped = append(r.skipped, other.skipped...)
}

// verdict judges the run of one top-level test. Go itself succeeds if a test is skipped or does not exist.
func (r results) verdict(test string, exit error) error {
	if len(r.failed) > 0 {
		return fmt.Errorf("failed: %v", r.failed)
	}
	if exit != nil {
		return fmt.Errorf("the suite did not run to its end: %w", exit)
	}
	for _, name := range r.skipped {
		if !skippedOnEtcd.MatchString(name) {
			return fmt.Errorf("%s was skipped", name)
		}
	}
	if !slices.Contains(r.passed, test) && !slices.Contains(r.skipped, test) {
		return fmt.Errorf("%s did not run", test)
	}
	return nil
}

func TestVerdictRequiresThatTheTestRanAndPassed(t *testing.T) {
	const passed = "--- PASS: TestA (1.00s)\n"
	for _, c := range []struct {
		output string
		exit   error
		want   string
	}{
		{passed + "    --- PASS: TestA/b (1.00s)\n", nil, "<nil>"},
		{"testing: warning: no tests to run\nPASS\n", nil, "TestA did not run"},
		{passed + "    --- SKIP: TestA/b (0.00s)\n", nil, "TestA/b was skipped"},
		{"--- FAIL: TestA (1.00s)\n", errors.New("exit status 1"), "failed: [TestA]"},
		{passed, errors.New("exit status 2"), "the suite did not run to its end: exit status 2"},
	} {
		if got := fmt.Sprint(parse(c.output).verdict("TestA", c.exit)); got != c.want {
			t.Errorf("%q: got %q, want %q", c.output, got, c.want)
		}
	}
}
