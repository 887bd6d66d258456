// Package linear checks that a history of operations on registers is linearizable.
package linear

import (
	"sort"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"

	"quorate/compat/harness"
)

// Prefix starts the key of every register. No value is written to a register twice.
const Prefix = "register/"

// Forever is the time of a response that never arrived.
const Forever = time.Duration(1<<63 - 1)

// Operation is one request with its response.
type Operation struct {
	Client   int
	Call     time.Duration
	Back     time.Duration // Forever if the outcome is unknown
	Key      string
	Kind     byte   // 'r'ead, 'w'rite, 'c'ompare and swap
	Value    string // written, or read
	Expected string // the value that a compare-and-swap expects
	Swapped  bool
	Revision int64 // the revision in the response
}

// Reporter receives the violations. A test is a Reporter.
type Reporter interface {
	Helper()
	Errorf(format string, args ...any)
}

// Settle decides the outcome of writes that got no response. A write that is missing from the members' history did not
// happen and never will. A write in the history happened before the first response with that revision.
func Settle(t Reporter, operations []Operation, history []harness.Event) []Operation {
	t.Helper()
	type written struct{ key, value string }
	at := map[written]int64{}
	for _, e := range history {
		w := written{e.Key, e.Value}
		if before, twice := at[w]; twice && !e.Deleted && strings.HasPrefix(e.Key, Prefix) {
			t.Errorf("%s=%s was written twice, at %d and %d", e.Key, e.Value, before, e.Revision)
		}
		at[w] = e.Revision
	}
	answered := append([]Operation{}, operations...)
	sort.Slice(answered, func(i, j int) bool { return answered[i].Back < answered[j].Back })
	var settled []Operation
	for _, o := range operations {
		if o.Back == Forever {
			revision, happened := at[written{o.Key, o.Value}]
			if !happened {
				continue
			}
			o.Revision, o.Swapped = revision, true
			for _, other := range answered {
				if other.Back != Forever && other.Revision >= revision {
					o.Back = max(other.Back, o.Call)
					break
				}
			}
		}
		settled = append(settled, o)
	}
	return settled
}

// CheckOrder requires that the order of the revisions explains every response, and agrees with the real-time order of
// the operations. This checks linearizability for the order that the server claims.
func CheckOrder(t Reporter, operations []Operation, history []harness.Event) {
	t.Helper()
	type state struct {
		revision int64
		value    string
	}
	states := map[string][]state{} // by key, in order
	for _, e := range history {
		states[e.Key] = append(states[e.Key], state{e.Revision, e.Value})
	}
	value := func(key string, revision int64) string {
		all := states[key]
		i := sort.Search(len(all), func(i int) bool { return all[i].revision > revision })
		if i == 0 {
			return ""
		}
		return all[i-1].value
	}
	for _, o := range operations {
		found := value(o.Key, o.Revision)
		switch {
		case o.Kind == 'r' && found != o.Value:
			t.Errorf("read %s at %d: answered %q, it was %q", o.Key, o.Revision, o.Value, found)
		case (o.Kind == 'w' || o.Swapped) && found != o.Value:
			t.Errorf("wrote %s at %d: %q, it is %q", o.Key, o.Revision, o.Value, found)
		case o.Kind == 'c' && o.Swapped && value(o.Key, o.Revision-1) != o.Expected:
			t.Errorf("swapped %s at %d though it was %q, not %q", o.Key, o.Revision,
				value(o.Key, o.Revision-1), o.Expected)
		case o.Kind == 'c' && !o.Swapped && found == o.Expected:
			t.Errorf("did not swap %s at %d though it was %q", o.Key, o.Revision, found)
		}
	}
	byCall, byBack := append([]Operation{}, operations...), append([]Operation{}, operations...)
	sort.Slice(byCall, func(i, j int) bool { return byCall[i].Call < byCall[j].Call })
	sort.Slice(byBack, func(i, j int) bool { return byBack[i].Back < byBack[j].Back })
	newest, next := int64(0), 0
	for _, o := range byCall {
		for ; next < len(byBack) && byBack[next].Back < o.Call; next++ {
			newest = max(newest, byBack[next].Revision)
		}
		if writes := o.Kind == 'w' || o.Swapped; o.Revision < newest || writes && o.Revision == newest {
			t.Errorf("%c %s through client %d was answered with revision %d, after %d had been answered",
				o.Kind, o.Key, o.Client, o.Revision, newest)
		}
	}
}

// Search uses Porcupine to search for a valid order, without trusting the revisions in the responses.
func Search(t Reporter, operations []Operation) {
	t.Helper()
	model := porcupine.Model{
		Partition: func(all []porcupine.Operation) [][]porcupine.Operation {
			byKey := map[string][]porcupine.Operation{}
			for _, o := range all {
				key := o.Input.(Operation).Key
				byKey[key] = append(byKey[key], o)
			}
			var parts [][]porcupine.Operation
			for _, part := range byKey {
				parts = append(parts, part)
			}
			return parts
		},
		Init: func() any { return "" },
		Step: func(before, input, _ any) (bool, any) {
			switch o := input.(Operation); {
			case o.Kind == 'w':
				return true, o.Value
			case o.Kind == 'r':
				return before == o.Value, before
			case o.Swapped:
				return before == o.Expected, o.Value
			default:
				return before != o.Expected, before
			}
		},
	}
	var all []porcupine.Operation
	for _, o := range operations {
		all = append(all, porcupine.Operation{ClientId: o.Client, Input: o, Call: int64(o.Call),
			Output: nil, Return: int64(o.Back)})
	}
	if result := porcupine.CheckOperationsTimeout(model, all, time.Minute); result != porcupine.Ok {
		t.Errorf("porcupine on %d operations: %s", len(all), result)
	}
}
