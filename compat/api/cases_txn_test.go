package api

import (
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/internal/apicase"
	"quorate/compat/internal/kvop"
)

// nest wraps a transaction in levels of single-operation transactions.
func nest(levels int, inner *pb.TxnRequest) *pb.TxnRequest {
	for range levels {
		inner = kvop.Then(kvop.Sub(inner))
	}
	return inner
}

// matrix compares one target against three operands with every result, on the given interval.
func matrix(c *apicase.C, target pb.Compare_CompareTarget, key, end string, n int64, value string) {
	values := []string{"", value, value + "x"}
	for i, delta := range []int64{-1, 0, 1} {
		for result := range int32(4) {
			m := kvop.Operand(target, n+delta, values[i])
			m.Key, m.RangeEnd = []byte(key), []byte(end)
			m.Result = pb.Compare_CompareResult(result)
			c.Compared(fmt.Sprintf("%s %s %+d", target, m.Result, delta), m)
		}
	}
}

func init() {
	targets := map[string]pb.Compare_CompareTarget{
		"version": pb.Compare_VERSION, "create": pb.Compare_CREATE, "mod": pb.Compare_MOD,
		"value": pb.Compare_VALUE, "lease": pb.Compare_LEASE,
	}
	for _, name := range []string{"version", "create", "mod", "value", "lease"} {
		target := targets[name]
		register("txn compare", apicase.Case{Name: name, Run: func(c *apicase.C) {
			c.Grant(3, 100)
			c.Put("a=0")
			c.PutReq(&pb.PutRequest{Key: []byte("a"), Value: []byte("v"), Lease: 3})
			actual := map[string]int64{"version": 2, "create": c.Rev(1), "mod": c.Rev(2), "lease": 3}
			matrix(c, target, "a", "", actual[name], "v")
		}}, apicase.Case{Name: name + " of a missing key", Run: func(c *apicase.C) {
			matrix(c, target, "none", "", 0, "v")
		}}, apicase.Case{Name: name + " over a range", Run: func(c *apicase.C) {
			c.Put("a=v", "b=w", "b=v")
			actual := map[string]int64{"version": 1, "create": c.Rev(1), "mod": c.Rev(1)}
			matrix(c, target, "a", "c", actual[name], "v")
			matrix(c, target, "x", "z", 0, "v")
			matrix(c, target, "a", "\x00", actual[name], "v")
			matrix(c, target, "b", "a", 0, "v")
		}})
	}
	register("txn compare",
		apicase.Case{Name: "empty list holds", Run: func(c *apicase.C) { c.Compared("none") }},
		apicase.Case{Name: "all must hold", Run: func(c *apicase.C) {
			c.Put("a=1")
			yes := kvop.Operand(pb.Compare_VALUE, 0, "1")
			yes.Key = []byte("a")
			c.Compared("yes", yes)
			c.Compared("yes and no", yes, kvop.Never())
			c.Compared("yes and yes", yes, yes)
		}},
		apicase.Case{Name: "empty key", Run: func(c *apicase.C) {
			c.Compared("empty", &pb.Compare{})
			c.Txn(kvop.Then(kvop.Sub(&pb.TxnRequest{Compare: []*pb.Compare{{}}})))
		}},
		apicase.Case{Name: "operand of another target is zero", Run: func(c *apicase.C) {
			c.Put("a=1")
			for target := range int32(5) {
				c.Compared(fmt.Sprint(target), &pb.Compare{Key: []byte("a"),
					Target: pb.Compare_CompareTarget(target), Result: pb.Compare_GREATER,
					TargetUnion: &pb.Compare_Lease{Lease: 500}})
				c.Compared(fmt.Sprint(target, " unset"), &pb.Compare{Key: []byte("a"),
					Target: pb.Compare_CompareTarget(target), Result: pb.Compare_EQUAL})
			}
		}},
		apicase.Case{Name: "unknown result and target", Run: func(c *apicase.C) {
			c.Put("a=1")
			for _, key := range []string{"a", "none"} {
				c.Compared("result 9", &pb.Compare{Key: []byte(key), Result: 9})
				for result := range int32(4) {
					c.Compared("target 9", &pb.Compare{Key: []byte(key), Target: 9,
						Result: pb.Compare_CompareResult(result)})
				}
			}
		}},
		apicase.Case{Name: "sees the state before the transaction", Run: func(c *apicase.C) {
			inner := &pb.TxnRequest{
				Compare: []*pb.Compare{{Key: []byte("a"), Target: pb.Compare_VERSION,
					Result: pb.Compare_EQUAL, TargetUnion: &pb.Compare_Version{Version: 0}}},
				Success: []*pb.RequestOp{kvop.Put("b", "a was missing")},
				Failure: []*pb.RequestOp{kvop.Put("b", "a was there")},
			}
			c.Txn(kvop.Then(kvop.Put("a", "1"), kvop.Sub(inner)))
			c.Txn(kvop.Then(kvop.Put("a", "1"), kvop.Sub(inner)))
			c.All()
		}},
	)
	registerTxnRuns()
	registerTxnRefusals()
}

