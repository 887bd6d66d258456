package stress

import (
	"fmt"
	"slices"
	"sync"
	"testing"
)

// Totals collects the results of all schedules by the kinds of their conditions.
type Totals struct {
	mu     sync.Mutex
	byKind map[*kind][]results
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
}

// Report logs a table with a row for each kind. An episode counts for all of its kinds, with the mean of its rounds.
func (totals *Totals) Report(t testing.TB) {
	t.Log("evidence: | condition, alone or with others | episodes | elections, Quorate / etcd | " +
		"without automatic transfers | failed writes | failed writes of streams |")
	t.Log("evidence: |---|---|---|---|---|---|")
	for _, k := range append(slices.Clone(kinds), volumeLoss) {
		episodes := totals.byKind[k]
		if len(episodes) == 0 {
			continue
		}
		row := fmt.Sprintf("| %s | %d |", k.name, len(episodes))
		for _, m := range []measure{elections, otherElections, failedWrites, failedStream} {
			var quorate, etcd float64
			for _, r := range episodes {
				ours, _ := meanAndDeviation(valuesOf(r.quorate, m))
				theirs, _ := meanAndDeviation(valuesOf(r.etcd, m))
				quorate, etcd = quorate+ours, etcd+theirs
			}
			row += " " + formatValues([]float64{quorate, etcd}) + " |"
		}
		t.Log("evidence: " + row)
	}
}
