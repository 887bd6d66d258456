package examples

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// A history is every change of the store. It accepts only the next revision, so it has no gaps.
type history struct {
	mu     sync.Mutex
	last   int64
	events []*clientv3.Event
	keys   keys
}

// keys is the content of the store, or of a part of it.
type keys map[string]*mvccpb.KeyValue

func (k keys) apply(event *clientv3.Event) {
	if event.Type == clientv3.EventTypeDelete {
		delete(k, string(event.Kv.Key))
	} else {
		k[string(event.Kv.Key)] = event.Kv
	}
}

func newHistory() *history { return &history{last: 1, keys: keys{}} }

// record watches one member until ctx ends. All members are watched, so that no fault delays the history.
func (h *history) record(ctx context.Context, client *clientv3.Client) {
	for ; ctx.Err() == nil; time.Sleep(pollInterval) {
		for response := range client.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(h.revision()+1)) {
			h.mu.Lock()
			for _, events := range byRevision(response.Events) {
				if events[0].Kv.ModRevision == h.last+1 {
					h.last, h.events = h.last+1, append(h.events, events...)
					for _, event := range events {
						h.keys.apply(event)
					}
				}
			}
			h.mu.Unlock()
		}
	}
}

func byRevision(events []*clientv3.Event) (groups [][]*clientv3.Event) {
	for i, event := range events {
		if i == 0 || event.Kv.ModRevision != events[i-1].Kv.ModRevision {
			groups = append(groups, nil)
		}
		groups[len(groups)-1] = append(groups[len(groups)-1], event)
	}
	return groups
}

func (h *history) revision() int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.last
}

// under returns the changes under some prefixes, in order.
func (h *history) under(prefixes ...string) (found []*clientv3.Event) {
	h.mu.Lock()
	events := h.events
	h.mu.Unlock()
	for _, event := range events {
		if slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(string(event.Kv.Key), p) }) {
			found = append(found, event)
		}
	}
	return found
}

// live returns the keys that exist under a prefix.
func (h *history) live(prefix string) (found []*mvccpb.KeyValue) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for key, kv := range h.keys {
		if strings.HasPrefix(key, prefix) {
			found = append(found, kv)
		}
	}
	return found
}

// get returns a key, or nil. The getters of a KeyValue accept nil.
func (h *history) get(key string) *mvccpb.KeyValue {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.keys[key]
}
