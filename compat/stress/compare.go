package stress

import (
	"fmt"
	"strings"
	"testing"

	"quorate/compat/harness"
)

// Compare plays the schedule of a seed on etcd and on Quorate. A violation on Quorate fails the test
// for good. A measure in which Quorate is worse fails it through harness.Timing.
func Compare(t *testing.T, seed int64, episodes int) {
	s := drawSchedule(seed, episodes)
	t.Log(s)
	defer func() {
		if t.Failed() {
			t.Logf("to repeat: %s", s.command())
		}
	}()
	all := make([]results, episodes)
	var worse []string
	rounds := 0
	// A later round ends with the last episode whose verdict is open.
	for open := episodes; open > 0 && rounds < roundsMax && !t.Failed(); rounds++ {
		playRound(t, s, all[:open])
		open, worse = 0, nil
		for i, r := range all {
			measures, isOpen := r.judge()
			if isOpen {
				open = i + 1
			}
			for _, text := range measures {
				worse = append(worse, fmt.Sprintf("episode %d (%s): %s", i+1, s.episodes[i], text))
			}
		}
	}
	for i, r := range all {
		t.Logf("episode %d: %s%s", i+1, s.episodes[i], r)
		if len(r.etcd) == 0 && !t.Failed() {
			harness.Timing(t).Errorf("episode %d has no baseline: etcd did not get that far", i+1)
		}
	}
	if len(worse) > 0 {
		harness.Timing(t).Errorf("Quorate is worse than etcd with seed %d (%s):\n%s\nto repeat: %s",
			seed, s.settings, strings.Join(worse, "\n"), s.command())
	} else if !t.Failed() {
		t.Logf("evidence: seed %d (%s): nothing worse than etcd in %d episodes; rounds: %d",
			seed, s.settings, episodes, rounds)
	}
}

// withoutLogs keeps the harness from showing etcd's logs when Quorate has failed the test.
type withoutLogs struct{ testing.TB }

func (withoutLogs) Failed() bool { return false }

// playRound plays as many episodes as there are results, and adds the tallies to them.
func playRound(t *testing.T, s schedule, all []results) {
	deployments := []*deployment{
		deploy(t, harness.Ours, s.settings),
		deploy(withoutLogs{t}, harness.Real, s.settings),
		deploy(withoutLogs{t}, harness.Real, s.settings),
	}
	var runs []*run
	for _, d := range deployments {
		runs = append(runs, startRun(t, d))
	}
	quorate, baselines := runs[0], runs[1:]
	inParallel(len(runs), func(i int) { runs[i].awaitService("the start") })
	for _, e := range s.episodes[:len(all)] {
		if !quorate.isBroken.Load() {
			inParallel(len(runs), func(i int) { runs[i].play(e) })
		}
	}
	inParallel(len(runs), func(i int) { runs[i].finish() })

	// If etcd hung as well, the machine may be too slow to serve the clients at all.
	onHang := testing.TB(t)
	for _, etcd := range baselines {
		etcd.stop()
		if hang := etcd.hang.Load(); hang != nil {
			t.Logf("on etcd, which does not fail the test: %v", *hang)
			onHang = harness.Timing(t)
		}
		for _, text := range etcd.violations.list() {
			t.Logf("on etcd, which does not fail the test: %s", text)
		}
		for i, tally := range etcd.tallies {
			all[i].etcd = append(all[i].etcd, tally)
		}
	}
	for i, tally := range quorate.tallies {
		all[i].quorate = append(all[i].quorate, tally)
	}
	quorate.report(t, onHang)
	quorate.stop()
}

// report fails the test for each violation of a finished run, and if the members disagree. A hang
// is reported to onHang.
func (r *run) report(t, onHang testing.TB) {
	t.Helper()
	if hang := r.hang.Load(); hang != nil {
		onHang.Errorf("on Quorate: %v", *hang)
	}
	for _, text := range r.violations.list() {
		t.Errorf("on Quorate: %s", text)
	}
	if !r.isBroken.Load() {
		r.checkAgreement(t)
	}
}
