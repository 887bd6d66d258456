package etcdsuites

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

const module = "go.etcd.io/etcd/tests/v3"

// sampleFile is the example of a configuration file in the root of etcd's repository.
const sampleFile = "etcd.conf.yml.sample"

// The number of lines shown from the end of a failed test's output.
const outputLinesMax = 40

// A suite is a compiled package of etcd's test module.
type suite struct {
	name    string
	program string
	source  string   // the directory of the module
	sample  string   // the path of sampleFile
	tests   []string // the top-level tests

	mu     sync.Mutex
	totals results
}

func goCommand(t *testing.T, args ...string) string {
	t.Helper()
	var messages strings.Builder
	command := exec.Command("go", args...)
	command.Dir, command.Stderr = harness.Root(), &messages
	out, err := command.Output()
	if err != nil {
		t.Fatalf("go %v: %v\n%s", args, err, &messages)
	}
	return strings.TrimSpace(string(out))
}

// build compiles a suite in the variant that starts processes. When the test ends, its totals are logged.
func build(t *testing.T, name string) *suite {
	s := &suite{name: name, program: filepath.Join(t.TempDir(), name+".test")}
	goCommand(t, "test", "-c", "-tags=e2e", "-vet=off", "-ldflags=-w", "-o", s.program, module+"/"+name)
	s.source = goCommand(t, "list", "-m", "-f", "{{.Dir}}", module)
	s.sample = filepath.Join(goCommand(t, "list", "-m", "-f", "{{.Dir}}", "go.etcd.io/etcd/v3"), sampleFile)
	version := goCommand(t, "list", "-m", "-f", "{{.Version}}", module)
	if server := goCommand(t, "list", "-m", "-f", "{{.Version}}", "go.etcd.io/etcd/server/v3"); server != version {
		t.Fatalf("go.mod pins the tests of etcd %s, but its server %s", version, server)
	}
	s.tests = strings.Fields(string(expect.ResultOf(exec.Command(s.program, "-test.list=^Test").Output())(t)))
	t.Cleanup(func() {
		t.Logf("evidence: %s of etcd %s: %d tests and subtests passed, %d failed, and the suite itself skipped %d.",
			name, version, len(s.totals.passed), len(s.totals.failed), len(s.totals.skipped))
		if len(s.totals.passed) == 0 {
			t.Error("no test has passed")
		}
	})
	return s
}

// requireTests fails unless the suite has these tests. Go cannot list subtests, so their names are looked up in the only
// files that define subtests that this package names.
func (s *suite) requireTests(t *testing.T, names []string) {
	t.Helper()
	var source string
	for _, path := range []string{"robustness/scenarios/scenarios.go", "e2e/http_health_check_test.go"} {
		source += strings.ReplaceAll(string(expect.ResultOf(os.ReadFile(filepath.Join(s.source, path)))(t)), " ", "_")
	}
	for _, name := range names {
		test, subtest, isSubtest := strings.Cut(name, "/")
		if !slices.Contains(s.tests, test) || isSubtest && !strings.Contains(source, `"`+subtest+`"`) {
			t.Fatalf("%s is listed here, but the suite %s has no such test", name, s.name)
		}
	}
}

// checkout creates the part of etcd's repository that the suites expect, and returns the directory to run them in.
func (s *suite) checkout(t *testing.T, root string) string {
	tools := expect.ResultOf(harness.LoadTools())(t)
	links := map[string]string{"bin/etcd": tools.Ours, "bin/etcdctl": tools.Ours, "bin/etcdutl": tools.Ours}
	if fixture.RealTwice() {
		links = map[string]string{"bin/etcd": tools.Etcd, "bin/etcdctl": tools.Etcdctl, "bin/etcdutl": tools.Etcdutl}
	}
	links["tests/fixtures"] = filepath.Join(s.source, "fixtures")
	links[sampleFile] = s.sample
	for _, directory := range []string{"bin", "tests/" + s.name, "tmp"} {
		expect.Succeeds(t)(nil, os.MkdirAll(filepath.Join(root, directory), 0o755))
	}
	for link, target := range links {
		expect.Succeeds(t)(nil, os.Symlink(target, filepath.Join(root, link)))
	}
	return filepath.Join(root, "tests", s.name)
}

// run runs one top-level test. If it fails, its output and the suite's reports are kept.
func (s *suite) run(t *testing.T, test string, flags ...string) {
	root := expect.ResultOf(os.MkdirTemp("", "suite"))(t)
	flags = append([]string{"-test.v", "-test.timeout=20m", "-test.run=^" + test + "$"}, flags...)
	command := expect.ResultOf(isolated(t.Context(), s.program, flags...))(t)
	command.Dir = s.checkout(t, root)
	command.Env = append(command.Env, "TMPDIR="+filepath.Join(root, "tmp"), "RESULTS_DIR="+filepath.Join(root, "reports"))
	out, exit := command.CombinedOutput()
	if s.name == "e2e" && lingeringReaders.Match(out) {
		exit = nil
	}
	found := parse(string(out))
	s.mu.Lock()
	s.totals.add(found)
	s.mu.Unlock()
	for _, name := range found.passed {
		if s.name == "robustness" && strings.Count(name, "/") == 3 {
			t.Log("passed: ", name) // the name ends with the fault that the suite has drawn
		}
	}
	if err := found.verdict(test, exit); err != nil {
		path := filepath.Join(root, "output.log")
		expect.Succeeds(t)(nil, os.WriteFile(path, out, 0o644))
		lines := strings.Split(string(out), "\n")
		t.Fatalf("%v; %s ends with:\n| %s", err, path, strings.Join(lines[max(0, len(lines)-outputLinesMax):], "\n| "))
	}
	expect.Succeeds(t)(nil, os.RemoveAll(root))
}
