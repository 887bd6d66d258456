package harness

import (
	"context"
	"fmt"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const uniquePrefix = "unique/"

// UniqueWrites puts a new key each time, so the version of a key is the number of times that its write was applied.
// One value serves one cluster.
type UniqueWrites struct {
	mu           sync.Mutex
	sent         int
	acknowledged []string
}

// Put writes a new key. It does not retry.
func (w *UniqueWrites) Put(ctx context.Context, client *clientv3.Client) error {
	w.mu.Lock()
	w.sent++
	key := fmt.Sprint(uniquePrefix, w.sent)
	w.mu.Unlock()
	_, err := client.Put(ctx, key, "v")
	if err == nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.acknowledged = append(w.acknowledged, key)
	}
	return err
}

// Check describes the writes that were applied more than once, or acknowledged and lost. No Put may be in progress.
func (w *UniqueWrites) Check(ctx context.Context, client *clientv3.Client) (violations []string, err error) {
	response, err := client.Get(ctx, uniquePrefix, clientv3.WithPrefix())
	if err != nil {
		return nil, err
	}
	var repeated, lost []string
	exists := map[string]bool{}
	for _, kv := range response.Kvs {
		exists[string(kv.Key)] = true
		if kv.Version != 1 {
			repeated = append(repeated, string(kv.Key))
		}
	}
	for _, key := range w.acknowledged {
		if !exists[key] {
			lost = append(lost, key)
		}
	}
	for what, keys := range map[string][]string{"applied more than once": repeated, "acknowledged and lost": lost} {
		if len(keys) > 0 {
			violations = append(violations, fmt.Sprintf("%d writes were %s, such as %s", len(keys), what, keys[0]))
		}
	}
	return violations, nil
}
