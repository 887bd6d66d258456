package apicase

import (
	"context"
	"io"
	"sort"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"quorate/compat/harness"
)

// TTL logs a lease's time to live. The remaining time is only checked approximately.
func (c *C) TTL(id int64, keys bool) {
	p, err := c.Lease.LeaseTimeToLive(c.Ctx, &pb.LeaseTimeToLiveRequest{ID: id, Keys: keys})
	if err != nil {
		c.Log("ttl: %s", harness.Error(err))
		return
	}
	if p.TTL > 0 && p.TTL <= p.GrantedTTL && p.TTL >= p.GrantedTTL-10 {
		p.TTL = 1111 // within the expected window
	}
	sort.Slice(p.Keys, func(i, j int) bool { return string(p.Keys[i]) < string(p.Keys[j]) })
	c.Log("ttl: %s", c.Message(p))
}

// Leases logs the leases in the order of their ids.
func (c *C) Leases() {
	p, err := c.Lease.LeaseLeases(c.Ctx, &pb.LeaseLeasesRequest{})
	if err == nil {
		sort.Slice(p.Leases, func(i, j int) bool { return p.Leases[i].ID < p.Leases[j].ID })
	}
	c.Answer("leases", p, err)
}

// KeepAlive sends the ids on one stream and logs the answers.
func (c *C) KeepAlive(ids ...int64) {
	ctx, cancel := context.WithCancel(c.Ctx)
	defer cancel()
	stream, err := c.Lease.LeaseKeepAlive(ctx)
	c.Must(err)
	for _, id := range ids {
		c.Must(stream.Send(&pb.LeaseKeepAliveRequest{ID: id}))
	}
	for range ids {
		p, err := stream.Recv()
		c.Answer("keepalive", p, err)
		if err != nil {
			return
		}
	}
	c.Must(stream.CloseSend())
	if _, err := stream.Recv(); err != io.EOF {
		c.Log("keepalive end: %s", harness.Error(err))
	}
}

// HashAll logs HashKV of the revisions from..to, relative to the start.
func (c *C) HashAll(from, to int64) {
	for n := from; n <= to; n++ {
		c.HashKV(c.Rev(n))
	}
}

// RangeStream logs the shape and the content of a streamed range.
func (c *C) RangeStream(q *pb.RangeRequest) {
	stream, err := c.KV.RangeStream(c.Ctx, q)
	if err != nil {
		c.Log("range stream: %s", harness.Error(err))
		return
	}
	for {
		p, err := stream.Recv()
		if err == io.EOF {
			c.Log("end")
			return
		}
		if err != nil {
			c.Log("range stream: %s", harness.Error(err))
			return
		}
		c.Log("chunk of %d: %s", len(p.RangeResponse.GetKvs()), c.Message(p))
	}
}

// Compared logs only whether the comparisons held.
func (c *C) Compared(label string, compares ...*pb.Compare) {
	p, err := c.KV.Txn(c.Ctx, &pb.TxnRequest{Compare: compares})
	if err != nil {
		c.Answer(label, p, err)
		return
	}
	c.Log("%s: %v", label, p.Succeeded)
}

// RaftIndex returns the index of the newest entry in the member's log, as its status reports it.
func (c *C) RaftIndex() uint64 {
	p, err := c.Maint.Status(c.Ctx, &pb.StatusRequest{})
	c.Must(err)
	return p.RaftIndex
}

// SendEtcdCrasher sends a transaction that would crash every etcd member, again at each restart. Quorate must respond,
// and must keep the transaction out of the raft log, because other members may run etcd.
func (c *C) SendEtcdCrasher(q *pb.TxnRequest) {
	before := c.RaftIndex()
	_, err := c.KV.Txn(c.Ctx, q)
	if got := harness.Error(err); got != harness.Error(rpctypes.ErrGRPCKeyNotFound) {
		c.Fail("answered with %s", got)
	}
	if after := c.RaftIndex(); after != before {
		c.Fail("the transaction was appended to the raft log")
	}
}
