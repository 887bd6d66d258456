package stress

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const leaseKeyPrefix = "held/"

// A ledger checks that no lease ends before a confirmed TTL has passed. The TTL counts from before the request was sent,
// and an end counts from when a client learned of it. A slow machine can therefore hide an early end, but cannot
// cause a false report, and the check needs no tolerance.
type ledger struct {
	mu      sync.Mutex
	records map[clientv3.LeaseID]*leaseRecord
}

type leaseRecord struct{ deadlines, ends []claim }

// A claim is a member's statement that a lease lasts until a time, or has ended by then.
type claim struct {
	at   time.Duration
	text string
	// renewal is the request that got this answer. It is nil for a grant or a deletion, which come from the log.
	renewal *span
}

func byTime(a, b claim) int { return cmp.Compare(a.at, b.at) }

// record requires the lock.
func (l *ledger) record(lease clientv3.LeaseID) *leaseRecord {
	if l.records == nil {
		l.records = map[clientv3.LeaseID]*leaseRecord{}
	}
	if l.records[lease] == nil {
		l.records[lease] = &leaseRecord{}
	}
	return l.records[lease]
}

func (l *ledger) confirm(lease clientv3.LeaseID, sent time.Duration, seconds int64, confirmer string, renewal *span) {
	l.mu.Lock()
	defer l.mu.Unlock()
	record := l.record(lease)
	record.deadlines = append(record.deadlines, claim{sent + time.Duration(seconds)*time.Second, confirmer, renewal})
}

func (l *ledger) end(lease clientv3.LeaseID, at time.Duration, sign string, renewal *span) {
	l.mu.Lock()
	defer l.mu.Unlock()
	record := l.record(lease)
	record.ends = append(record.ends, claim{at, sign, renewal})
}

// deadline returns the latest deadline of a lease that was granted.
func (l *ledger) deadline(lease clientv3.LeaseID) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.MaxFunc(l.record(lease).deadlines, byTime).at
}

// ends counts the leases whose end a client has seen.
func (l *ledger) ends() (count int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, record := range l.records {
		if len(record.ends) > 0 {
			count++
		}
	}
	return count
}

// earlyEnds describes the leases that ended early. It ignores the answers to renewals that overlap the excused periods.
func (l *ledger) earlyEnds(excused spans) (texts []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	binding := func(claims []claim) []claim {
		return slices.DeleteFunc(slices.Clone(claims), func(c claim) bool {
			return c.renewal != nil && excused.overlap(*c.renewal)
		})
	}
	for lease, record := range l.records {
		deadlines, ends := binding(record.deadlines), binding(record.ends)
		if len(deadlines) == 0 || len(ends) == 0 {
			continue
		}
		if deadline, end := slices.MaxFunc(deadlines, byTime), slices.MinFunc(ends, byTime); end.at < deadline.at {
			texts = append(texts, fmt.Sprintf("lease %x ended %s before the TTL that %s confirmed: %s %.1f s into the run",
				lease, deadline.at-end.at, deadline.text, end.text, end.at.Seconds()))
		}
	}
	return texts
}

// grantWithKey grants a lease, and attaches a key to it as a lock does. Renewals need not wait for the key.
func (r *run) grantWithKey(via route, seconds int64) (clientv3.LeaseID, error) {
	lease, err := r.grant(via, seconds)
	if err == nil {
		r.background.Go(func() {
			_ = retry(r.ctx, func(ctx context.Context) error {
				_, err := via.Put(ctx, fmt.Sprintf("%s%x", leaseKeyPrefix, lease), "", clientv3.WithLease(lease))
				return ignore(err, rpctypes.ErrLeaseNotFound)
			})
		})
	}
	return lease, err
}

// watchLeaseKeys records the deletion of each such key, which is the event that gives a lock to its next holder.
func (r *run) watchLeaseKeys(via route) {
	for ; r.ctx.Err() == nil; sleep(r.ctx, retryInterval) {
		watcher := clientv3.NewWatcher(via.Client) // a new stream gets a new token
		for response := range watcher.Watch(r.ctx, leaseKeyPrefix, clientv3.WithPrefix(), clientv3.WithFilterPut()) {
			for _, e := range response.Events {
				var lease clientv3.LeaseID
				_, err := fmt.Sscanf(string(e.Kv.Key), leaseKeyPrefix+"%x", &lease)
				r.mustSucceed("parsing the key of a lease", err)
				r.leases.end(lease, r.now(), via.name+" deleted its key", nil)
			}
		}
		watcher.Close()
	}
}
