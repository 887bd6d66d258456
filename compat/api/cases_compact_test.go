package api

import (
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/internal/apicase"
	"quorate/compat/internal/kvop"
)

// churn writes a history with overwrites, deletions, re-creations and transactions: 12 revisions.
func churn(c *apicase.C) {
	c.Put("a=1", "b=1", "a=2", "c=1")
	c.Delete("b")
	c.Put("b=2")
	_, err := c.KV.Txn(c.Ctx, kvop.Then(kvop.Put("d", "1"), kvop.Del("a", ""), kvop.Put("e", "1")))
	c.Must(err)
	c.Put("a=3", "e=2")
	_, err = c.KV.DeleteRange(c.Ctx, &pb.DeleteRangeRequest{Key: []byte("c"), RangeEnd: []byte("e")})
	c.Must(err)
	c.Put("f=1", "c=2")
}

func init() {
	register("compact",
		apicase.Case{Name: "zero succeeds once on a fresh store", Own: true, Run: func(c *apicase.C) {
			c.Compact(-1, false)
			c.Compact(0, true)
			c.Compact(0, true)
			c.Compact(1, true)
			c.Compact(1, true)
			c.Compact(2, true)
		}},
		apicase.Case{Name: "all deleted and one put in one transaction", Own: true, Run: func(c *apicase.C) {
			c.Put("a=1", "b=2", "c=3", "b=4")
			c.Compact(c.Rev(4), true)
			c.Put("d=1")
			all := kvop.DelOp(&pb.DeleteRangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
			c.Txn(kvop.Then(all, kvop.Put("b", "5")))
			c.HashAll(4, 6)
			c.Put("a=2")
			c.HashAll(4, 7)
		}},
		apicase.Case{Name: "one on a fresh store", Own: true, Run: func(c *apicase.C) { c.Compact(1, true); c.HashKV(0) }},
		apicase.Case{Name: "future", Run: func(c *apicase.C) { c.Put("a=1"); c.Compact(c.Rev(2), false) }},
		apicase.Case{Name: "present", Run: func(c *apicase.C) {
			c.Put("a=1", "a=2")
			c.Compact(c.Rev(2), true)
			c.All()
			c.Range(&pb.RangeRequest{Key: []byte("a"), Revision: c.Rev(2)})
			c.Range(&pb.RangeRequest{Key: []byte("a"), Revision: c.Rev(1)})
		}},
		apicase.Case{Name: "again and below", Run: func(c *apicase.C) {
			c.Put("a=1", "a=2", "a=3")
			c.Compact(c.Rev(2), false)
			c.Compact(c.Rev(2), false)
			c.Compact(c.Rev(1), true)
			c.Compact(0, false)
			c.Compact(-1, false)
			c.Compact(c.Rev(3), false)
		}},
		apicase.Case{Name: "not physical", Run: func(c *apicase.C) {
			c.Put("a=1", "a=2", "b=1")
			c.Compact(c.Rev(2), false)
			c.All()
			c.Range(kvop.All(&pb.RangeRequest{Revision: c.Rev(2)}))
		}},
		apicase.Case{Name: "keeps what is readable", Run: func(c *apicase.C) {
			churn(c)
			for _, at := range []int64{3, 5, 7, 8, 11} {
				c.Compact(c.Rev(at), true)
				for n := at - 1; n <= 12; n++ {
					c.Range(kvop.All(&pb.RangeRequest{Revision: c.Rev(n)}))
				}
			}
		}},
		apicase.Case{Name: "at the deletion of a key", Run: func(c *apicase.C) {
			c.Put("a=1")
			c.Delete("a")
			c.Put("b=1")
			c.Compact(c.Rev(2), true)
			w := c.Watch(&pb.WatchCreateRequest{Key: kvop.Zero, RangeEnd: kvop.Zero, StartRevision: c.Rev(2)})
			w.Log(1)
			c.Range(kvop.All(&pb.RangeRequest{Revision: c.Rev(2)}))
		}},
		apicase.Case{Name: "versions go on", Run: func(c *apicase.C) {
			c.Put("a=1", "a=2", "a=3")
			c.Compact(c.Rev(3), true)
			c.Put("a=4")
			c.All()
		}},
		apicase.Case{Name: "everything deleted", Run: func(c *apicase.C) {
			c.Put("a=1", "b=1")
			c.Del(&pb.DeleteRangeRequest{Key: kvop.Zero, RangeEnd: kvop.Zero})
			c.Put("z=1")
			c.Delete("z")
			c.Compact(c.Rev(5), true)
			c.All()
			c.Put("a=2")
			c.All()
		}},
		apicase.Case{Name: "thousands of revisions", Run: func(c *apicase.C) {
			for i := range 2500 {
				c.Put(fmt.Sprintf("k%d=%d", i%20, i))
			}
			c.Compact(c.Rev(2400), true)
			c.Range(kvop.All(&pb.RangeRequest{Revision: c.Rev(2400), KeysOnly: true}))
			c.Put("k1=last")
			c.Range(kvop.All(&pb.RangeRequest{CountOnly: true}))
		}},
		apicase.Case{Name: "by revision, automatically", Flags: []string{
			"--auto-compaction-mode=revision", "--auto-compaction-retention=10"},
			Run: func(c *apicase.C) { c.Put("a=1"); c.Range(&pb.RangeRequest{Key: []byte("a"), Revision: c.Rev(1)}) }},
	)
	register("hashkv",
		apicase.Case{Name: "of zero after a compaction at zero", Own: true, Run: func(c *apicase.C) {
			c.Put("a=1")
			c.Compact(0, true)
			c.Put("a=2")
			c.HashKV(0)
			c.HashKV(c.Rev(2))
			c.Compact(c.Rev(1), true)
			c.HashKV(0)
			c.HashKV(c.Rev(1))
		}},
		apicase.Case{Name: "empty store", Own: true, Run: func(c *apicase.C) {
			c.HashKV(0)
			c.HashKV(1)
			c.HashKV(2)
			c.HashKV(-1)
		}},
		apicase.Case{Name: "every revision", Own: true, Run: func(c *apicase.C) {
			churn(c)
			c.HashKV(0)
			c.HashAll(0, 13)
		}},
		apicase.Case{Name: "after compactions", Own: true, Run: func(c *apicase.C) {
			churn(c)
			for _, at := range []int64{2, 5, 7, 8, 11} {
				c.Compact(c.Rev(at), true)
				c.HashAll(at-1, 13)
			}
			churn(c)
			c.HashKV(0)
			c.Compact(c.Rev(24), true)
			c.HashAll(23, 25)
		}},
		apicase.Case{Name: "after a compaction at every revision", Own: true, Run: func(c *apicase.C) {
			churn(c)
			for at := int64(1); at < 12; at++ {
				c.Compact(c.Rev(at), true)
				c.HashAll(1, 13)
				c.HashKV(0)
			}
		}},
		apicase.Case{Name: "of a compaction revision is remembered", Own: true, Run: func(c *apicase.C) {
			churn(c)
			c.Compact(c.Rev(4), true)
			c.HashKV(c.Rev(4))
			c.Compact(c.Rev(9), true)
			c.HashKV(c.Rev(4))
			c.HashKV(c.Rev(9))
			c.Put("a=9")
			c.HashKV(c.Rev(9))
		}},
		apicase.Case{Name: "only ten are remembered", Own: true, Run: func(c *apicase.C) {
			for i := range 14 {
				c.Put(fmt.Sprintf("a=%d", i), fmt.Sprintf("b%d=1", i))
				c.Compact(c.Rev(int64(2*i+1)), true)
			}
			c.HashAll(20, 28)
		}},
		apicase.Case{Name: "leases are in the rows", Own: true, Run: func(c *apicase.C) {
			c.Grant(7, 100)
			c.Grant(-7, 100)
			c.PutReq(&pb.PutRequest{Key: []byte("a"), Value: []byte("1"), Lease: 7})
			c.PutReq(&pb.PutRequest{Key: []byte("b"), Value: []byte("1"), Lease: -7})
			c.HashKV(0)
			c.Revoke(7)
			c.HashKV(0)
		}},
		apicase.Case{Name: "of one transaction with many changes", Own: true, Run: func(c *apicase.C) {
			var ops []*pb.RequestOp
			for i := range 128 {
				ops = append(ops, kvop.Put(fmt.Sprintf("k%03d", i), "v"))
			}
			_, err := c.KV.Txn(c.Ctx, kvop.Then(ops...))
			c.Must(err)
			c.HashKV(0)
			c.Del(&pb.DeleteRangeRequest{Key: kvop.Zero, RangeEnd: kvop.Zero})
			c.HashAll(1, 2)
			c.Compact(c.Rev(2), true)
			c.HashAll(2, 2)
		}},
		apicase.Case{Name: "of a compacted revision without waiting", Own: true, Run: func(c *apicase.C) {
			churn(c)
			c.Compact(c.Rev(6), false)
			c.HashKV(c.Rev(5))
			c.HashAll(7, 13)
		}},
	)
}
