package stress

import (
	"fmt"
	"strings"
	"testing"

	"quorate/compat/harness"
)

// Compare plays the schedule of a seed on etcd and on Quorate. A violation on Quorate fails the test
// for good. A measure in which Quorate is worse fails it through harness.Timing.
func Compare(t *testing.T, seed int64, episodes int, totals *Totals) {
	s := drawSchedule(seed, episodes)
	t.Log(s)
	t.Logf("to repeat: %s", s.command())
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
		totals.add(s.episodes[i], r)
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
	step := func(action func(*run)) {
		if quorate.isBroken() {
			return
		}
		inParallel(len(runs), func(i int) { action(runs[i]) })
		for _, etcd := range baselines {
			if hang := etcd.hang.Load(); hang != nil {
				t.Logf("on etcd, which does not fail the test: %v", *hang)
			}
		}
	}
	step(func(r *run) { r.awaitService("the start") })
	for _, e := range s.episodes[:len(all)] {
		inParallel(len(runs), func(i int) { runs[i].approachQuota(e) })
		step(func(r *run) { r.play(e) })
	}
	inParallel(len(runs), func(i int) { runs[i].finish() })

	for _, etcd := range baselines {
		etcd.stop()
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
	quorate.report(t)
	quorate.stop()
}

// report fails the test for a hang, for each violation of a finished run, and if the members disagree.
func (r *run) report(t testing.TB) {
	t.Helper()
	if hang := r.hang.Load(); hang != nil {
		t.Errorf("on Quorate: %v", *hang)
	}
	for _, text := range r.violations.list() {
		t.Errorf("on Quorate: %s", text)
	}
	if !r.isBroken() {
		r.checkAgreement(t)
		r.checkAuditLogs(t)
		r.checkBackup(t)
	}
}
