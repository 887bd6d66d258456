package linear

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"quorate/compat/harness"
)

const (
	group        = Prefix + "g/"
	a, b, c, end = group + "a", group + "b", group + "c", group + "z"
)

var a2, b2, c2 = KV{a, "1", 1, 2, 2}, KV{b, "2", 1, 2, 2}, KV{c, "3", 1, 2, 2}

type findings []string

func (*findings) Helper() {}

func (f *findings) Errorf(format string, args ...any) { *f = append(*f, fmt.Sprintf(format, args...)) }

func put(key, value string) Request { return Request{Kind: Put, Key: key, Value: value} }

func plain(r Request, revision int64, response Response) Operation {
	return txn(Txn{Then: []Request{r}}, revision, true, response)
}

func txn(t Txn, revision int64, succeeded bool, responses ...Response) Operation {
	return Operation{Kind: 't', Key: group, Txn: t, Revision: revision, Result: Result{succeeded, responses}}
}

func unanswered(requests ...Request) Operation {
	return Operation{Kind: 't', Key: group, Txn: Txn{Then: requests}, Back: Forever}
}

func list(revision int64, kvs ...KV) Operation {
	return plain(Request{Kind: Get, Key: a, End: end}, revision, Response{KVs: kvs, Count: int64(len(kvs))})
}

func written(revision int64, key, value string, version int64) harness.Event {
	return harness.Event{Revision: revision, Key: key, Value: value, Version: version}
}

func deleted(revision int64, key string) harness.Event {
	return harness.Event{Revision: revision, Key: key, Deleted: true}
}

// check plays the operations one after another, after revision 2 has created a2, b2 and c2.
func check(operations []Operation, events []harness.Event) (order, search findings) {
	first := txn(Txn{Then: []Request{put(a, "1"), put(b, "2"), put(c, "3")}}, 2, true, make([]Response, 3)...)
	operations = append([]Operation{first}, operations...)
	for i := range operations {
		o := &operations[i]
		o.Call = time.Duration(2 * i)
		o.Back = max(o.Back, o.Call+1)
	}
	events = append([]harness.Event{written(2, a, "1", 1), written(2, b, "2", 1), written(2, c, "3", 1)}, events...)
	settled := Settle(&order, operations, events)
	CheckOrder(&order, settled, events)
	Search(&search, settled)
	return order, search
}

func TestRangeChecks(t *testing.T) {
	all := Request{Kind: Get, Key: a, End: end}
	limited, counted, keys, last := all, all, all, all
	limited.Limit, counted.CountOnly, keys.KeysOnly, last.Limit, last.Descending = 2, true, true, 1, true
	keys.End = b
	for name, one := range map[string]struct {
		request Request
		right   Response
		wrong   []Response
	}{
		"all": {all, Response{[]KV{a2, b2, c2}, 3, false}, []Response{
			{[]KV{a2, c2}, 2, false}, {[]KV{b2, a2, c2}, 3, false}, {[]KV{a2, b2, {c, "3", 2, 2, 2}}, 3, false}}},
		"limit": {limited, Response{[]KV{a2, b2}, 3, true}, []Response{
			{[]KV{a2, b2}, 2, true}, {[]KV{a2, b2}, 3, false}, {[]KV{a2, b2, c2}, 3, false}}},
		"count":      {counted, Response{Count: 3}, []Response{{Count: 2}}},
		"keys only":  {keys, Response{[]KV{{a, "", 1, 2, 2}}, 1, false}, []Response{{[]KV{a2}, 1, false}}},
		"descending": {last, Response{[]KV{c2}, 3, true}, []Response{{[]KV{a2}, 3, true}}},
	} {
		for i, response := range append([]Response{one.right}, one.wrong...) {
			order, search := check([]Operation{plain(one.request, 2, response)}, nil)
			if isWrong := i > 0; isWrong != (order != nil) || isWrong != (search != nil) {
				t.Errorf("%s, %+v: found by the order %q, by the search %q", name, response, order, search)
			}
		}
	}
}

