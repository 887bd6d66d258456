package api

import (
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/internal/apicase"
	"quorate/compat/internal/kvop"
)

func fill(c *apicase.C, n int) {
	for i := range n {
		c.Put(fmt.Sprintf("k%03d=%d", i, i))
	}
}

func init() {
	type R = pb.RangeRequest
	register("range stream",
		apicase.Case{Name: "empty result", Run: func(c *apicase.C) { c.RangeStream(kvop.All(&R{})) }},
		apicase.Case{Name: "empty key", Run: func(c *apicase.C) { c.RangeStream(&R{}) }},
		apicase.Case{Name: "one key", Run: func(c *apicase.C) { c.Put("a=1"); c.RangeStream(&R{Key: []byte("a")}) }},
		apicase.Case{Name: "chunks of 10 20 10", Run: func(c *apicase.C) { fill(c, 40); c.RangeStream(kvop.All(&R{})) }},
		apicase.Case{Name: "exactly one chunk", Run: func(c *apicase.C) { fill(c, 10); c.RangeStream(kvop.All(&R{})) }},
		apicase.Case{Name: "limit", Run: func(c *apicase.C) {
			fill(c, 40)
			for _, limit := range []int64{1, 10, 15, 30, 40, 41, -1} {
				c.Log("limit %d", limit)
				c.RangeStream(kvop.All(&R{Limit: limit}))
			}
		}},
		apicase.Case{Name: "count only", Run: func(c *apicase.C) {
			fill(c, 12)
			c.RangeStream(kvop.All(&R{CountOnly: true}))
			c.RangeStream(kvop.All(&R{CountOnly: true, Limit: 3}))
		}},
		apicase.Case{Name: "keys only", Run: func(c *apicase.C) { fill(c, 12); c.RangeStream(kvop.All(&R{KeysOnly: true})) }},
		apicase.Case{Name: "revision", Run: func(c *apicase.C) {
			fill(c, 12)
			c.Delete("k003")
			c.RangeStream(kvop.All(&R{Revision: c.Rev(11)}))
			c.RangeStream(kvop.All(&R{Revision: c.Rev(14)}))
			c.RangeStream(kvop.All(&R{Revision: -3}))
		}},
		apicase.Case{Name: "compacted", Run: func(c *apicase.C) {
			fill(c, 5)
			c.Compact(c.Rev(3), true)
			c.RangeStream(kvop.All(&R{Revision: c.Rev(2)}))
			c.RangeStream(kvop.All(&R{Revision: c.Rev(3)}))
		}},
		apicase.Case{Name: "serializable", Run: func(c *apicase.C) {
			fill(c, 3)
			c.RangeStream(kvop.All(&R{Serializable: true}))
		}},
		apicase.Case{Name: "sort orders", Run: func(c *apicase.C) {
			fill(c, 3)
			for order := range int32(4) {
				for target := range int32(6) {
					c.Log("order %d target %d", order, target)
					c.RangeStream(kvop.All(&R{SortOrder: pb.RangeRequest_SortOrder(order),
						SortTarget: pb.RangeRequest_SortTarget(target)}))
				}
			}
		}},
		apicase.Case{Name: "filters are refused", Run: func(c *apicase.C) {
			fill(c, 3)
			c.RangeStream(kvop.All(&R{MinModRevision: 1}))
			c.RangeStream(kvop.All(&R{MaxModRevision: 1}))
			c.RangeStream(kvop.All(&R{MinCreateRevision: 1}))
			c.RangeStream(kvop.All(&R{MaxCreateRevision: -1}))
		}},
		apicase.Case{Name: "chunks shrink for large values", Run: func(c *apicase.C) {
			value := make([]byte, 200<<10)
			for i := range 60 {
				_, err := c.KV.Put(c.Ctx, &pb.PutRequest{Key: fmt.Appendf(nil, "v%02d", i), Value: value})
				c.Must(err)
			}
			c.RangeStream(kvop.All(&R{}))
		}},
	)
}
