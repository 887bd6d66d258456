package api

import (
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/internal/apicase"
	"quorate/compat/internal/kvop"
)

// threeKeys writes the keys a, b and c so that they sort differently by key, version, create revision, mod revision and
// value. They are created in the order b, a, c, and end with the versions a=1, b=3, c=2.
func threeKeys(c *apicase.C) { c.Put("b=1", "a=9", "c=5", "c=2", "b=2", "b=7") }

func init() {
	type R = pb.RangeRequest
	register("range",
		apicase.Case{Name: "empty key", Run: func(c *apicase.C) { c.Range(&R{}) }},
		apicase.Case{Name: "missing key", Run: func(c *apicase.C) { c.Range(&R{Key: []byte("a")}) }},
		apicase.Case{Name: "one key", Run: func(c *apicase.C) { c.Put("a=1"); c.Range(&R{Key: []byte("a")}) }},
		apicase.Case{Name: "binary key and value", Run: func(c *apicase.C) {
			c.PutReq(&pb.PutRequest{Key: []byte{0, 255, 10}, Value: []byte{255, 0, 13, 10}})
			c.Range(&R{Key: []byte{0, 255, 10}})
		}},
		apicase.Case{Name: "empty value", Run: func(c *apicase.C) { c.Put("a"); c.Range(&R{Key: []byte("a")}) }},
		apicase.Case{Name: "interval is half open", Run: func(c *apicase.C) {
			c.Put("a=1", "b=2", "c=3")
			c.Range(&R{Key: []byte("a"), RangeEnd: []byte("c")})
		}},
		apicase.Case{Name: "from key", Run: func(c *apicase.C) {
			c.Put("a=1", "b=2", "c=3")
			c.Range(&R{Key: []byte("b"), RangeEnd: kvop.Zero})
		}},
		apicase.Case{Name: "everything", Run: func(c *apicase.C) { c.Put("a=1", "b=2"); c.All() }},
		apicase.Case{Name: "empty key with range end", Run: func(c *apicase.C) {
			c.Put("a=1")
			c.Range(&R{RangeEnd: kvop.Zero})
		}},
		apicase.Case{Name: "empty range end on the wire", Run: func(c *apicase.C) {
			c.Put("a=1", "b=2", "c=3")
			// Go's encoder would omit the empty field. The request must delete only "b".
			c.Raw("/etcdserverpb.KV/DeleteRange", []byte{0x0a, 1, 'b', 0x12, 0})
			c.All()
			request := &R{Key: []byte("a")}
			request.ProtoReflect().SetUnknown([]byte{0x12, 0})
			c.Range(request)
		}},
		apicase.Case{Name: "end before start", Run: func(c *apicase.C) {
			c.Put("a=1", "b=2")
			c.Range(&R{Key: []byte("b"), RangeEnd: []byte("a")})
			c.Range(&R{Key: []byte("b"), RangeEnd: []byte("b")})
		}},
		apicase.Case{Name: "prefix", Run: func(c *apicase.C) {
			c.Put("p=0", "p/1=1", "p/2=2", "p0=3", "q=4")
			c.Range(&R{Key: []byte("p/"), RangeEnd: []byte("p0")})
		}},
		apicase.Case{Name: "prefix of 0xff", Run: func(c *apicase.C) {
			c.Put("a=1", "\xff=2", "\xff\xff=3")
			c.Range(&R{Key: []byte{0xff}, RangeEnd: kvop.Zero})
		}},
		apicase.Case{Name: "limit", Run: func(c *apicase.C) {
			c.Put("a=1", "b=2", "c=3")
			for _, limit := range []int64{1, 2, 3, 4, 0, -1} {
				c.Range(kvop.All(&R{Limit: limit}))
			}
		}},
		apicase.Case{Name: "count only", Run: func(c *apicase.C) {
			c.Put("a=1", "b=2", "c=3")
			c.Range(kvop.All(&R{CountOnly: true}))
			c.Range(kvop.All(&R{CountOnly: true, Limit: 1}))
			c.Range(&R{Key: []byte("zz"), CountOnly: true})
			c.Range(kvop.All(&R{CountOnly: true, KeysOnly: true}))
		}},
		apicase.Case{Name: "count only in the past", Run: func(c *apicase.C) {
			c.Put("a=1", "b=2", "c=3")
			c.Delete("a")
			c.Range(kvop.All(&R{CountOnly: true, Revision: c.Rev(2)}))
			c.Range(kvop.All(&R{CountOnly: true, Revision: c.Rev(4)}))
		}},
		apicase.Case{Name: "keys only", Run: func(c *apicase.C) {
			c.Put("a=1", "b=2")
			c.Range(kvop.All(&R{KeysOnly: true}))
			c.Range(&R{Key: []byte("a"), KeysOnly: true})
		}},
		apicase.Case{Name: "keys only in the past", Run: func(c *apicase.C) {
			c.Put("a=1", "a=2", "b=1", "a=3")
			c.Range(kvop.All(&R{KeysOnly: true, Revision: c.Rev(2)}))
			c.Range(kvop.All(&R{KeysOnly: true, Revision: c.Rev(3), Limit: 1}))
		}},
		apicase.Case{Name: "count only with filters", Run: func(c *apicase.C) {
			c.Put("a=1", "b=2", "c=3")
			c.Range(kvop.All(&R{CountOnly: true, MinModRevision: c.Rev(3)}))
		}},
		apicase.Case{Name: "revision in the past", Run: func(c *apicase.C) {
			c.Put("a=1", "a=2", "b=1")
			c.Delete("a")
			for n := int64(0); n <= 4; n++ {
				c.Range(kvop.All(&R{Revision: c.Rev(n)}))
			}
		}},
		apicase.Case{Name: "revision in the future", Run: func(c *apicase.C) {
			c.Range(&R{Key: []byte("a"), Revision: c.Rev(1)})
		}},
		apicase.Case{Name: "negative revision", Run: func(c *apicase.C) {
			c.Put("a=1")
			c.Range(&R{Key: []byte("a"), Revision: -5})
		}},
		apicase.Case{Name: "revision with limit and count", Run: func(c *apicase.C) {
			c.Put("a=1", "b=1", "c=1", "d=1")
			c.Range(kvop.All(&R{Revision: c.Rev(3), Limit: 2}))
		}},
		apicase.Case{Name: "version restarts after a deletion", Run: func(c *apicase.C) {
			c.Put("a=1", "a=2")
			c.Delete("a")
			c.Put("a=3")
			c.All()
		}},
		apicase.Case{Name: "min mod revision", Run: func(c *apicase.C) {
			threeKeys(c)
			c.Range(kvop.All(&R{MinModRevision: c.Rev(4)}))
			c.Range(kvop.All(&R{MinModRevision: -1}))
		}},
		apicase.Case{Name: "max mod revision", Run: func(c *apicase.C) {
			threeKeys(c)
			c.Range(kvop.All(&R{MaxModRevision: c.Rev(4)}))
			c.Range(kvop.All(&R{MaxModRevision: -1}))
		}},
		apicase.Case{Name: "min create revision", Run: func(c *apicase.C) {
			threeKeys(c)
			c.Range(kvop.All(&R{MinCreateRevision: c.Rev(2)}))
		}},
		apicase.Case{Name: "max create revision", Run: func(c *apicase.C) {
			threeKeys(c)
			c.Range(kvop.All(&R{MaxCreateRevision: c.Rev(2)}))
		}},
		apicase.Case{Name: "all filters at once", Run: func(c *apicase.C) {
			threeKeys(c)
			c.Range(kvop.All(&R{MinModRevision: c.Rev(3), MaxModRevision: c.Rev(5),
				MinCreateRevision: c.Rev(2), MaxCreateRevision: c.Rev(3)}))
		}},
		apicase.Case{Name: "filters with limit", Run: func(c *apicase.C) {
			c.Put("a=1", "b=1", "c=1", "d=1", "e=1")
			c.Range(kvop.All(&R{MinModRevision: c.Rev(2), Limit: 2}))
			c.Range(kvop.All(&R{MinModRevision: c.Rev(4), Limit: 2}))
			c.Range(kvop.All(&R{MaxModRevision: c.Rev(1), Limit: 1}))
		}},
		apicase.Case{Name: "filters with keys only", Run: func(c *apicase.C) {
			threeKeys(c)
			c.Range(kvop.All(&R{MinModRevision: c.Rev(4), KeysOnly: true}))
		}},
		apicase.Case{Name: "sort with limit", Run: func(c *apicase.C) {
			threeKeys(c)
			for order := range int32(3) {
				for target := range int32(5) {
					c.Log("order %d target %d", order, target)
					c.Range(kvop.All(&R{Limit: 2, SortOrder: pb.RangeRequest_SortOrder(order),
						SortTarget: pb.RangeRequest_SortTarget(target)}))
				}
			}
		}},
		apicase.Case{Name: "sort with filter", Run: func(c *apicase.C) {
			threeKeys(c)
			c.Range(kvop.All(&R{Limit: 1, MinModRevision: c.Rev(3),
				SortOrder: pb.RangeRequest_DESCEND, SortTarget: pb.RangeRequest_CREATE}))
		}},
		apicase.Case{Name: "sort target without order fetches limit+1 keys first", Run: func(c *apicase.C) {
			c.Put("y4=1", "y3=1", "y2=1", "y1=1")
			c.Range(kvop.All(&R{Limit: 1, SortTarget: pb.RangeRequest_MOD}))
			c.Range(kvop.All(&R{Limit: 1, SortTarget: pb.RangeRequest_MOD,
				SortOrder: pb.RangeRequest_ASCEND}))
			c.Range(kvop.All(&R{Limit: 2, SortTarget: pb.RangeRequest_CREATE}))
		}},
		apicase.Case{Name: "sort by value", Run: func(c *apicase.C) {
			c.Put("a=zz", "b=", "c=z", "d=\xff")
			c.Range(kvop.All(&R{SortTarget: pb.RangeRequest_VALUE}))
			c.Range(kvop.All(&R{SortTarget: pb.RangeRequest_VALUE, SortOrder: pb.RangeRequest_DESCEND,
				KeysOnly: true}))
		}},
		apicase.Case{Name: "sort in the past", Run: func(c *apicase.C) {
			threeKeys(c)
			c.Range(kvop.All(&R{Revision: c.Rev(4), SortOrder: pb.RangeRequest_DESCEND,
				SortTarget: pb.RangeRequest_VERSION, Limit: 1}))
		}},
		apicase.Case{Name: "sort descending by key", Run: func(c *apicase.C) {
			c.Put("a=1", "b=2", "c=3")
			c.Range(kvop.All(&R{SortOrder: pb.RangeRequest_DESCEND, Limit: 2}))
			c.Range(kvop.All(&R{SortOrder: pb.RangeRequest_DESCEND, KeysOnly: true}))
		}},
		apicase.Case{Name: "unknown sort order", Run: func(c *apicase.C) { c.Range(kvop.All(&R{SortOrder: 3})) }},
		apicase.Case{Name: "unknown sort target", Run: func(c *apicase.C) { c.Range(kvop.All(&R{SortTarget: 5})) }},
		apicase.Case{Name: "negative sort options", Run: func(c *apicase.C) {
			c.Range(kvop.All(&R{SortTarget: -1}))
			c.Range(kvop.All(&R{SortOrder: -1}))
		}},
		apicase.Case{Name: "serializable", Run: func(c *apicase.C) {
			c.Put("a=1")
			c.Range(&R{Key: []byte("a"), Serializable: true})
			c.Range(&R{Key: []byte("a"), Serializable: true, Revision: c.Rev(9)})
		}},
		apicase.Case{Name: "compacted revision", Run: func(c *apicase.C) {
			c.Put("a=1", "a=2", "a=3")
			c.Compact(c.Rev(2), true)
			for n := int64(1); n <= 3; n++ {
				c.Range(&R{Key: []byte("a"), Revision: c.Rev(n)})
				c.Range(&R{Key: []byte("a"), Revision: c.Rev(n), CountOnly: true})
				c.Range(&R{Key: []byte("a"), Revision: c.Rev(n), KeysOnly: true})
			}
		}},
		apicase.Case{Name: "header revision is the present one", Run: func(c *apicase.C) {
			c.Put("a=1", "b=1", "c=1")
			c.Range(&R{Key: []byte("a"), Revision: c.Rev(1)})
		}},
		apicase.Case{Name: "many keys", Run: func(c *apicase.C) {
			for i := range 300 {
				c.Put(fmt.Sprintf("k%03d=%d", i, i))
			}
			c.Range(kvop.All(&R{}))
			c.Range(kvop.All(&R{Limit: 100}))
			c.Range(&R{Key: []byte("k100"), RangeEnd: []byte("k110"), KeysOnly: true})
			c.Range(kvop.All(&R{Revision: c.Rev(200), SortOrder: pb.RangeRequest_DESCEND, Limit: 3}))
		}},
		apicase.Case{Name: "large values", Run: func(c *apicase.C) {
			for i := range 4 {
				value := make([]byte, 1<<20)
				for j := range value {
					value[j] = byte(i + j%251)
				}
				c.PutReq(&pb.PutRequest{Key: fmt.Appendf(nil, "big%d", i), Value: value})
			}
			c.All()
		}},
		apicase.Case{Name: "long key", Run: func(c *apicase.C) {
			key := make([]byte, 40000)
			for i := range key {
				key[i] = byte('a' + i%26)
			}
			c.PutReq(&pb.PutRequest{Key: key, Value: []byte("v")})
			c.Range(&R{Key: key})
			c.Range(&R{Key: append(key, 'x')})
		}},
	)
}
