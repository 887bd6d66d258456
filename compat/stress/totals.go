package stress

import (
	"fmt"
	"math"
	"slices"
	"sync"
	"testing"

	"quorate/compat/harness"
)

// standardErrorsMax is the excess of elections in all episodes that chance explains. Two equal products exceed it in
// less than one run of a hundred.
const standardErrorsMax = 2.5

// Totals collects the results of all schedules. An episode counts with the mean of its rounds.
type Totals struct {
	mu        sync.Mutex
	byKind    map[*kind][]results
	slowdowns []results
	all       []results
}

func (totals *Totals) add(e episode, r results) {
	totals.mu.Lock()
	defer totals.mu.Unlock()
	if totals.byKind == nil {
		totals.byKind = map[*kind][]results{}
	}
	for _, c := range e {
		totals.byKind[c.kind] = append(totals.byKind[c.kind], r)
	}
	if e.isSlowdown() {
		totals.slowdowns = append(totals.slowdowns, r)
	}
	totals.all = append(totals.all, r)
}

// sum adds up a measure over episodes. standardError is that of the difference between the two sums.
func sum(episodes []results, m measure) (quorate, etcd, standardError float64) {
	for _, r := range episodes {
		ours, _ := meanAndDeviation(valuesOf(r.quorate, m))
		theirs, _ := meanAndDeviation(valuesOf(r.etcd, m))
		quorate, etcd, standardError = quorate+ours, etcd+theirs, math.Hypot(standardError, ours-theirs)
	}
	return quorate, etcd, standardError
}

// excessElections describes the sums in which Quorate has more elections than etcd.
func (totals *Totals) excessElections() (texts []string) {
	// Less than one election is left of a stray one that further rounds did not repeat.
	if quorate, etcd, _ := sum(totals.slowdowns, elections); quorate >= etcd+1 {
		texts = append(texts, fmt.Sprintf("under slow disks, slow links and busy CPUs: Quorate %.1f, etcd %.1f",
			quorate, etcd))
	}
	// After the loss of a leader, chance decides on both products how many elections it takes to find the next.
	quorate, etcd, standardError := sum(totals.all, elections)
	if limit := etcd + standardErrorsMax*standardError; quorate > limit {
		texts = append(texts, fmt.Sprintf("in all episodes: Quorate %.1f, etcd %.1f, limit %.1f", quorate, etcd, limit))
	}
	return texts
}

// Report logs a table with a row for each kind. In a full-size run, which has enough episodes for it, the test fails if
// Quorate has more elections in total than etcd.
func (totals *Totals) Report(t testing.TB) {
	t.Log("evidence: | condition, alone or with others | episodes | elections, Quorate / etcd | " +
		"of these, leadership transfers | failed writes | failed writes of series |")
	t.Log("evidence: |---|---|---|---|---|---|")
	logRow := func(name string, episodes []results) {
		if len(episodes) == 0 {
			return
		}
		row := fmt.Sprintf("| %s | %d |", name, len(episodes))
		for _, m := range []measure{elections, transfers, failedWrites, failedSeries} {
			quorate, etcd, _ := sum(episodes, m)
			row += " " + formatValues([]float64{quorate, etcd}) + " |"
		}
		t.Log("evidence: " + row)
	}
	for _, k := range append(slices.Clone(kinds), volumeLoss) {
		logRow(k.name, totals.byKind[k])
	}
	logRow("**slow disks, slow links or busy CPUs, without another fault of a member**", totals.slowdowns)
	logRow("**all episodes**", totals.all)
	if harness.Full() {
		for _, text := range totals.excessElections() {
			t.Errorf("Quorate has more elections than etcd %s", text)
		}
	}
}