func registerTxnRuns() {
	register("txn",
		apicase.Case{Name: "empty", Run: func(c *apicase.C) { c.Txn(&pb.TxnRequest{}) }},
		apicase.Case{Name: "one put", Run: func(c *apicase.C) { c.Txn(kvop.Then(kvop.Put("a", "1"))); c.All() }},
		apicase.Case{Name: "many changes are one revision", Run: func(c *apicase.C) {
			c.Put("d1=1", "d2=1")
			c.Txn(kvop.Then(kvop.Put("b", "1"), kvop.Del("d1", "d9"), kvop.Put("a", "1")))
			c.All()
		}},
		apicase.Case{Name: "else branch", Run: func(c *apicase.C) {
			c.Txn(&pb.TxnRequest{Compare: []*pb.Compare{kvop.Never()},
				Success: []*pb.RequestOp{kvop.Put("a", "1")},
				Failure: []*pb.RequestOp{kvop.Put("b", "1"), kvop.Get("b")}})
			c.All()
		}},
		apicase.Case{Name: "else branch without operations", Run: func(c *apicase.C) {
			c.Txn(&pb.TxnRequest{Compare: []*pb.Compare{kvop.Never()},
				Success: []*pb.RequestOp{kvop.Put("a", "1")}})
		}},
		apicase.Case{Name: "reads see earlier writes", Run: func(c *apicase.C) {
			c.Put("a=0")
			c.Txn(kvop.Then(kvop.Get("a"), kvop.Put("a", "1"), kvop.Get("a"), kvop.Del("a", ""), kvop.Get("a")))
		}},
		apicase.Case{Name: "reads before and after the write in headers", Run: func(c *apicase.C) {
			c.Txn(kvop.Then(kvop.Get("a"), kvop.Put("b", "1"), kvop.Get("a"), kvop.Del("zz", ""), kvop.Get("a")))
		}},
		apicase.Case{Name: "range inside at a revision", Run: func(c *apicase.C) {
			c.Put("a=1", "a=2")
			c.Txn(kvop.Then(kvop.Put("b", "1"), kvop.RangeOp(&pb.RangeRequest{Key: []byte("a"), Revision: c.Rev(1)})))
			c.Txn(kvop.Then(kvop.RangeOp(&pb.RangeRequest{Key: []byte("a"), Revision: c.Rev(1)}),
				kvop.RangeOp(&pb.RangeRequest{Key: []byte("a"), Revision: c.Rev(2)})))
		}},
		apicase.Case{Name: "range options inside", Run: func(c *apicase.C) {
			threeKeys(c)
			c.Txn(kvop.Then(kvop.Put("z", "1"),
				kvop.RangeOp(kvop.All(&pb.RangeRequest{Limit: 2})),
				kvop.RangeOp(kvop.All(&pb.RangeRequest{CountOnly: true})),
				kvop.RangeOp(kvop.All(&pb.RangeRequest{KeysOnly: true, SortOrder: pb.RangeRequest_DESCEND})),
				kvop.RangeOp(kvop.All(&pb.RangeRequest{SortTarget: pb.RangeRequest_VALUE, Limit: 1})),
				kvop.RangeOp(kvop.All(&pb.RangeRequest{MinModRevision: c.Rev(5)}))))
		}},
		apicase.Case{Name: "deletion of nothing", Run: func(c *apicase.C) {
			c.Txn(kvop.Then(kvop.Del("a", "")))
			c.Txn(kvop.Then(kvop.Del("a", ""), kvop.Get("a")))
			c.Txn(kvop.Then(kvop.Put("b", "1"), kvop.Del("a", "")))
		}},
		apicase.Case{Name: "delete with prev_kv", Run: func(c *apicase.C) {
			c.Put("a=1", "b=2")
			c.Txn(kvop.Then(kvop.Put("c", "3"),
				kvop.DelOp(&pb.DeleteRangeRequest{Key: []byte("a"), RangeEnd: []byte("c"), PrevKv: true})))
		}},
		apicase.Case{Name: "put with prev_kv after a delete", Run: func(c *apicase.C) {
			c.Put("a=1")
			c.Txn(&pb.TxnRequest{Success: []*pb.RequestOp{
				kvop.PutOp(&pb.PutRequest{Key: []byte("a"), Value: []byte("2"), PrevKv: true}), kvop.Get("a")}})
			c.Txn(kvop.Then(kvop.Sub(kvop.Then(kvop.Get("a"))), kvop.PutOp(&pb.PutRequest{Key: []byte("a"), PrevKv: true})))
		}},
		apicase.Case{Name: "put ignore_value and lease", Run: func(c *apicase.C) {
			c.Grant(7, 100)
			c.PutReq(&pb.PutRequest{Key: []byte("a"), Value: []byte("1"), Lease: 7})
			c.Txn(kvop.Then(kvop.PutOp(&pb.PutRequest{Key: []byte("a"), IgnoreValue: true}), kvop.Get("a")))
			c.PutReq(&pb.PutRequest{Key: []byte("a"), Value: []byte("1"), Lease: 7})
			c.Txn(kvop.Then(kvop.PutOp(&pb.PutRequest{Key: []byte("a"), Value: []byte("2"), IgnoreLease: true}), kvop.Get("a")))
		}},
		apicase.Case{Name: "ignore_value sees the state before", Run: func(c *apicase.C) {
			c.Txn(kvop.Then(kvop.Put("b", "1"), kvop.PutOp(&pb.PutRequest{Key: []byte("a"), IgnoreValue: true})))
			c.Put("a=1")
			c.Txn(kvop.Then(kvop.Put("b", "1"), kvop.PutOp(&pb.PutRequest{Key: []byte("a"), IgnoreValue: true})))
			c.All()
		}},
		apicase.Case{Name: "ignore_value of a deleted key, where it harms nobody", Run: func(c *apicase.C) {
			keep := kvop.PutOp(&pb.PutRequest{Key: []byte("a"), IgnoreValue: true})
			c.Txn(kvop.Then(kvop.Del("a", "\x00"), keep)) // there is no such key
			c.Put("a=1", "b=2")
			c.Txn(&pb.TxnRequest{Compare: []*pb.Compare{kvop.Never()},
				Success: []*pb.RequestOp{kvop.Del("a", "\x00"), keep}, Failure: []*pb.RequestOp{kvop.Get("a")}})
			c.Txn(kvop.Then(kvop.Del("b", "\x00"), kvop.Sub(kvop.Then(keep))))
			c.Txn(kvop.Then(kvop.Del("a", "\x00"), kvop.Sub(&pb.TxnRequest{Compare: []*pb.Compare{kvop.Never()},
				Success: []*pb.RequestOp{keep}})))
			c.All()
		}},
		apicase.Case{Name: "nested", Run: func(c *apicase.C) {
			c.Txn(kvop.Then(kvop.Put("a", "1"), kvop.Sub(kvop.Then(kvop.Put("b", "2"), kvop.Get("a"), kvop.Sub(kvop.Then(kvop.Put("c", "3"))))),
				kvop.Get("c")))
			c.All()
		}},
		apicase.Case{Name: "nested else", Run: func(c *apicase.C) {
			c.Txn(kvop.Then(kvop.Sub(&pb.TxnRequest{Compare: []*pb.Compare{kvop.Never()},
				Success: []*pb.RequestOp{kvop.Put("a", "1")}, Failure: []*pb.RequestOp{kvop.Put("b", "1")}})))
			c.All()
		}},
		apicase.Case{Name: "nested read only", Run: func(c *apicase.C) {
			c.Put("a=1")
			c.Txn(kvop.Then(kvop.Sub(kvop.Then(kvop.Get("a")))))
			c.Txn(kvop.Then(kvop.Sub(&pb.TxnRequest{})))
		}},
		apicase.Case{Name: "read only", Run: func(c *apicase.C) {
			c.Put("a=1", "b=2")
			c.Txn(kvop.Then(kvop.Get("a"), kvop.Get("b"), kvop.RangeOp(kvop.All(&pb.RangeRequest{Limit: 1}))))
			c.Txn(kvop.Then(kvop.RangeOp(&pb.RangeRequest{Key: []byte("a"), Serializable: true})))
		}},
		apicase.Case{Name: "same key in then and else", Run: func(c *apicase.C) {
			c.Txn(&pb.TxnRequest{Success: []*pb.RequestOp{kvop.Put("a", "1")},
				Failure: []*pb.RequestOp{kvop.Put("a", "2")}})
			c.All()
		}},
		apicase.Case{Name: "unknown lease in the branch not taken", Run: func(c *apicase.C) {
			c.Txn(&pb.TxnRequest{Success: []*pb.RequestOp{kvop.Put("a", "1")},
				Failure: []*pb.RequestOp{kvop.PutOp(&pb.PutRequest{Key: []byte("a"), Lease: 999})}})
			c.Txn(&pb.TxnRequest{Success: []*pb.RequestOp{kvop.Put("a", "1")},
				Failure: []*pb.RequestOp{kvop.RangeOp(&pb.RangeRequest{Key: []byte("a"), Revision: c.Rev(99)})}})
		}},
		apicase.Case{Name: "lease attaches", Run: func(c *apicase.C) {
			c.Grant(7, 100)
			c.Txn(kvop.Then(kvop.PutOp(&pb.PutRequest{Key: []byte("a"), Lease: 7}), kvop.Put("b", "1")))
			c.Revoke(7)
			c.All()
		}},
	)
}

