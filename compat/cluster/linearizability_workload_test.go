package cluster

import (
	"context"
	"fmt"
	"math/rand"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/linear"
)

// registers is a workload of reads, writes and compare-and-swaps on a few keys, whose history must be linearizable.
// Each client uses only one member, so that every member receives requests during every fault.
type registers struct {
	begun time.Time
	stop  context.CancelFunc
	done  sync.WaitGroup
	acks  []atomic.Int64 // the number of acknowledged writes of each client

	mu      sync.Mutex
	history []linear.Operation
}

const registerKeys = 6

// registerTimeout is the timeout of one call. The outcome of a call that timed out is unknown.
const registerTimeout = 2500 * time.Millisecond

// startRegisters starts one client per member.
func startRegisters(c *harness.Cluster, seed int64) *registers {
	ctx, cancel := context.WithCancel(context.Background())
	r := &registers{begun: time.Now(), stop: cancel, acks: make([]atomic.Int64, len(c.Members))}
	for i, m := range c.Members {
		client := c.ClientOf(m)
		r.done.Go(func() { r.work(ctx, i, client, rand.New(rand.NewSource(seed*100+int64(i)))) })
	}
	return r
}

func (r *registers) work(ctx context.Context, id int, client *clientv3.Client, random *rand.Rand) {
	known := make([]string, registerKeys) // the last value that this client saw in each register
	for i := 0; ctx.Err() == nil; i++ {
		at := random.Intn(registerKeys)
		o := linear.Operation{Client: id, Key: fmt.Sprintf("%s%d", linear.Prefix, at), Value: fmt.Sprintf("%d.%d", id, i)}
		call, cancel := context.WithTimeout(context.Background(), registerTimeout)
		var err error
		o.Call = time.Since(r.begun)
		switch n := random.Intn(10); {
		case n < 4:
			o.Kind, o.Value = 'r', ""
			var p *clientv3.GetResponse
			if p, err = client.Get(call, o.Key); err == nil {
				if o.Revision = p.Header.Revision; len(p.Kvs) == 1 {
					o.Value = string(p.Kvs[0].Value)
				}
				known[at] = o.Value
			}
		case n < 8:
			o.Kind = 'w'
			var p *clientv3.PutResponse
			if p, err = client.Put(call, o.Key, o.Value); err == nil {
				o.Revision, known[at] = p.Header.Revision, o.Value
			}
		default:
			o.Kind, o.Expected = 'c', known[at]
			if o.Expected == "" {
				cancel()
				continue
			}
			var p *clientv3.TxnResponse
			if p, err = client.Txn(call).If(clientv3.Compare(clientv3.Value(o.Key), "=", o.Expected)).
				Then(clientv3.OpPut(o.Key, o.Value)).Commit(); err == nil {
				o.Revision, o.Swapped = p.Header.Revision, p.Succeeded
			}
		}
		o.Back = time.Since(r.begun)
		cancel()
		switch {
		case err == nil:
			if o.Kind == 'w' {
				r.acks[id].Add(1)
			}
			r.remember(o)
		case o.Kind != 'r':
			o.Back, o.Revision = linear.Forever, 0
			r.remember(o)
		}
		pause := 3 * time.Millisecond
		if err != nil {
			pause = 30 * time.Millisecond
		}
		select {
		case <-ctx.Done():
		case <-time.After(pause):
		}
	}
}

func (r *registers) remember(o linear.Operation) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.history = append(r.history, o)
}

// live waits until the client of each given member has completed that many further writes.
func (r *registers) live(c *harness.Cluster, members []*harness.Member, writes int64, within time.Duration) error {
	goals := map[int]int64{}
	for i, m := range c.Members {
		for _, one := range members {
			if one == m {
				goals[i] = r.acks[i].Load() + writes
			}
		}
	}
	for deadline := time.Now().Add(within); ; time.Sleep(5 * time.Millisecond) {
		behind := ""
		for i, goal := range goals {
			if r.acks[i].Load() < goal {
				behind = c.Members[i].Name
			}
		}
		if behind == "" {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("%s did not acknowledge %d writes within %s", behind, writes, within)
		}
	}
}

// finish stops the clients.
func (r *registers) finish() []linear.Operation {
	r.stop()
	r.done.Wait()
	return r.history
}
