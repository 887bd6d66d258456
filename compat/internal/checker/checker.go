// Package checker is an application that writes, watches and holds leases, and verifies that it loses none of them.
//
// Unlike harness.Load, it needs no history of the members, so it works through compactions and a restore.
package checker

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	writeInterval   = 100 * time.Millisecond
	reopenInterval  = 500 * time.Millisecond
	requestTimeout  = 3 * time.Second
	leaseCount      = 12
	leaseSeconds    = 20
	renewalInterval = time.Second
)

// A Checker runs until its process ends.
type Checker struct {
	config   clientv3.Config
	client   *clientv3.Client
	prefix   string
	ledger   *ledger
	renewals atomic.Int64
	// longestPause is the longest time between two acknowledged writes.
	longestPause atomic.Int64
}

// Start fails unless the cluster serves requests.
func Start(config clientv3.Config) (*Checker, error) {
	client, err := clientv3.New(config)
	if err != nil {
		return nil, err
	}
	c := &Checker{config: config, client: client, prefix: "checker/" + rand.Text()[:6] + "/", ledger: newLedger()}
	var leases []clientv3.LeaseID
	for number := range leaseCount {
		granted, err := within(func(ctx context.Context) (*clientv3.LeaseGrantResponse, error) {
			return client.Grant(ctx, leaseSeconds)
		})
		if err == nil {
			err = c.put(fmt.Sprint("lease", number), clientv3.WithLease(granted.ID))
		}
		if err != nil {
			return nil, errors.Join(err, client.Close())
		}
		leases = append(leases, granted.ID)
	}
	go c.watch(c.ledger.acknowledged[c.prefix+"lease0"])
	go c.write()
	go c.renew(leases)
	return c, nil
}

// ExpectRestore announces a restore from a source that has all writes up to a revision. Later writes may then be
// lost, until the watch learns of the restore.
func (c *Checker) ExpectRestore(revision int64) { c.ledger.expectRestore(revision) }

func within[T any](request func(context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	return request(ctx)
}

func (c *Checker) put(name string, options ...clientv3.OpOption) error {
	key := c.prefix + name
	response, err := within(func(ctx context.Context) (*clientv3.PutResponse, error) {
		return c.client.Put(ctx, key, key, options...)
	})
	if err == nil {
		c.ledger.acknowledge(key, response.Header.Revision)
	}
	return err
}

func (c *Checker) write() {
	for number, last := 0, time.Now(); ; number++ {
		// A write that fails may or may not have happened. If it has, the watch must report it.
		if c.put(fmt.Sprint(number)) == nil {
			c.longestPause.Store(max(c.longestPause.Load(), int64(time.Since(last))))
			last = time.Now()
		}
		time.Sleep(writeInterval)
	}
}

// watch opens a new watch whenever one ends, as it does if a restarted member no longer knows the client's token.
func (c *Checker) watch(next int64) {
	for ; ; time.Sleep(reopenInterval) {
		for response := range c.client.Watch(context.Background(), c.prefix, clientv3.WithPrefix(), clientv3.WithRev(next)) {
			if response.CompactRevision != 0 {
				next = response.CompactRevision
				c.ledger.compact(next)
			}
			for _, event := range response.Events {
				next = event.Kv.ModRevision + 1
				c.ledger.receive(string(event.Kv.Key), event.Kv.ModRevision)
			}
		}
	}
}

// renew keeps the leases alive. All share one stream, because the client logs in for each stream. As in etcd's
// client, no renewal waits for the response to another.
func (c *Checker) renew(leases []clientv3.LeaseID) {
	confirmed := map[int64]time.Time{}
	for _, lease := range leases {
		confirmed[int64(lease)] = time.Now()
	}
	for ; ; time.Sleep(reopenInterval) {
		ctx, cancel := context.WithCancel(context.Background())
		timeout := time.AfterFunc(requestTimeout, cancel)
		stream, err := pb.NewLeaseClient(c.client.ActiveConnection()).LeaseKeepAlive(ctx)
		for err == nil {
			if err = c.renewEach(stream, timeout, confirmed); err == nil {
				time.Sleep(renewalInterval)
			}
		}
		cancel()
	}
}

// renewEach updates the time at which each lease was last confirmed, and forgets the leases that have ended.
func (c *Checker) renewEach(stream pb.Lease_LeaseKeepAliveClient, timeout *time.Timer, confirmed map[int64]time.Time) error {
	for id := range confirmed {
		if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: id}); err != nil {
			return err
		}
	}
	for range len(confirmed) {
		timeout.Reset(renewalInterval + requestTimeout)
		response, err := stream.Recv()
		if err != nil {
			return err
		}
		if response.TTL > 0 {
			confirmed[response.ID] = time.Now()
			c.renewals.Add(1)
		} else {
			c.ledger.loseLease(response.ID, time.Since(confirmed[response.ID]))
			delete(confirmed, response.ID)
		}
	}
	return nil
}