// runAbortingTxn runs a transaction that fails during apply, and logs all keys to show that it had no effect.
func runAbortingTxn(c *apicase.C, ops ...*pb.RequestOp) {
	c.Txn(kvop.Then(ops...))
	c.All()
}

func registerTxnRefusals() {
	register("txn refused",
		apicase.Case{Name: "range in the future", Run: func(c *apicase.C) {
			runAbortingTxn(c, kvop.Put("a", "1"), kvop.RangeOp(&pb.RangeRequest{Key: []byte("a"), Revision: c.Rev(1)}))
			runAbortingTxn(c, kvop.RangeOp(&pb.RangeRequest{Key: []byte("a"), Revision: c.Rev(1)}))
		}},
		apicase.Case{Name: "range at a compacted revision", Run: func(c *apicase.C) {
			c.Put("a=1", "a=2", "a=3")
			c.Compact(c.Rev(2), true)
			runAbortingTxn(c, kvop.Put("b", "1"), kvop.RangeOp(&pb.RangeRequest{Key: []byte("a"), Revision: c.Rev(1)}))
			runAbortingTxn(c, kvop.Put("b", "1"), kvop.RangeOp(&pb.RangeRequest{Key: []byte("a"), Revision: -1}))
			runAbortingTxn(c, kvop.RangeOp(&pb.RangeRequest{Key: []byte("a"), Revision: -1}))
			runAbortingTxn(c, kvop.RangeOp(&pb.RangeRequest{Key: []byte("a"), Revision: c.Rev(1)}))
			runAbortingTxn(c, kvop.RangeOp(&pb.RangeRequest{Key: []byte("a"), Revision: c.Rev(2)}))
		}},
		apicase.Case{Name: "negative revision before any compaction", Own: true, Run: func(c *apicase.C) {
			runAbortingTxn(c, kvop.Put("b", "1"), kvop.RangeOp(&pb.RangeRequest{Key: []byte("a"), Revision: -1}))
			runAbortingTxn(c, kvop.RangeOp(&pb.RangeRequest{Key: []byte("a"), Revision: -2}))
		}},
		apicase.Case{Name: "unknown lease", Run: func(c *apicase.C) {
			runAbortingTxn(c, kvop.Put("b", "1"), kvop.PutOp(&pb.PutRequest{Key: []byte("a"), Lease: 999}))
		}},
		apicase.Case{Name: "ignore_value on a missing key", Run: func(c *apicase.C) {
			runAbortingTxn(c, kvop.Put("b", "1"), kvop.PutOp(&pb.PutRequest{Key: []byte("a"), IgnoreValue: true}))
			runAbortingTxn(c, kvop.Sub(kvop.Then(kvop.Put("b", "1"))), kvop.PutOp(&pb.PutRequest{Key: []byte("a"), IgnoreLease: true}))
		}},
		apicase.Case{Name: "invalid operations", Run: func(c *apicase.C) {
			runAbortingTxn(c, kvop.PutOp(&pb.PutRequest{}))
			runAbortingTxn(c, kvop.RangeOp(&pb.RangeRequest{}))
			runAbortingTxn(c, kvop.DelOp(&pb.DeleteRangeRequest{}))
			runAbortingTxn(c, kvop.RangeOp(&pb.RangeRequest{Key: []byte("a"), SortOrder: 7}))
			runAbortingTxn(c, kvop.RangeOp(&pb.RangeRequest{Key: []byte("a"), SortTarget: 7}))
			runAbortingTxn(c, kvop.PutOp(&pb.PutRequest{Key: []byte("a"), Value: []byte("x"), IgnoreValue: true}))
			runAbortingTxn(c, kvop.PutOp(&pb.PutRequest{Key: []byte("a"), Lease: 1, IgnoreLease: true}))
		}},
		apicase.Case{Name: "invalid operations in the branch not taken", Run: func(c *apicase.C) {
			c.Txn(&pb.TxnRequest{Failure: []*pb.RequestOp{kvop.PutOp(&pb.PutRequest{})}})
			c.Txn(kvop.Then(kvop.Sub(&pb.TxnRequest{Failure: []*pb.RequestOp{kvop.RangeOp(&pb.RangeRequest{})}})))
		}},
		apicase.Case{Name: "operation without a request", Run: func(c *apicase.C) {
			runAbortingTxn(c, &pb.RequestOp{})
			runAbortingTxn(c, kvop.Sub(kvop.Then(&pb.RequestOp{})))
			c.Txn(&pb.TxnRequest{Failure: []*pb.RequestOp{{}}})
		}},
		apicase.Case{Name: "nested transaction without a body", Run: func(c *apicase.C) {
			runAbortingTxn(c, &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{}})
			runAbortingTxn(c, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{}})
		}},
		apicase.Case{Name: "put put of one key", Run: func(c *apicase.C) { runAbortingTxn(c, kvop.Put("a", "1"), kvop.Put("a", "2")) }},
		apicase.Case{Name: "put delete overlap", Run: func(c *apicase.C) {
			runAbortingTxn(c, kvop.Put("a", "1"), kvop.Del("a", ""))
			runAbortingTxn(c, kvop.Del("a", ""), kvop.Put("a", "1"))
			runAbortingTxn(c, kvop.Put("b", "1"), kvop.Del("a", "c"))
			runAbortingTxn(c, kvop.Del("a", "\x00"), kvop.Put("b", "1"))
			runAbortingTxn(c, kvop.Del("\x00", "\x00"), kvop.Put("b", "1"))
			runAbortingTxn(c, kvop.Del("a", "b"), kvop.Put("b", "1"))
			runAbortingTxn(c, kvop.Del("c", "a"), kvop.Put("b", "1"))
		}},
		apicase.Case{Name: "delete delete overlap is fine", Run: func(c *apicase.C) {
			c.Put("a=1", "b=1")
			runAbortingTxn(c, kvop.Del("a", "c"), kvop.Del("b", ""), kvop.Del("a", "\x00"))
		}},
		apicase.Case{Name: "range put overlap is fine", Run: func(c *apicase.C) { runAbortingTxn(c, kvop.Get("a"), kvop.Put("a", "1"), kvop.Get("a")) }},
		apicase.Case{Name: "duplicates across nested transactions", Run: func(c *apicase.C) {
			runAbortingTxn(c, kvop.Put("a", "1"), kvop.Sub(kvop.Then(kvop.Put("a", "2"))))
			runAbortingTxn(c, kvop.Sub(kvop.Then(kvop.Put("a", "1"))), kvop.Sub(kvop.Then(kvop.Put("a", "2"))))
			runAbortingTxn(c, kvop.Sub(kvop.Then(kvop.Put("a", "1"))), kvop.Sub(kvop.Then(kvop.Del("a", "b"))))
			runAbortingTxn(c, kvop.Sub(kvop.Then(kvop.Del("a", "b"))), kvop.Put("a", "1"))
			runAbortingTxn(c, kvop.Sub(&pb.TxnRequest{Success: []*pb.RequestOp{kvop.Put("a", "1")},
				Failure: []*pb.RequestOp{kvop.Put("a", "2")}}))
			runAbortingTxn(c, kvop.Sub(&pb.TxnRequest{Success: []*pb.RequestOp{kvop.Put("a", "1")},
				Failure: []*pb.RequestOp{kvop.Del("a", "")}}))
			runAbortingTxn(c, kvop.Put("b", "1"), kvop.Sub(&pb.TxnRequest{Failure: []*pb.RequestOp{kvop.Put("b", "2")}}))
			runAbortingTxn(c, kvop.Sub(kvop.Then(kvop.Sub(kvop.Then(kvop.Put("x", "1"))))), kvop.Sub(kvop.Then(kvop.Sub(kvop.Then(kvop.Del("x", ""))))))
		}},
		apicase.Case{Name: "duplicates in the else branch", Run: func(c *apicase.C) {
			c.Txn(&pb.TxnRequest{Failure: []*pb.RequestOp{kvop.Put("a", "1"), kvop.Put("a", "2")}})
		}},
		apicase.Case{Name: "too many operations", Run: func(c *apicase.C) {
			ops := func(n int) []*pb.RequestOp {
				var list []*pb.RequestOp
				for i := range n {
					list = append(list, kvop.Get(fmt.Sprint("k", i)))
				}
				return list
			}
			var compares []*pb.Compare
			for range 129 {
				compares = append(compares, kvop.Never())
			}
			for name, q := range orderedTxns(
				"128 then", &pb.TxnRequest{Success: ops(128)},
				"129 then", &pb.TxnRequest{Success: ops(129)},
				"129 else", &pb.TxnRequest{Failure: ops(129)},
				"128 and 128", &pb.TxnRequest{Success: ops(128), Failure: ops(128)},
				"129 compares", &pb.TxnRequest{Compare: compares},
				"128 compares", &pb.TxnRequest{Compare: compares[:128]},
			) {
				c.Log("%s", name)
				p, err := c.KV.Txn(c.Ctx, q)
				if err != nil {
					c.Answer("txn", p, err)
				} else {
					c.Log("%v %d", p.Succeeded, len(p.Responses))
				}
			}
		}},
		apicase.Case{Name: "budget shrinks with nesting", Run: func(c *apicase.C) {
			ops := func(n int, more ...*pb.RequestOp) *pb.TxnRequest {
				for i := range n {
					more = append(more, kvop.Get(fmt.Sprint("k", i)))
				}
				return kvop.Then(more...)
			}
			c.Txn(ops(99, kvop.Sub(ops(28))))
			c.Txn(ops(99, kvop.Sub(ops(29))))
			c.Txn(ops(9, kvop.Sub(ops(9, kvop.Sub(ops(108))))))
			c.Txn(ops(9, kvop.Sub(ops(9, kvop.Sub(ops(109))))))
		}},
		apicase.Case{Name: "127 levels", Run: func(c *apicase.C) {
			p, err := c.KV.Txn(c.Ctx, nest(127, kvop.Then(kvop.Put("deep", "1"))))
			if err != nil {
				c.Answer("txn", p, err)
				return
			}
			depth := 0
			for p != nil && len(p.Responses) == 1 {
				depth++
				p = p.Responses[0].GetResponseTxn()
			}
			c.Log("depth %d", depth)
			c.All()
		}},
		apicase.Case{Name: "128 levels and many", Run: func(c *apicase.C) {
			runAbortingTxn(c, kvop.Sub(nest(127, kvop.Then(kvop.Put("deep", "1")))))
			runAbortingTxn(c, kvop.Sub(nest(200, kvop.Then(kvop.Put("deep", "1")))))
			runAbortingTxn(c, kvop.Sub(nest(4000, kvop.Then(kvop.Put("deep", "1")))))
		}},
		apicase.Case{Name: "more levels than the parser takes", Run: func(c *apicase.C) {
			runAbortingTxn(c, kvop.Sub(nest(4900, kvop.Then(kvop.Put("deep", "1")))))
			runAbortingTxn(c, kvop.Sub(nest(5100, kvop.Then(kvop.Put("deep", "1")))))
		}},
		apicase.Case{Name: "max-txn-ops", Flags: []string{"--max-txn-ops=3"}, Run: func(c *apicase.C) {
			runAbortingTxn(c, kvop.Get("a"), kvop.Get("b"), kvop.Get("c"))
			runAbortingTxn(c, kvop.Get("a"), kvop.Get("b"), kvop.Get("c"), kvop.Get("d"))
			runAbortingTxn(c, kvop.Get("a"), kvop.Sub(kvop.Then(kvop.Get("b"))))
			runAbortingTxn(c, kvop.Get("a"), kvop.Sub(kvop.Then(kvop.Get("b"), kvop.Get("c"))))
		}},
		apicase.Case{Name: "request too large", Run: func(c *apicase.C) {
			big := string(make([]byte, 800000))
			runAbortingTxn(c, kvop.Put("a", big), kvop.Put("b", big))
			runAbortingTxn(c, kvop.Put("a", big), kvop.Put("b", "1"))
		}},
	)
}

// orderedTxns yields names and transactions in order.
func orderedTxns(list ...any) func(func(string, *pb.TxnRequest) bool) {
	return func(yield func(string, *pb.TxnRequest) bool) {
		for i := 0; i < len(list); i += 2 {
			if !yield(list[i].(string), list[i+1].(*pb.TxnRequest)) {
				return
			}
		}
	}
}
