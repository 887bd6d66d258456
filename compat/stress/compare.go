package stress

import (
	"math/rand"
	"slices"
	"testing"
	"time"

	"quorate/compat/harness"
)

// CheckSafety plays two short episodes on Quorate alone. It judges no measure, so a busy machine cannot fail it.
func CheckSafety(t *testing.T) {
	fault := func(name string, on target, amount int) episode {
		return episode{{kind: kindNamed(t, name), target: on, amount: amount, duration: 8 * time.Second}}
	}
	episodes := append([]episode{fault("leader refuses its peers", "", 2)}, harness.Draw(t, 1,
		fault("broken link", onLeader, 0), fault("slow disk", onAll, 1100), fault("quorum lost by kill -9", "", 2500),
		fault("planned stops of the leader", "", 1), fault(forwardingKill.name, "", 0))...)
	t.Log(episodes)
	r := startRun(t, deploy(t, harness.Ours, settings{balancer: true, shortLog: true}))
	playTogether(episodes, r)
	r.report(t)
}

// CheckPowerAndMembers plays a power loss of all members, and then changes of members with power losses, on Quorate
// alone. It judges no measure. Five members with their clients need more CPU time than a busy machine has.
func CheckPowerAndMembers(t *testing.T) {
	random := rand.New(rand.NewSource(harness.Seed(t)))
	s := schedule{settings: settings{size: pick(random, []int{1, 3}), shortLog: true}, episodes: []episode{
		{{kind: powerAll, amount: pick(random, powerGaps), seed: random.Int63()}},
		{{kind: pick(random, []*kind{learnerAddedWithCuts, voterAddedWithCuts}), seed: random.Int63()}},
	}}
	t.Log(s.settings, s.episodes)
	r := startRun(t, deploy(t, harness.Ours, s.settings))
	playTogether(s.episodes, r)
	t.Logf("cases: %s", &r.cases)
	r.report(t)
}

// Options limit the schedules of a batch.
type Options struct {
	Episodes int
	Kind     string // the only kind of fault to play, unless it is empty
	Members  int    // the size of all clusters, unless it is 0
	Alone    bool   // play on Quorate alone, for the safety checks
}

// Compare plays the schedule of a seed once on Quorate and on etcd, and adds the results to totals. Only a safety check
// on Quorate fails the test.
func Compare(t *testing.T, seed int64, options Options, totals *Totals) {
	var only *kind
	if options.Kind != "" {
		only = kindNamed(t, options.Kind)
	}
	if size := options.Members; size != 0 && (!slices.Contains(sizes, size) || only != nil && !only.fits(size)) {
		t.Fatalf("cannot play on %d members: a cluster has 1, 3 or 5, and some kinds of fault need more than 1", size)
	}
	s := drawSchedule(seed, options.Episodes, only, options.Members)
	t.Log(s)
	defer func() { totals.addSeed(s, t.Failed()) }() // also after a fatal error
	if options.Alone {
		r := startRun(t, deploy(t, harness.Ours, s.settings))
		playTogether(s.episodes, r)
		t.Logf("cases on Quorate: %s", &r.cases)
		totals.addRuns(nil, r, &run{})
		r.report(t)
		return
	}
	ours, theirs := deploy(t, harness.Ours, s.settings), deploy(withoutLogs{t}, harness.Real, s.settings)
	quorate, etcd := startRun(t, ours), startRun(t, theirs)
	playTogether(s.episodes, quorate, etcd)

	var outcomes []outcome
	for i := range min(len(quorate.tallies), len(etcd.tallies)) {
		outcomes = append(outcomes, outcome{s.episodes[i], s.settings, quorate.tallies[i], etcd.tallies[i]})
		t.Logf("episode %d: %s", i+1, outcomes[i])
	}
	t.Logf("cases on Quorate: %s", &quorate.cases)
	totals.addRuns(outcomes, quorate, etcd)
	for _, text := range append(etcd.failures(), etcd.leases.earlyEnds(nil)...) {
		t.Logf("on etcd, which does not fail the test: %s", text)
	}
	quorate.report(t)
}

// withoutLogs keeps the harness from showing etcd's logs when Quorate has failed the test.
type withoutLogs struct{ testing.TB }

func (withoutLogs) Failed() bool { return false }

// playTogether begins each episode on all runs at once, so that other load on the machine affects them equally, and then
// finishes the runs. A broken run plays no further episodes.
func playTogether(episodes []episode, runs ...*run) {
	inParallel(len(runs), func(i int) { runs[i].awaitService("the start") })
	for _, e := range episodes {
		inParallel(len(runs), func(i int) {
			if !runs[i].isBroken() {
				runs[i].play(e)
			}
		})
	}
	inParallel(len(runs), func(i int) { runs[i].finish() })
}

// failures lists the violations and the hang of a finished run.
func (r *run) failures() []string {
	texts := r.violations.list()
	if hang := r.hang.Load(); hang != nil {
		texts = append(texts, (*hang).Error())
	}
	// docs/guarantees.md, "With etcd members", promises 6, 7 and 9: an etcd leader answers renewals without a quorum.
	// Only those answers are excused. Grants, deletions and the answers of a Quorate leader count in every cluster.
	if isQuorate(r.Members[0].Kind) {
		texts = append(texts, r.leases.earlyEnds(r.etcdAnswered)...)
	}
	return texts
}

// report fails the test for each failure of a finished run, and checks the final state of the members.
func (r *run) report(t testing.TB) {
	t.Helper()
	for _, text := range r.failures() {
		t.Errorf("on Quorate: %s", text)
	}
	if !r.isBroken() {
		r.checkAgreement(t)
		r.checkNoDivergenceReport(t)
		r.checkAuditLogs(t)
		r.checkBackup(t)
	}
}
