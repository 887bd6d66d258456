package checker

import (
	"strings"
	"testing"
)

func TestLedgerFindsEachViolation(t *testing.T) {
	all, nothing := revisions{"a": 2, "b": 3, "c": 4}, func(*ledger) {}
	restore := func(source int64) func(*ledger) {
		return func(l *ledger) { l.expectRestore(source); l.compact(100) }
	}
	for _, c := range []struct {
		name   string
		event  func(*ledger)
		stored revisions
		want   string
	}{
		{"intact", nothing, all, ""},
		{"lost write", nothing, revisions{"a": 2, "c": 4}, "lost the write of b"},
		{"write applied twice", nothing, revisions{"a": 2, "b": 3, "c": 5}, "lost the write of c"},
		{"event without a write", func(l *ledger) { l.receive("d", 5) }, all, "lost the write of d"},
		{"missed event", func(l *ledger) { delete(l.watched, "b") }, all, "missed b"},
		{"repeated event", func(l *ledger) { l.receive("c", 4) }, all, "revision 4 after 4"},
		{"unannounced restore", func(l *ledger) { l.compact(100) }, all, "missed the events"},
		{"lost lease", func(l *ledger) { l.loseLease(7, 0) }, all, "lost the lease 7"},
		{"restore", restore(3), revisions{"a": 2, "b": 3}, ""},
		{"incomplete restore", restore(3), revisions{"a": 2}, "lost the write of b"},
	} {
		l := newLedger()
		for _, key := range []string{"a", "b", "c"} {
			l.acknowledge(key, all[key])
			l.receive(key, all[key])
		}
		c.event(l)
		horizon, err := l.horizon()
		l.compare("m1", c.stored, horizon)
		if got := strings.Join(l.violations, "; "); err != nil || !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s: got %q (%v), want %q", c.name, got, err, c.want)
		}
	}
}
