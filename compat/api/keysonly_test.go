package api

import (
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/kvop"
)

// TestKeysOnlyLeases compares keys-only reads with etcd 3.6, whose clients identify a lock by its lease.
func TestKeysOnlyLeases(t *testing.T) {
	if fixture.RealTwice() {
		t.Skip("etcd 3.7 leaves the leases out")
	}
	harness.Parallel(t)
	type R = pb.RangeRequest
	one := apicase.Case{Name: "keys only", Run: func(c *apicase.C) {
		c.Grant(77, 100)
		lease := func(key string, lease int64) {
			c.PutReq(&pb.PutRequest{Key: []byte(key), Value: []byte("value of " + key), Lease: lease})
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
				c.Range(kvop.All(q))
			}
			c.Range(&R{Key: []byte("a"), KeysOnly: true})
			c.Txn(kvop.Then(kvop.RangeOp(kvop.All(&R{KeysOnly: true}))))
			switch i {
			case 0:
				c.Compact(c.Rev(4), true)
			case 1:
				if err := c.M.Stop(); err != nil {
					panic(apicase.Abort(fmt.Sprint("stop: ", err)))
				}
				if err := c.M.Start(); err != nil {
					panic(apicase.Abort(fmt.Sprint("start: ", err)))
				}
				conn, err := c.M.Dial()
				c.Must(err)
				c.KV = pb.NewKVClient(conn)
			}
		}
	}}
	out := fixture.Both(func(kind harness.Kind) string {
		if kind == harness.Real {
			kind = harness.Real36
		}
		return apicase.Run(one, harness.Launch(t, kind))
	})
	t.Logf("%s", out[0])
	if out[0] != out[1] {
		t.Errorf("answers differ\n%s", expect.SideBySide(out[0], out[1]))
	}
}
