package stress

import (
	"cmp"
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

// watch follows the keys of the history from a revision until ctx ends or the server cancels the watch. It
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
		events := eventsOf(response)
		r.history.addEvents(&r.violations, record, events)
		for _, event := range events {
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

func eventsOf(response clientv3.WatchResponse) (events []harness.Event) {
	for _, e := range response.Events {
		events = append(events, harness.Event{Revision: e.Kv.ModRevision, Deleted: e.Type == clientv3.EventTypeDelete,
			Key: string(e.Kv.Key), Value: string(e.Kv.Value), Version: e.Kv.Version})
	}
	return events
}

// completeHistory records all events up to the current revision, and returns that revision. The keys do not show when the
// last deletion happened, so it watches until an event or a progress notification has reached the revision.
func (r *run) completeHistory(ctx context.Context) (int64, error) {
	current, err := r.admin.Get(ctx, objectKey(0), clientv3.WithCountOnly())
	if err != nil {
		return 0, err
	}
	revision, next := current.Header.Revision, r.history.newest.Load()+1
	if next > revision {
		return revision, nil
	}
	watcher := clientv3.NewWatcher(r.admin)
	defer watcher.Close()
	record := r.history.addWatch("the watcher that completes the history", next)
	responses := watcher.Watch(ctx, linear.Prefix, clientv3.WithPrefix(), clientv3.WithRev(next))
	for ticks := time.Tick(4 * pollInterval); r.history.newest.Load() < revision; {
		select {
		case <-ticks:
			_ = watcher.RequestProgress(ctx) // a watcher that is behind gets no answer, so the request is repeated
		case response, isOpen := <-responses:
			if !isOpen || response.Err() != nil {
				return 0, fmt.Errorf("watching up to revision %d: %w", revision, cmp.Or(response.Err(), errWatchClosed))
			}
			r.history.addEvents(&r.violations, record, eventsOf(response))
			if response.IsProgressNotify() {
				raiseTo(&r.history.newest, response.Header.Revision)
			}
		}
	}
	return revision, nil
}
