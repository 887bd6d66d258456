package examples

import (
	"cmp"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"quorate/compat/harness"
)

// naive names the programs of testdata/naive, which are driven like a language.
const naive = "naive"

// A language says how the program of a job is started.
type language struct {
	name    string
	command func(job string) []string
	// rest is the pause between two rounds of progress during a fault. It limits the CPU time spent on starting programs.
	rest time.Duration
}

func inRepository(path string) string { return filepath.Join(harness.Root(), "..", path) }

var golang = language{"go", func(job string) []string {
	return []string{inRepository("target/examples/go/" + job)}
}, time.Second}

var languages = []language{
	golang,
	{"python", func(job string) []string {
		if job == "queue" {
			job = "work_queue" // queue.py would hide the standard library's module
		}
		return []string{inRepository("target/examples/python/bin/python"), "-B", inRepository("examples/python/" + job + ".py")}
	}, 6 * time.Second},
	{"java", func(job string) []string {
		target := inRepository("examples/java/target")
		// These options halve the CPU time of a start.
		return []string{"java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx128m",
			"-cp", target + "/classes:" + target + "/lib/*", strings.ToUpper(job[:1]) + job[1:]}
	}, 10 * time.Second},
	{"node", func(job string) []string {
		return []string{"node", inRepository("examples/node/" + job + ".js")}
	}, 6 * time.Second},
	{"shell", func(job string) []string {
		return []string{inRepository("examples/shell/" + job + ".sh")}
	}, 3 * time.Second},
}

var toolsOf = map[string][]string{"python": {"python3"}, "java": {"mvn"}, "node": {"npm"}, "shell": {"jq"}}

// buildLanguages builds and returns the languages that COMPAT_LANGUAGES names, by default all and the naive programs.
func buildLanguages(t *testing.T) []language {
	build := func(words ...string) {
		if out, err := exec.Command(words[0], words[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", strings.Join(words, " "), err, out)
		}
	}
	build(inRepository("scripts/examples"), "build", "go") // the rivals
	var chosen []language
	for name := range strings.SplitSeq(cmp.Or(os.Getenv("COMPAT_LANGUAGES"), "go,python,java,node,shell,naive"), ",") {
		switch at := slices.IndexFunc(languages, func(l language) bool { return l.name == name }); {
		case name == naive:
			program := filepath.Join(t.TempDir(), naive)
			build("go", "build", "-ldflags=-w", "-o", program, "./testdata/naive")
			chosen = append(chosen, language{naive, func(job string) []string { return []string{program, job} }, time.Second})
		case at < 0:
			t.Fatalf("COMPAT_LANGUAGES: %q is none of go, python, java, node, shell and naive", name)
		default:
			harness.Need(t, toolsOf[name]...)
			build(inRepository("scripts/examples"), "build", name)
			chosen = append(chosen, languages[at])
		}
	}
	return chosen
}
