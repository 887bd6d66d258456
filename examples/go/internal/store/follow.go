package store

import (
	"context"
	"errors"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// Follow shows the values under a prefix, at first and after each change, until a refusal or the end
// of ctx, which is no error. missed is true if a compaction has removed changes, so that the keys had
// to be read again. The map is valid until show returns.
func Follow(ctx context.Context, client *clientv3.Client, prefix string, show func(values map[string]string, missed bool)) (err error) {
	defer func() {
		if ctx.Err() != nil {
			err = nil
		}
	}()
	for missed := false; ; missed = true {
		all, err := Do(ctx, client, clientv3.OpGet(prefix, clientv3.WithPrefix()))
		if err != nil {
			return err
		}
		values := map[string]string{}
		for _, kv := range all.Get().Kvs {
			values[strings.TrimPrefix(string(kv.Key), prefix)] = string(kv.Value)
		}
		show(values, missed)
		apply := func(events []*clientv3.Event) bool {
			for i, event := range events {
				name := strings.TrimPrefix(string(event.Kv.Key), prefix)
				if event.Type == clientv3.EventTypeDelete {
					delete(values, name)
				} else {
					values[name] = string(event.Kv.Value)
				}
				// The events of one transaction share a revision, and are shown together.
				if i+1 == len(events) || events[i+1].Kv.ModRevision != event.Kv.ModRevision {
					show(values, false)
				}
			}
			return true
		}
		if err := watch(ctx, client, all.Get().Header.Revision, apply, prefix, clientv3.WithPrefix()); err != nil {
			return err
		}
	}
}

// watch passes on the events after a revision, until handle returns false or the next event may have
// been compacted.
func watch(ctx context.Context, client *clientv3.Client, after int64, handle func([]*clientv3.Event) bool,
	key string, options ...clientv3.OpOption) error {
	// A member without a leader ends the watch, instead of staying silent.
	ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(ctx))
	defer cancel()
	for {
		err := errors.New("the watch has ended")
		for response := range client.Watch(ctx, key, append(options, clientv3.WithRev(after+1))...) {
			if events := response.Events; len(events) > 0 {
				if after = events[len(events)-1].Kv.ModRevision; !handle(events) {
					return nil
				}
			}
			if response.Err() != nil {
				err = response.Err()
			}
		}
		if errors.Is(err, rpctypes.ErrCompacted) {
			return nil
		} else if err := pauseAfter(ctx, err); err != nil {
			return err
		}
	}
}
