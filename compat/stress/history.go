package stress

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"quorate/compat/harness"
	"quorate/compat/linear"
)

// A history has everything that clients learned about the registers. The members cannot be asked
// for it afterwards because of compactions, so the order of writes is the union of what the watchers
// received. Each revision changes at most one register.
type history struct {
	newest atomic.Int64 // the highest revision that any watcher has received

	mu         sync.Mutex
	operations []linear.Operation
	events     map[int64]harness.Event
	watches    []*watchRecord
}

// A watchRecord lists the revisions that one watch received.
type watchRecord struct {
	watcher   string
	start     int64
	revisions []int64
}

func (h *history) addOperation(o linear.Operation) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.operations = append(h.operations, o)
}

func (h *history) addWatch(watcher string, start int64) *watchRecord {
	h.mu.Lock()
	defer h.mu.Unlock()
	w := &watchRecord{watcher: watcher, start: start}
	h.watches = append(h.watches, w)
	return w
}

func (h *history) addEvent(report linear.Reporter, w *watchRecord, e harness.Event) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.events == nil {
		h.events = map[int64]harness.Event{}
	}
	if other, ok := h.events[e.Revision]; ok && other != e {
		report.Errorf("%s received %+v, but another watcher received %+v", w.watcher, e, other)
	}
	h.events[e.Revision] = e
	w.revisions = append(w.revisions, e.Revision)
	raiseTo(&h.newest, e.Revision)
}

// check requires that the operations are linearizable, and that each watch received all events from
// its start on, in order and once. The watchers must have received the last write.
func (h *history) check(report linear.Reporter) {
	h.mu.Lock()
	defer h.mu.Unlock()
	events := slices.SortedFunc(maps.Values(h.events), func(a, b harness.Event) int {
		return cmp.Compare(a.Revision, b.Revision)
	})
	revisions := slices.Sorted(maps.Keys(h.events))
	for _, w := range h.watches {
		first, _ := slices.BinarySearch(revisions, w.start)
		for i, received := range w.revisions {
			if first+i == len(revisions) || revisions[first+i] != received {
				report.Errorf("%s, started at revision %d, skipped or repeated an event: it received %v",
					w.watcher, w.start, w.revisions[max(0, i-3):i+1])
				break
			}
		}
	}
	settled := linear.Settle(report, h.operations, events)
	linear.CheckOrder(report, settled, events)
	linear.Search(report, settled)
}