func TestComparisonChecks(t *testing.T) {
	const missing = group + "d"
	for comparison, holds := range map[Compare]bool{
		{a, "", Value, "=", "1", 0}: true, {a, "", Value, "!=", "1", 0}: false, {a, "", Value, "!=", "2", 0}: true,
		{a, end, Value, "<", "4", 0}: true, {a, end, Value, "<", "3", 0}: false, {missing, "", Value, "!=", "1", 0}: false,
		{a, "", Version, "=", "", 1}: true, {a, "", Version, ">", "", 1}: false, {missing, "", Created, "=", "", 0}: true,
		{a, "", Created, "=", "", 0}: false, {a, end, Modified, "<", "", 3}: true, {b, "", Modified, ">", "", 2}: false,
	} {
		for _, succeeded := range []bool{true, false} {
			order, search := check([]Operation{txn(Txn{If: []Compare{comparison}}, 2, succeeded)}, nil)
			if isWrong := succeeded != holds; isWrong != (order != nil) || isWrong != (search != nil) {
				t.Errorf("%+v, %v: found by the order %q, by the search %q", comparison, succeeded, order, search)
			}
		}
	}
}

func TestWriteChecks(t *testing.T) {
	type (
		ops    = []Operation
		events = []harness.Event
	)
	deleteA, deleteAB := Request{Kind: Delete, Key: a}, Request{Kind: Delete, Key: a, End: c}
	withPrevious := Request{Kind: Delete, Key: a, End: c, PrevKV: true}
	goneA, goneAB := events{deleted(3, a)}, events{deleted(3, a), deleted(3, b)}
	move := Txn{If: []Compare{{a, "", Value, "=", "1", 0}}, Then: []Request{deleteA, put(b, "4")}, Else: []Request{put(c, "5")}}
	moved, movedEvents := txn(move, 3, true, Response{Count: 1}, Response{}), events{deleted(3, a), written(3, b, "4", 2)}
	b3, recreate := KV{b, "4", 2, 2, 3}, plain(put(a, "6"), 4, Response{})
	goneTwice := events{deleted(3, a), written(4, a, "6", 1), deleted(5, a)}
	const right, byOrder, byBoth = 0, 1, 2
	for name, one := range map[string]struct {
		operations ops
		history    events
		verdict    int
	}{
		"deletion":            {ops{plain(deleteA, 3, Response{Count: 1}), list(3, b2, c2)}, goneA, right},
		"deletion of nothing": {ops{plain(deleteA, 3, Response{Count: 1}), plain(deleteA, 3, Response{})}, goneA, right},
		"lost deletion":       {ops{plain(deleteA, 3, Response{Count: 1}), list(3, a2, b2, c2)}, nil, byBoth},
		"stale range":         {ops{plain(deleteA, 3, Response{Count: 1}), list(2, a2, b2, c2)}, goneA, byBoth},
		"ignored deletion":    {ops{plain(deleteA, 2, Response{})}, nil, byBoth},
		"key deleted twice": {ops{plain(deleteA, 3, Response{Count: 1}), plain(deleteA, 4, Response{Count: 1})},
			events{deleted(3, a), deleted(4, a)}, byBoth},
		"version survives a deletion": {ops{plain(deleteA, 3, Response{Count: 1}), recreate,
			list(4, KV{a, "6", 2, 2, 4}, b2, c2)}, goneTwice[:2], byBoth},

		"range deletion":        {ops{plain(withPrevious, 3, Response{[]KV{a2, b2}, 2, false}), list(3, c2)}, goneAB, right},
		"wrong previous keys":   {ops{plain(withPrevious, 3, Response{[]KV{a2}, 2, false})}, goneAB, byBoth},
		"wrong number deleted":  {ops{plain(deleteAB, 3, Response{Count: 1})}, goneAB, byBoth},
		"range deleted in part": {ops{plain(deleteAB, 3, Response{Count: 2}), list(3, b2, c2)}, goneA, byBoth},
		"end of range deleted":  {ops{plain(deleteAB, 3, Response{Count: 2}), list(3)}, append(goneAB[:2:2], deleted(3, c)), byBoth},

		"transaction":      {ops{moved, list(3, b3, c2)}, movedEvents, right},
		"torn transaction": {ops{moved, list(3, b2, c2)}, goneA, byBoth},
		"wrong branch":     {ops{txn(move, 3, false, Response{})}, events{written(3, c, "5", 2)}, byBoth},
		"both branches":    {ops{moved}, append(slices.Clone(movedEvents), written(3, c, "5", 2)), byOrder},
		"two revisions":    {ops{moved}, events{deleted(3, a), written(4, b, "4", 2)}, byOrder},
		"own write is not read": {ops{txn(Txn{Then: []Request{put(b, "4"), {Kind: Get, Key: b}}}, 3, true,
			Response{}, Response{[]KV{b2}, 1, false})}, movedEvents[1:], byBoth},

		"unanswered, not applied": {ops{unanswered(deleteA), list(2, a2, b2, c2)}, nil, right},
		"unanswered, applied late": {ops{unanswered(move.Then...), list(2, a2, b2, c2), list(3, b3, c2)},
			movedEvents, right},
		"unanswered, applied in part": {ops{unanswered(move.Then...), list(3, b2, c2)}, goneA, byBoth},
		"unanswered, applied twice":   {ops{unanswered(deleteA), recreate, list(5, b2, c2)}, goneTwice, byOrder},
		"unanswered, applied early":   {ops{list(3, b2, c2), unanswered(deleteA)}, goneA, byBoth},
		"unanswered, and undone":      {ops{unanswered(deleteA), list(3, b2, c2), list(3, a2, b2, c2)}, goneA, byBoth},
		"two equal deletions":         {ops{unanswered(deleteA), unanswered(deleteA), recreate, list(5, b2, c2)}, goneTwice, right},
		// Both deletions fit revision 4, but only the first one fits revision 6.
		"deletions that need a matching": {ops{plain(Request{Kind: Delete, Key: b}, 3, Response{Count: 1}),
			unanswered(deleteAB), unanswered(deleteA), plain(put(b, "7"), 5, Response{}), list(6, c2)},
			events{deleted(3, b), deleted(4, a), written(5, b, "7", 1), deleted(6, b)}, right},
		"deletion that nobody sent": {ops{list(3, b2, c2)}, goneA, byBoth},
	} {
		order, search := check(one.operations, one.history)
		if (order != nil) != (one.verdict >= byOrder) || (search != nil) != (one.verdict == byBoth) {
			t.Errorf("%s: found by the order %q, by the search %q", name, order, search)
		}
	}
}

func TestSearchIsBounded(t *testing.T) {
	const writes = 200
	var operations []Operation
	var events []harness.Event
	for i := range int64(writes) {
		operations = append(operations, unanswered(put(a, fmt.Sprint("v", i))))
		events = append(events, written(3+i, a, fmt.Sprint("v", writes-1-i), 2+i))
	}
	last := list(writes+2, KV{a, "v0", writes + 1, 2, writes + 2}, b2, c2)
	if order, search := check(append(operations, last), events); order != nil || search != nil {
		t.Errorf("many unanswered writes: %q, %q", order, search)
	}

	// No order of these concurrent writes explains the read, and there are too many orders to try.
	for i := range operations {
		operations[i] = plain(put(a, fmt.Sprint(i)), int64(i+2), Response{})
	}
	var found findings
	search(&found, append(operations, list(2, b2)), 10*time.Millisecond)
	if len(found) != 1 || !strings.Contains(found[0], "did not finish") {
		t.Errorf("a search that timed out has reported %q", found)
	}
}
