package compat

import (
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"quorate/compat/harness"
)

// clearKeysOnlyLeases clears the lease IDs of keys without a value. etcd 3.7 omits lease IDs from keys-only reads,
// while Quorate returns them as 3.6 does.
func clearKeysOnlyLeases(p proto.Message) {
	switch p := p.(type) {
	case *pb.RangeResponse:
		for _, kv := range p.GetKvs() {
			if len(kv.Value) == 0 {
				kv.Lease = 0
			}
		}
	case *pb.TxnResponse:
		for _, one := range p.GetResponses() {
			clearKeysOnlyLeases(one.GetResponseRange())
			if inner := one.GetResponseTxn(); inner != nil {
				clearKeysOnlyLeases(inner)
			}
		}
	}
}

// TestKeysOnlyLeases compares keys-only reads with etcd 3.6, whose clients identify a lock by its lease.
func TestKeysOnlyLeases(t *testing.T) {
	if realTwice() {
		t.Skip("etcd 3.7 leaves the leases out")
	}
	t.Parallel()
	type R = pb.RangeRequest
	one := Case{Name: "keys only", Run: func(c *C) {
		c.Grant(77, 100)
		lease := func(key string, lease int64) {
			c.PutReq(&pb.PutRequest{Key: b(key), Value: b("value of " + key), Lease: lease})
		}
		lease("a", 77)
		lease("b", 0)
		lease("c", 77)
		lease("c", 0)
		lease("d", 0)
		lease("d", 77)
		for i := range 3 { // the second pass follows a compaction, and the third reads from disk
			for _, q := range []*R{
				{}, {Limit: 2}, {SortTarget: pb.RangeRequest_MOD}, {SortTarget: pb.RangeRequest_VALUE},
				{SortOrder: pb.RangeRequest_DESCEND}, {Revision: c.Rev(3 + int64(i))}, {MinModRevision: c.Rev(3)},
			} {
				q.KeysOnly = true
				c.Range(all(q))
			}
			c.Range(&R{Key: b("a"), KeysOnly: true})
			c.Txn(then(rangeOp(all(&R{KeysOnly: true}))))
			switch i {
			case 0:
				c.Compact(c.Rev(4), true)
			case 1:
				if err := c.M.Stop(); err != nil {
					panic(abort(fmt.Sprint("stop: ", err)))
				}
				if err := c.M.Start(); err != nil {
					panic(abort(fmt.Sprint("start: ", err)))
				}
				conn, err := c.M.Dial()
				c.Must(err)
				c.KV = pb.NewKVClient(conn)
			}
		}
	}}
	out := both(func(kind harness.Kind) string {
		if kind == harness.Real {
			kind = harness.Real36
		}
		return runCase(one, harness.Launch(t, kind))
	})
	t.Logf("%s", out[0])
	if out[0] != out[1] {
		t.Errorf("answers differ\n%s", sideBySide(out[0], out[1]))
	}
}
