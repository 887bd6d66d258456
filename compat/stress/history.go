package stress

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"quorate/compat/harness"
	"quorate/compat/linear"
)

// A history has everything that clients learned about the keys under linear.Prefix. The members cannot be asked
// for it afterwards because of compactions, so the order of writes is the union of what the watchers
// received.
type history struct {
	newest atomic.Int64 // the highest revision that any watcher has received, as an event or as progress

	mu         sync.Mutex
	operations []linear.Operation
	events     map[int64][]harness.Event
	last       map[string]harness.Event // by key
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

// addEvents records the events of one response, which never splits a revision.
func (h *history) addEvents(report linear.Reporter, w *watchRecord, events []harness.Event) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.events == nil {
		h.events, h.last = map[int64][]harness.Event{}, map[string]harness.Event{}
	}
	for len(events) > 0 {
		revision, count := events[0].Revision, 0
		for ; count < len(events) && events[count].Revision == revision; count++ {
			if e := events[count]; h.last[e.Key].Revision < revision {
				h.last[e.Key] = e
			}
		}
		if other, ok := h.events[revision]; ok && !slices.Equal(other, events[:count]) {
			report.Errorf("%s received %+v, but another watcher received %+v", w.watcher, events[:count], other)
		}
		h.events[revision], events = events[:count], events[count:]
		w.revisions = append(w.revisions, revision)
		raiseTo(&h.newest, revision)
	}
}

func (h *history) lastEvent(key string) harness.Event {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.last[key]
}

// check requires that the operations are linearizable, and that each watch received all events from
// its start on, in order and once. The watchers must have received the last write.
func (h *history) check(report linear.Reporter, seen *cases) {
	h.mu.Lock()
	defer h.mu.Unlock()
	revisions := slices.Sorted(maps.Keys(h.events))
	var events []harness.Event
	for _, revision := range revisions {
		events = append(events, h.events[revision]...)
	}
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
	unanswered := 0
	for _, o := range h.operations {
		if o.Back == linear.Forever {
			unanswered++
		}
	}
	dropped := len(h.operations) - len(settled)
	seen.add(unansweredDropped, dropped)
	seen.add(unansweredApplied, unanswered-dropped)
}
