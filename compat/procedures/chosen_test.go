package procedures

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
)

func TestMain(m *testing.M) { harness.Main(m) }

func load(t *testing.T, path string) procedure {
	return expect.ResultOf(parse(string(expect.ResultOf(os.ReadFile(path))(t))))(t)
}

// expectedEnds returns the ends that a step allows the subject, if the step is an expectation for it.
func expectedEnds(s step, subject string) []string {
	subjects, ends, _ := strings.Cut(s.argument, " ")
	if s.verb != "expect" || !slices.Contains(strings.Split(subjects, ","), subject) {
		return nil
	}
	return strings.Split(ends, " or ")
}

// check plays a stored procedure up to the subject's last expectation, and checks each one.
func check(t *testing.T, p procedure, s subject) {
	withRun(t, logDir(t), s, func(r *run) {
		played := 0
		for at, next := range p {
			if ends := expectedEnds(next, s.name); ends != nil {
				r.play(p[played:at])
				played = at
				isExpected := func(e end) bool { return slices.Contains(ends, e.String()) }
				if got := r.finish(isExpected); !isExpected(got) {
					t.Fatalf("%s ends with %s instead of %s after:\n%s", s.name, got, strings.Join(ends, " or "), p[:at])
				}
			}
		}
	})
}

// TestChosenProcedures checks the stored ends: those of Quorate, and in full size also those of etcd.
func TestChosenProcedures(t *testing.T) {
	harness.Parallel(t)
	subjects := []subject{quorate(t), autoJoin("auto-join", quorate(t).binary)}
	if harness.Full() {
		subjects = append(subjects, etcd(t))
	}
	for _, path := range expect.ResultOf(filepath.Glob("testdata/*.txt"))(t) {
		p := load(t, path)
		for _, s := range subjects {
			if slices.ContainsFunc(p, func(next step) bool { return expectedEnds(next, s.name) != nil }) {
				t.Run(strings.TrimSuffix(filepath.Base(path), ".txt")+"."+s.name, func(t *testing.T) {
					harness.Parallel(t)
					check(t, p, s)
				})
			}
		}
	}
}
