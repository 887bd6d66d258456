package apicase

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/v3/concurrency"
	epb "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	lpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/protobuf/proto"
)

// CallResult is the result of a blocking call.
type CallResult struct {
	P   proto.Message
	Err error
}

func (c *C) Lock(ctx context.Context, name string, lease int64) chan CallResult {
	out := make(chan CallResult, 1)
	go func() {
		p, err := lpb.NewLockClient(c.Conn).Lock(ctx, &lpb.LockRequest{Name: []byte(name), Lease: lease})
		out <- CallResult{p, err}
	}()
	return out
}

func (c *C) Campaign(ctx context.Context, name string, lease int64, value string) chan CallResult {
	out := make(chan CallResult, 1)
	go func() {
		p, err := epb.NewElectionClient(c.Conn).Campaign(ctx,
			&epb.CampaignRequest{Name: []byte(name), Lease: lease, Value: []byte(value)})
		out <- CallResult{p, err}
	}()
	return out
}

// Said waits for the result of a blocking call and logs it.
func (c *C) Said(what string, out chan CallResult) proto.Message {
	select {
	case s := <-out:
		c.Answer(what, s.P, s.Err)
		return s.P
	case <-time.After(time.Minute):
		c.Fail("%s: no answer", what)
	}
	return nil
}

// Silent checks that a blocking call has not returned.
func (c *C) Silent(what string, out chan CallResult) {
	select {
	case s := <-out:
		c.Answer(what+" did not wait", s.P, s.Err)
	case <-time.After(50 * time.Millisecond):
	}
}

// Present waits until a key exists, or until it is gone if want is false, and logs the result.
func (c *C) Present(key string, want bool) {
	for deadline := time.Now().Add(10 * time.Second); ; time.Sleep(2 * time.Millisecond) {
		p, err := c.KV.Range(c.Ctx, &pb.RangeRequest{Key: []byte(key)})
		c.Must(err)
		if len(p.Kvs) == 1 == want {
			c.Log("%s is there: %v", key, want)
			return
		}
		if time.Now().After(deadline) {
			c.Fail("timed out; key %s exists: %v", key, !want)
		}
	}
}

// Grants creates leases with the given IDs, without logging.
func (c *C) Grants(ids ...int64) {
	for _, id := range ids {
		_, err := c.Lease.LeaseGrant(c.Ctx, &pb.LeaseGrantRequest{ID: id, TTL: 300})
		c.Must(err)
	}
}

func (c *C) Unlock(key string) {
	Call(c, "unlock", lpb.NewLockClient(c.Conn).Unlock, &lpb.UnlockRequest{Key: []byte(key)})
}

// Observer observes an election, and returns channels for the responses and for the error.
func (c *C) Observer(ctx context.Context, name string) (chan *epb.LeaderResponse, chan error) {
	stream, err := epb.NewElectionClient(c.Conn).Observe(ctx, &epb.LeaderRequest{Name: []byte(name)})
	c.Must(err)
	told, end := make(chan *epb.LeaderResponse, 100), make(chan error, 1)
	go func() {
		for {
			p, err := stream.Recv()
			if err != nil {
				end <- err
				return
			}
			told <- p
		}
	}()
	return told, end
}

func (c *C) Observed(told chan *epb.LeaderResponse) {
	select {
	case p := <-told:
		c.Log("observed: %s", c.Message(p))
	case <-time.After(time.Minute):
		c.Fail("nothing observed")
	}
}

// WaitForKeyQuietly waits until a key exists. It logs nothing, because the key's name differs between the servers.
func (c *C) WaitForKeyQuietly(key string) {
	for deadline := time.Now().Add(10 * time.Second); time.Now().Before(deadline); time.Sleep(2 * time.Millisecond) {
		p, err := c.KV.Range(c.Ctx, &pb.RangeRequest{Key: []byte(key)})
		c.Must(err)
		if len(p.Kvs) == 1 {
			return
		}
	}
	c.Fail("timed out waiting for the key")
}

func (c *C) Session() *concurrency.Session {
	s, err := concurrency.NewSession(c.Client(), concurrency.WithTTL(30))
	c.Must(err)
	return s
}
