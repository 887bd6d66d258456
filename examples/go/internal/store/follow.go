package store

import (
	"context"
	"errors"
	"iter"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// Keys holds the keys under a prefix, by their names without the prefix.
type Keys map[string]*mvccpb.KeyValue

// Follow yields the keys under a prefix, at first and after each change, until ctx ends. The second
// value is true if a compaction has removed changes, so that the keys had to be read again. The map
// is valid until the next iteration.
func Follow(ctx context.Context, client *clientv3.Client, prefix string) iter.Seq2[Keys, bool] {
	return func(yield func(Keys, bool) bool) {
		for missed := false; ; missed = true {
			all, err := Retry(ctx, func(ctx context.Context) (*clientv3.GetResponse, error) {
				return client.Get(ctx, prefix, clientv3.WithPrefix())
			})
			if err != nil {
				return
			}
			keys := Keys{}
			for _, kv := range all.Kvs {
				keys[strings.TrimPrefix(string(kv.Key), prefix)] = kv
			}
			if !yield(keys, missed) {
				return
			}
			for events := range Changes(ctx, client, prefix, all.Header.Revision) {
				for _, event := range events {
					name := strings.TrimPrefix(string(event.Kv.Key), prefix)
					if event.Type == clientv3.EventTypeDelete {
						delete(keys, name)
					} else {
						keys[name] = event.Kv
					}
				}
				if !yield(keys, false) {
					return
				}
			}
		}
	}
}

// Changes yields every change under a prefix after a revision. The events of one transaction are
// one change. It ends with ctx, or when the next change may have been compacted.
func Changes(ctx context.Context, client *clientv3.Client, prefix string, after int64) iter.Seq[[]*clientv3.Event] {
	return func(yield func([]*clientv3.Event) bool) {
		// A member without a leader ends the watch, instead of staying silent.
		ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(ctx))
		defer cancel()
		for {
			err := errors.New("the watch has ended")
			for response := range client.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithRev(after+1)) {
				events, first := response.Events, 0
				for i, event := range events {
					after = event.Kv.ModRevision
					if i+1 < len(events) && events[i+1].Kv.ModRevision == after {
						continue
					}
					if !yield(events[first : i+1]) {
						return
					}
					first = i + 1
				}
				if response.Err() != nil {
					err = response.Err()
				}
			}
			if errors.Is(err, rpctypes.ErrCompacted) || !pauseAfter(ctx, err) {
				return
			}
		}
	}
}
