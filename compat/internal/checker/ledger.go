package checker

import (
	"fmt"
	"slices"
	"sync"
	"time"
)

// violationsMax bounds the report. The first violation already fails a test.
const violationsMax = 20

// revisions holds the revision at which each key was written. No key is written twice.
type revisions map[string]int64

// ledger records what the cluster has promised and reported, and decides which guarantees it has broken.
type ledger struct {
	mu                    sync.Mutex
	acknowledged, watched revisions
	// The newest revision that is known to be committed, and the newest one that the watch has received.
	committedTo, watchedTo int64
	// A restore may discard the writes after its source's revision. restoredAt is 0 until the watch has noticed it.
	source, restoredAt int64
	violations         []string
}

func newLedger() *ledger { return &ledger{acknowledged: revisions{}, watched: revisions{}} }

// violate needs the lock.
func (l *ledger) violate(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); len(l.violations) < violationsMax && !slices.Contains(l.violations, text) {
		l.violations = append(l.violations, text)
	}
}

func (l *ledger) acknowledge(key string, revision int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.acknowledged[key], l.committedTo = revision, max(l.committedTo, revision)
}

func (l *ledger) receive(key string, revision int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if revision <= l.watchedTo {
		l.violate("the watch received revision %d after %d", revision, l.watchedTo)
	}
	l.watched[key], l.watchedTo, l.committedTo = revision, revision, max(l.committedTo, revision)
}

func (l *ledger) loseLease(id int64, sinceRenewal time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.violate("lost the lease %x, %s after its last renewal", id, sinceRenewal.Round(time.Second))
}

// expectRestore announces a restore, at most one, from a source that has all writes up to a revision.
func (l *ledger) expectRestore(source int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.source = source
}

// compact records that the watch must skip to a revision, which only a restore may cause.
func (l *ledger) compact(revision int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.source == 0 || l.restoredAt != 0 {
		l.violate("the watch missed the events between revisions %d and %d", l.watchedTo, revision)
		return
	}
	l.restoredAt = revision
}

func (l *ledger) isDiscarded(revision int64) bool {
	return l.source < revision && revision < l.restoredAt
}

// horizon returns the revision that every later linearizable read must include.
func (l *ledger) horizon() (int64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.source != 0 && l.restoredAt == 0 {
		return 0, fmt.Errorf("the watch has not noticed the restore of revision %d", l.source)
	}
	return l.committedTo, nil
}

// compare checks the keys that a member returned after a call of horizon.
func (l *ledger) compare(member string, stored revisions, horizon int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, record := range []revisions{l.acknowledged, l.watched} {
		for key, revision := range record {
			if revision <= horizon && !l.isDiscarded(revision) && stored[key] != revision {
				l.violate("%s lost the write of %s at revision %d", member, key, revision)
			}
		}
	}
	for key, revision := range stored {
		if revision <= l.watchedTo && !l.isDiscarded(revision) && l.watched[key] != revision {
			l.violate("the watch missed %s at revision %d", key, revision)
		}
	}
}

func (l *ledger) hasWatched(revision int64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.watchedTo >= revision
}
