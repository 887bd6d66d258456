package linear

import (
	"cmp"
	"slices"
	"sort"
	"strings"

	"quorate/compat/harness"
)

// A change is one revision of a group.
type change struct {
	revision int64
	events   []harness.Event
	after    state
}

// A timeline has the changes of a group, in order.
type timeline []change

// timelines divides a history, which is ordered by revision, into groups. A single register is a group of its own.
func timelines(history []harness.Event) map[string]timeline {
	groups := map[string]timeline{}
	for _, e := range history {
		if !strings.HasPrefix(e.Key, Prefix) {
			continue
		}
		group := e.Key[:strings.LastIndexByte(e.Key, '/')+1]
		if group == Prefix {
			group = e.Key
		}
		line := groups[group]
		if len(line) == 0 || line[len(line)-1].revision != e.Revision {
			line = append(line, change{revision: e.Revision, after: line.at(e.Revision).after})
		}
		last := &line[len(line)-1]
		last.events, last.after = append(last.events, e), last.after.after(e)
		groups[group] = line
	}
	return groups
}

// at returns the last change up to a revision, or an empty one.
func (line timeline) at(revision int64) change {
	i := sort.Search(len(line), func(i int) bool { return line[i].revision > revision })
	if i == 0 {
		return change{}
	}
	return line[i-1]
}

// CheckOrder requires that the order of the revisions explains every response and every event, and agrees with the
// real-time order of the operations. This checks linearizability for the order that the server claims. The operations
// must be settled.
func CheckOrder(t Reporter, operations []Operation, history []harness.Event) {
	t.Helper()
	operations = asTransactions(operations)
	groups := timelines(history)
	writers := map[int64]string{} // the group that each revision has written to
	for _, o := range operations {
		line := groups[o.Key]
		before, recorded := line.at(o.Revision), []harness.Event(nil)
		if o.Writes() {
			if _, isTaken := writers[o.Revision]; isTaken {
				t.Errorf("two writes were answered with revision %d", o.Revision)
			}
			writers[o.Revision] = o.Key
			before, recorded = line.at(o.Revision-1), before.events
		}
		if _, result, events := before.after.execute(o.Txn, o.Revision); !result.equal(o.Result) {
			t.Errorf("client %d got %+v at revision %d instead of %+v, for %+v on %+v",
				o.Client, o.Result, o.Revision, result, o.Txn, before.after)
		} else if !slices.Equal(events, recorded) {
			t.Errorf("client %d wrote %+v, but the history has %+v", o.Client, events, recorded)
		}
	}
	for group, line := range groups {
		for _, c := range line {
			if writers[c.revision] != group {
				t.Errorf("no request explains %+v, unless it was applied twice, in part, or before it was sent", c.events)
			}
		}
	}
	checkRealTime(t, operations)
}

func checkRealTime(t Reporter, operations []Operation) {
	t.Helper()
	byCall, byBack := slices.Clone(operations), slices.Clone(operations)
	slices.SortFunc(byCall, func(a, b Operation) int { return cmp.Compare(a.Call, b.Call) })
	slices.SortFunc(byBack, func(a, b Operation) int { return cmp.Compare(a.Back, b.Back) })
	newest, next := int64(0), 0
	for _, o := range byCall {
		for ; next < len(byBack) && byBack[next].Back < o.Call; next++ {
			newest = max(newest, byBack[next].Revision)
		}
		if o.Revision < newest || o.Writes() && o.Revision == newest {
			t.Errorf("client %d got revision %d after %d had been answered, for %+v sent at %s",
				o.Client, o.Revision, newest, o.Txn, o.Call)
		}
	}
}
