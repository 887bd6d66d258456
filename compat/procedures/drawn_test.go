//go:build soak

package procedures

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
)

// An end can depend on a race, such as which member leads when another returns with an older log.
const (
	referenceRunsMax = 8 // before a difference counts
	repeatedRuns     = 2 // of Quorate, after a run with too few serving members
)

// A comparison holds the runs of Quorate against those of a reference.
type comparison struct {
	t         *testing.T
	procedure procedure
	logs      string
	reference subject
	ends      []end // of the reference
}

// referenceEnd returns the end of the reference's run with that index, and runs it if necessary.
func (c *comparison) referenceEnd(at int) end {
	if at == len(c.ends) {
		withRun(c.t, c.logs, c.reference, func(r *run) {
			r.play(c.procedure)
			c.ends = append(c.ends, r.finish(func(end) bool { return true }))
		})
	}
	return c.ends[at]
}

// accept says why an end is acceptable against one of that many runs of the reference, or else returns nothing.
func (c *comparison) accept(got end, runs int) string {
	for at := range runs {
		s, name := compare(got, c.referenceEnd(at)), c.reference.name
		if at > 0 {
			name = "a repeated run of " + name
		}
		if s == notWorse {
			return "ended no worse than " + name
		}
		if rule := allowance(c.procedure, s); rule != "" {
			return "ended worse than " + name + ", as the rule " + rule + " allows"
		}
	}
	return ""
}

// attempt runs the subject once, and returns its end and why that is acceptable, or nothing. No reference can do better
// than a run in which all started members serve the keys.
func (c *comparison) attempt(s subject) (got end, outcome string) {
	withRun(c.t, c.logs, s, func(r *run) {
		r.play(c.procedure)
		got = r.finish(func(e end) bool {
			if outcome = "ended with all members serving"; !e.isGood() || e.sides[0] != r.wanted() {
				outcome = c.accept(e, 1)
			}
			return outcome != ""
		})
	})
	if outcome == "" {
		outcome = c.accept(got, referenceRunsMax)
	}
	return got, outcome
}

// judge returns the subject's outcome in words. A harmful end is final. If only members are missing, the subject may have
// lost a race that the reference can lose too, and then must pass all its repeated runs.
func (c *comparison) judge(s subject) string {
	got, outcome := c.attempt(s)
	ends := []end{got}
	if outcome == "" && !got.isHarmful() {
		c.t.Logf("%s is repeated, because it has ended with %s after these steps:\n%s", s.name, got, c.procedure)
		outcome = "had too few serving members once, but not in the repeated runs"
		for outcome != "" && len(ends) <= repeatedRuns {
			again, why := c.attempt(s)
			if ends = append(ends, again); why == "" {
				got, outcome = again, ""
			}
		}
	}
	summary := fmt.Sprintf("%s: %v, %s: %v", s.name, ends, c.reference.name, c.ends)
	if outcome == "" {
		c.t.Errorf("%s %s (%s) after these steps:\n%s", s.name, compare(got, c.ends[0]), summary, c.procedure)
		return "failed"
	}
	c.t.Logf("%s (%s)", outcome, summary)
	return outcome
}

// compareAll runs a procedure on etcd and on Quorate, and returns the outcomes as formats for their totals.
func compareAll(t *testing.T, p procedure) (outcomes []string) {
	logs, ours := logDir(t), quorate(t)
	expect.Succeeds(t)(nil, os.WriteFile(filepath.Join(logs, "steps.txt"), []byte(p.String()), 0o644))
	plain := comparison{t: t, procedure: p, logs: logs, reference: etcd(t)}
	released := autoJoin(harness.Released.String(), expect.ResultOf(harness.ReleasedBinary())(t))
	joining := comparison{t: t, procedure: p, logs: logs, reference: released}
	if plain.referenceEnd(0).isGood() {
		outcomes = append(outcomes, "On etcd, %d ended with one cluster that has the keys")
	}
	return append(outcomes,
		"Without --auto-join, %d "+plain.judge(ours),
		"With --auto-join, %d "+joining.judge(autoJoin("auto-join", ours.binary)))
}

// TestDrawnProcedures compares consecutive procedures, from COMPAT_SEED on. Or it compares those in the files that
// COMPAT_REPLAY names, separated by spaces.
func TestDrawnProcedures(t *testing.T) {
	procedures := map[string]procedure{}
	for at, path := range strings.Fields(os.Getenv("COMPAT_REPLAY")) {
		procedures[fmt.Sprint("file-", at+1)] = load(t, path)
	}
	if len(procedures) == 0 {
		first := harness.Seed(t)
		for at := range int64(harness.Scaled(t, "procedures", 4, 500)) {
			procedures[fmt.Sprint("seed-", first+at)] = draw(first + at)
		}
	}
	var mu sync.Mutex
	totals := map[string]int{}
	t.Cleanup(func() {
		for _, outcome := range slices.Sorted(maps.Keys(totals)) {
			t.Logf("evidence: "+outcome+".", totals[outcome])
		}
	})
	for name, p := range procedures {
		t.Run(name, func(t *testing.T) {
			harness.Parallel(t)
			admit(t)
			outcomes := compareAll(t, p)
			mu.Lock()
			defer mu.Unlock()
			for _, outcome := range outcomes {
				totals[outcome]++
			}
		})
	}
}
