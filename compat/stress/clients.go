package stress

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"strings"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/linear"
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
	// Many registers keep the number of concurrent operations on each small enough for the search.
	registerCount = 48
	objectPrefix  = "objects/"
	objectCount   = 128
	objectBytes   = 2600
	pageObjects   = 50
)

// A route is a connection that stays open for an entire run: to one member, to all, or to a proxy or balancer.
type route struct {
	*clientv3.Client
	id   int
	name string
}

func (r *run) startClients() {
	for _, via := range r.routes {
		// The last value seen in each register, for compare-and-swap.
		known := make([]atomic.Value, registerCount)
		r.every(writeInterval, "writer", via, failedWrites, func(ctx context.Context) error {
			return r.write(ctx, via, known)
		})
		r.every(readInterval, "reader", via, failedReads, func(ctx context.Context) error {
			return r.read(ctx, via, known)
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
	shared := r.routes[clusterSize]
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

func (r *run) newOperation(via route, kind byte) (linear.Operation, int) {
	register := rand.Intn(registerCount)
	key := fmt.Sprint(linear.Prefix, register)
	return linear.Operation{Client: via.id, Kind: kind, Key: key, Call: r.now()}, register
}

// write puts a unique value, which starts with the time of the call. Every third write is a
// compare-and-swap.
func (r *run) write(ctx context.Context, via route, known []atomic.Value) error {
	o, register := r.newOperation(via, 'w')
	o.Value = fmt.Sprintf("%d %d", o.Call, r.writes.Add(1))
	var err error
	if expected, _ := known[register].Load().(string); expected != "" && rand.Intn(3) == 0 {
		o.Kind, o.Expected = 'c', expected
		var response *clientv3.TxnResponse
		response, err = via.Txn(ctx).If(clientv3.Compare(clientv3.Value(o.Key), "=", expected)).
			Then(clientv3.OpPut(o.Key, o.Value)).Commit()
		if err == nil {
			o.Revision, o.Swapped = response.Header.Revision, response.Succeeded
		}
	} else {
		var response *clientv3.PutResponse
		if response, err = via.Put(ctx, o.Key, o.Value); err == nil {
			o.Revision = response.Header.Revision
		}
	}
	o.Back = linear.Forever
	if err == nil {
		o.Back = r.now()
		known[register].Store(o.Value)
		r.progress(writeGap)
	}
	if errors.Is(err, rpctypes.ErrNoSpace) {
		r.writesOverQuota.Add(1)
	}
	r.history.addOperation(o)
	return err
}

func (r *run) read(ctx context.Context, via route, known []atomic.Value) error {
	o, register := r.newOperation(via, 'r')
	response, err := via.Get(ctx, o.Key)
	if err != nil {
		return err
	}
	o.Back, o.Revision = r.now(), response.Header.Revision
	if len(response.Kvs) > 0 {
		o.Value = string(response.Kvs[0].Value)
	}
	known[register].Store(o.Value)
	r.history.addOperation(o)
	return nil
}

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
