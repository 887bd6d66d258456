package linear

import (
	"maps"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

const searchTimeout = time.Minute

// Search uses Porcupine to search for a valid order of settled operations. It does not order them by the revisions in
// their responses, which only label the keys that they wrote. A search that times out is a violation.
func Search(t Reporter, operations []Operation) {
	t.Helper()
	search(t, operations, searchTimeout)
}

// A position is the state of a group during the search.
type position struct {
	keys state
	turn int // of the last operation that Settle has placed
}

var model = porcupine.Model{
	Partition: func(all []porcupine.Operation) [][]porcupine.Operation {
		groups := map[string][]porcupine.Operation{}
		for _, o := range all {
			key := o.Input.(*Operation).Key
			groups[key] = append(groups[key], o)
		}
		return slices.Collect(maps.Values(groups))
	},
	Init: func() any { return position{} },
	Step: func(before, input, _ any) (bool, any) {
		p, o := before.(position), input.(*Operation)
		// An outage leaves many operations without a response. Trying all of their orders would take too long.
		if o.turn != 0 {
			if p.turn++; o.turn != p.turn {
				return false, before
			}
		}
		keys, result, _ := p.keys.execute(o.Txn, o.Revision)
		return result.equal(o.Result), position{keys, p.turn}
	},
	Equal: func(a, b any) bool {
		left, right := a.(position), b.(position)
		return left.turn == right.turn && slices.Equal(left.keys, right.keys)
	},
}

func search(t Reporter, operations []Operation, timeout time.Duration) {
	t.Helper()
	var all []porcupine.Operation
	for _, o := range asTransactions(operations) {
		all = append(all, porcupine.Operation{ClientId: o.Client, Input: &o, Call: int64(o.Call), Return: int64(o.Back)})
	}
	switch porcupine.CheckOperationsTimeout(model, all, timeout) {
	case porcupine.Ok:
	case porcupine.Illegal:
		t.Errorf("no order of the %d operations explains their responses", len(all))
	default:
		t.Errorf("the search for an order of %d operations did not finish within %s", len(all), timeout)
	}
}
