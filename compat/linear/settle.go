package linear

import (
	"cmp"
	"slices"
	"sort"
	"time"

	"quorate/compat/harness"
)

// Settle decides the outcome of the operations that got no response. The history must be complete up to the highest
// revision of any response.
//
// Each revision that no response claims is assigned to an operation of its own, which was sent in time and causes exactly
// that revision's events. Deletions carry no unique value, so several may fit, and the assignment is a maximum matching.
// The other operations changed nothing in this history, and are dropped. CheckOrder reports a revision that is left over.
//
// A wrong history cannot make the operations look linearizable: an operation without a response may take effect at any
// time after its call, or never, and Settle only selects one of those outcomes.
func Settle(t Reporter, operations []Operation, history []harness.Event) []Operation {
	t.Helper()
	var settled []Operation
	unanswered, claimed := map[string][]Operation{}, map[int64]bool{}
	for _, o := range asTransactions(operations) {
		if o.Back == Forever {
			unanswered[o.Key] = append(unanswered[o.Key], o)
			continue
		}
		settled = append(settled, o)
		claimed[o.Revision] = claimed[o.Revision] || o.Writes()
	}
	firstSeen := firstResponses(settled)
	for group, line := range timelines(history) {
		candidates := unanswered[group]
		fitting := make([][]int, len(line)) // for each change, the candidates that explain it
		for i, c := range line {
			if claimed[c.revision] {
				continue
			}
			before, deadline := line.at(c.revision-1).after, firstSeen(c.revision)
			for j, o := range candidates {
				if _, _, events := before.execute(o.Txn, c.revision); o.Call <= deadline && slices.Equal(events, c.events) {
					fitting[i] = append(fitting[i], j)
				}
			}
		}
		turn := 0
		for i, j := range match(fitting) {
			if j < 0 {
				continue
			}
			turn++
			o, revision := candidates[j], line[i].revision
			o.Revision, o.Back, o.turn = revision, firstSeen(revision), turn
			_, o.Result, _ = line.at(revision-1).after.execute(o.Txn, revision)
			settled = append(settled, o)
		}
	}
	return settled
}

// firstResponses returns a function that tells when the first response with at least a given revision arrived.
func firstResponses(answered []Operation) func(revision int64) time.Duration {
	sorted := slices.Clone(answered)
	slices.SortFunc(sorted, func(a, b Operation) int { return cmp.Compare(a.Revision, b.Revision) })
	for i := len(sorted) - 2; i >= 0; i-- {
		sorted[i].Back = min(sorted[i].Back, sorted[i+1].Back)
	}
	return func(revision int64) time.Duration {
		i := sort.Search(len(sorted), func(i int) bool { return sorted[i].Revision >= revision })
		if i == len(sorted) {
			return Forever
		}
		return sorted[i].Back
	}
}

// match gives as many rows as possible one of their choices, and no choice twice. The other rows get -1.
func match(choices [][]int) []int {
	chosen, owners := slices.Repeat([]int{-1}, len(choices)), map[int]int{}
	var assign func(row int, tried map[int]bool) bool
	assign = func(row int, tried map[int]bool) bool {
		for _, choice := range choices[row] {
			if tried[choice] {
				continue
			}
			tried[choice] = true
			if owner, isTaken := owners[choice]; !isTaken || assign(owner, tried) {
				chosen[row], owners[choice] = choice, row
				return true
			}
		}
		return false
	}
	for row := range choices {
		assign(row, map[int]bool{})
	}
	return chosen
}
