package stress

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// Writers, readers and listers send at a fixed rate without waiting for earlier responses. Both
// products therefore get the same number of requests, whether they fail early or late.
const (
	writeInterval  = 500 * time.Millisecond
	readInterval   = 500 * time.Millisecond
	listInterval   = 3 * time.Second
	requestTimeout = 7 * time.Second // the time after which etcd itself gives up on a proposal
)

const (
	objectPrefix = "objects/"
	objectCount  = 128
	objectBytes  = 2600
	pageObjects  = 50
)

// A route is a connection that stays open for an entire run: to one member, to all, or to a proxy or balancer.
type route struct {
	*clientv3.Client
	id   int
	name string
}

func (r *run) startClients() {
	for _, via := range r.routes {
		r.every(writeInterval, "writer", via, failedWrites, func(ctx context.Context) error {
			return r.write(ctx, via)
		})
		r.every(readInterval, "reader", via, failedReads, func(ctx context.Context) error {
			return r.read(ctx, via)
		})
		r.every(listInterval, "lister", via, failedReads, func(ctx context.Context) error {
			return r.list(ctx, via.Client, 0)
		})
		r.every(listInterval, "pager", via, failedReads, func(ctx context.Context) error {
			return r.list(ctx, via.Client, pageObjects)
		})
		r.every(listInterval, "reader of old revisions", via, failedReads, func(ctx context.Context) error {
			return r.readOldest(ctx, via)
		})
		r.startWatchers(via)
		r.startLeaseClients(via)
	}
	r.startRoamers()
	shared := r.routes[len(r.Members)]
	r.every(listInterval, "granter of long leases", shared, failedWrites, func(ctx context.Context) error {
		_, err := shared.Grant(ctx, longLeaseSeconds)
		return err
	})
}

// every sends a request at a fixed rate until the clients are stopped.
func (r *run) every(interval time.Duration, role string, via route, failures measure,
	request func(context.Context) error) {
	p := r.newProbe(role, via)
	r.requests.Go(func() {
		sleep(r.sending, randomDelay(interval))
		for ; r.sending.Err() == nil; sleep(r.sending, interval) {
			r.requests.Go(func() {
				tally, begun := r.tally(), r.now()
				ctx, cancel := context.WithTimeout(r.ctx, requestTimeout)
				defer cancel()
				err := request(ctx)
				tally.count(failures, err)
				p.failed(err)
				if err == nil {
					p.served(begun)
				}
			})
		}
	})
}

func randomDelay(limit time.Duration) time.Duration { return time.Duration(rand.Int63n(int64(limit))) }

// readOldest reads at the oldest revision that no client has asked to remove.
func (r *run) readOldest(ctx context.Context, via route) error {
	revision := max(1, r.compacted.Load())
	_, err := via.Get(ctx, objectKey(0), clientv3.WithRev(revision), clientv3.WithKeysOnly())
	if !errors.Is(err, rpctypes.ErrCompacted) {
		return err
	}
	if r.compacted.Load() <= revision {
		r.violations.Errorf("revision %d was compacted, although no client requested that", revision)
	}
	return nil
}

func objectKey(i int) string { return fmt.Sprintf("%s%04d", objectPrefix, i) }

var objectValues = func() (values [objectCount]string) {
	for i := range values {
		values[i] = strings.Repeat(fmt.Sprintf("%04d", i), objectBytes/4)
	}
	return values
}()

// createObjects writes the keys that are listed. They never change.
func createObjects(ctx context.Context, client *clientv3.Client) error {
	var puts []clientv3.Op
	for i, value := range objectValues {
		puts = append(puts, clientv3.OpPut(objectKey(i), value))
	}
	_, err := client.Txn(ctx).Then(puts...).Commit()
	return err
}

// list reads and verifies all objects: at once if limit is 0, else in pages of one revision.
func (r *run) list(ctx context.Context, client *clientv3.Client, limit int64) error {
	from, revision, count := objectPrefix, int64(0), 0
	for more := true; more; {
		page, err := client.Get(ctx, from, clientv3.WithRange(clientv3.GetPrefixRangeEnd(objectPrefix)),
			clientv3.WithLimit(limit), clientv3.WithRev(revision))
		if err != nil {
			return err
		}
		for _, kv := range page.Kvs {
			if count == objectCount || string(kv.Key) != objectKey(count) ||
				string(kv.Value) != objectValues[count] {
				r.violations.Errorf("a list has %s=%.20q at position %d", kv.Key, kv.Value, count)
				return nil
			}
			from, count = string(kv.Key)+"\x00", count+1
		}
		if revision == 0 {
			revision = page.Header.Revision
		}
		more = page.More
	}
	if count != objectCount {
		r.violations.Errorf("a list has %d of %d keys", count, objectCount)
	}
	return nil
}
