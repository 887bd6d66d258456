package storage

import (
	"context"
	"fmt"
	"math/rand"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/kvop"
	"quorate/compat/internal/measure"
)

const (
	largeValue = 4096
	largeBatch = 100 // puts in a transaction
	largePage  = 1000
	// The resident memory allowed to a member with a 1 GiB limit while a client reads all keys.
	largeResidentMax = 1280 // MiB
)

// TestLargeDatabaseRestartsAndReplicates fills a database of up to 10 GB, restarts the member, reads everything
// page by page, and adds a member, which gets the database as a snapshot.
func TestLargeDatabaseRestartsAndReplicates(t *testing.T) {
	harness.BesideOthers(t)
	size := harness.Scaled(t, "MB of a large database", 8, 10_000)
	c := harness.NewCluster(t, false, []harness.Kind{harness.Ours}, "--quota-backend-bytes=64000000000",
		"--memory-limit=1GiB", "--snapshot-count=10000", "--log-level=error")
	c.Learns = 10 * time.Minute
	c.Start(c.Members...)
	m := c.Members[0]
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Minute)
	defer cancel()
	talk := func() *apicase.C {
		call := apicase.NewCaller(t, m)
		call.Ctx = ctx
		return call
	}
	call := talk()
	keys := size << 20 / largeValue
	took := measure.Concurrently(t, 16, keys/largeBatch, func(i int) error {
		q := &pb.TxnRequest{}
		random := rand.New(rand.NewSource(int64(i)))
		for at := (i - 1) * largeBatch; at < i*largeBatch; at++ {
			value := make([]byte, largeValue)
			random.Read(value)
			q.Success = append(q.Success, kvop.PutOp(&pb.PutRequest{Key: fmt.Appendf(nil, "k%09d", at), Value: value}))
		}
		_, err := call.KV.Txn(ctx, q)
		return err
	})
	keys = keys / largeBatch * largeBatch
	t.Logf("evidence: %d MiB in %d keys written in %.1f s", size, keys, took.Seconds())

	harness.MustStop(t, m)
	begun := time.Now()
	harness.MustStart(t, m)
	now, peak, err := m.Memory()
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("evidence: restarted in %.1f s, with %d MiB of memory, at most %d", time.Since(begun).Seconds(), now, peak)

	call = talk()
	begun = time.Now()
	q, read := &pb.RangeRequest{Key: kvop.Zero, RangeEnd: kvop.Zero, Limit: largePage}, 0
	for more := true; more; {
		p, err := call.KV.Range(ctx, q)
		if err != nil {
			t.Fatal(err)
		}
		if left := int64(keys - read); p.Count != left {
			t.Fatalf("%d keys are left, and %d are counted", left, p.Count)
		}
		read, more = read+len(p.Kvs), p.More
		q.Key, q.Revision = append(p.Kvs[len(p.Kvs)-1].Key, 0), p.Header.Revision
	}
	_, peak, err = m.Memory()
	if err != nil || read != keys {
		t.Fatalf("%d of %d keys read, %v", read, keys, err)
	}
	t.Logf("evidence: all read in pages of %d in %.1f s, with %d MiB of memory at most", largePage,
		time.Since(begun).Seconds(), peak)
	if peak > largeResidentMax {
		t.Errorf("more than %d MiB", largeResidentMax)
	}

	begun = time.Now()
	joined := c.Join(harness.Ours, true)
	count, there := apicase.NewCaller(t, joined), int64(0)
	count.Ctx = ctx
	for ; there != int64(keys) && ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
		all := &pb.RangeRequest{Key: kvop.Zero, RangeEnd: kvop.Zero, CountOnly: true, Serializable: true}
		if p, err := count.KV.Range(ctx, all); err == nil {
			there = p.Count
		}
	}
	_, peak, err = joined.Memory()
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("evidence: a new member had everything after %.1f s, with %d MiB of memory at most", time.Since(begun).Seconds(), peak)
}
