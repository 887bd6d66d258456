package stress

import (
	"context"
	"errors"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/linear"
)

const (
	// A resuming watcher closes its watch after this time, and falls behind during the pause.
	resumeInterval = 3 * time.Second
	resumePause    = 500 * time.Millisecond
)

var errWatchClosed = errors.New("the watch ended without an error")

func (r *run) startWatchers(via route) {
	steady, resuming := r.newProbe("watcher", via), r.newProbe("resuming watcher", via)
	r.background.Go(func() {
		for next := int64(1); r.ctx.Err() == nil; sleep(r.ctx, resumePause) {
			next = r.watch(r.ctx, via, steady, next)
		}
	})
	r.background.Go(func() {
		for next := int64(1); r.ctx.Err() == nil; sleep(r.ctx, resumePause) {
			ctx, cancel := context.WithTimeout(r.ctx, resumeInterval)
			next = r.watch(ctx, via, resuming, next)
			cancel()
		}
	})
}

// watch follows the registers from a revision until ctx ends or the server cancels the watch. It
// returns the revision at which to resume. The client library itself resumes after a lost connection.
func (r *run) watch(ctx context.Context, via route, p *probe, next int64) int64 {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// Never start before a known compaction: the resulting cancellation would be wrongly blamed on the server.
	next = max(next, r.compacted.Load())
	record := r.history.addWatch(p.name, next)
	// Use a separate stream, so that a new watch also gets a new token.
	watcher := clientv3.NewWatcher(via.Client)
	defer watcher.Close()
	cause := errWatchClosed
	responses := watcher.Watch(ctx, linear.Prefix, clientv3.WithPrefix(), clientv3.WithRev(next))
	for response := range responses {
		if err := response.Err(); err != nil {
			if response.CompactRevision > r.compacted.Load() {
				r.violations.Errorf("%s met a compaction at %d that no client requested", p.name, response.CompactRevision)
			}
			cause, next = err, max(next, response.CompactRevision)
			break
		}
		for _, e := range response.Events {
			event := harness.Event{Revision: e.Kv.ModRevision, Deleted: e.Type == clientv3.EventTypeDelete,
				Key: string(e.Kv.Key), Value: string(e.Kv.Value), Version: e.Kv.Version}
			r.history.addEvent(&r.violations, record, event)
			next = event.Revision + 1
			var written time.Duration
			if _, err := fmt.Sscan(event.Value, &written); err == nil {
				p.served(written)
			}
		}
	}
	// The end of the run closes the connection, possibly before it has cancelled ctx.
	if ctx.Err() == nil && r.ctx.Err() == nil {
		r.tally().count(watchesCanceled, cause)
		p.failed(cause)
	}
	return next
}

// awaitWatchers waits until some watcher has received all writes to registers so far, and returns
// the current revision.
func (r *run) awaitWatchers(ctx context.Context) (int64, error) {
	last, err := r.admin.Get(ctx, linear.Prefix, clientv3.WithLastRev()...)
	if err != nil {
		return 0, err
	}
	for len(last.Kvs) > 0 && r.history.newest.Load() < last.Kvs[0].ModRevision {
		if !sleep(ctx, pollInterval) {
			return 0, fmt.Errorf("no watcher has received revision %d", last.Kvs[0].ModRevision)
		}
	}
	return last.Header.Revision, nil
}
