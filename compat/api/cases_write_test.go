package api

import (
	"bytes"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/internal/apicase"
	"quorate/compat/internal/kvop"
)

func init() {
	type P = pb.PutRequest
	type D = pb.DeleteRangeRequest
	register("put",
		apicase.Case{Name: "create", Run: func(c *apicase.C) { c.PutReq(&P{Key: []byte("a"), Value: []byte("1")}); c.All() }},
		apicase.Case{Name: "overwrite", Run: func(c *apicase.C) {
			c.PutReq(&P{Key: []byte("a"), Value: []byte("1")})
			c.PutReq(&P{Key: []byte("a"), Value: []byte("1")})
			c.All()
		}},
		apicase.Case{Name: "empty key", Run: func(c *apicase.C) { c.PutReq(&P{Value: []byte("1")}) }},
		apicase.Case{Name: "empty value", Run: func(c *apicase.C) { c.PutReq(&P{Key: []byte("a")}); c.All() }},
		apicase.Case{Name: "prev_kv", Run: func(c *apicase.C) {
			c.PutReq(&P{Key: []byte("a"), Value: []byte("1"), PrevKv: true})
			c.PutReq(&P{Key: []byte("a"), Value: []byte("2"), PrevKv: true})
			c.Delete("a")
			c.PutReq(&P{Key: []byte("a"), Value: []byte("3"), PrevKv: true})
		}},
		apicase.Case{Name: "prev_kv shows the lease", Run: func(c *apicase.C) {
			c.Grant(5, 100)
			c.PutReq(&P{Key: []byte("a"), Value: []byte("1"), Lease: 5})
			c.PutReq(&P{Key: []byte("a"), Value: []byte("2"), PrevKv: true})
		}},
		apicase.Case{Name: "ignore_value", Run: func(c *apicase.C) {
			c.PutReq(&P{Key: []byte("a"), IgnoreValue: true})
			c.Put("a=1")
			c.PutReq(&P{Key: []byte("a"), IgnoreValue: true, PrevKv: true})
			c.PutReq(&P{Key: []byte("a"), Value: []byte("x"), IgnoreValue: true})
			c.All()
		}},
		apicase.Case{Name: "ignore_lease", Run: func(c *apicase.C) {
			c.Grant(5, 100)
			c.PutReq(&P{Key: []byte("a"), Value: []byte("1"), IgnoreLease: true})
			c.PutReq(&P{Key: []byte("a"), Value: []byte("1"), Lease: 5})
			c.PutReq(&P{Key: []byte("a"), Value: []byte("2"), IgnoreLease: true})
			c.PutReq(&P{Key: []byte("a"), Value: []byte("2"), Lease: 5, IgnoreLease: true})
			c.All()
		}},
		apicase.Case{Name: "ignore_value and ignore_lease together", Run: func(c *apicase.C) {
			c.Grant(5, 100)
			c.PutReq(&P{Key: []byte("a"), Value: []byte("1"), Lease: 5})
			c.PutReq(&P{Key: []byte("a"), IgnoreValue: true, IgnoreLease: true})
			c.All()
		}},
		apicase.Case{Name: "ignore_value with a new lease", Run: func(c *apicase.C) {
			c.Put("a=1")
			c.Grant(5, 100)
			c.PutReq(&P{Key: []byte("a"), IgnoreValue: true, Lease: 5})
			c.All()
		}},
		apicase.Case{Name: "order of validation", Run: func(c *apicase.C) {
			c.PutReq(&P{Value: []byte("x"), IgnoreValue: true, Lease: 9, IgnoreLease: true})
			c.PutReq(&P{Key: []byte("a"), Value: []byte("x"), IgnoreValue: true, Lease: 9, IgnoreLease: true})
			c.PutReq(&P{Key: []byte("a"), IgnoreValue: true, Lease: 9, IgnoreLease: true})
			c.PutReq(&P{Key: []byte("a"), IgnoreValue: true, Lease: 9})
		}},
		apicase.Case{Name: "unknown lease", Run: func(c *apicase.C) {
			c.PutReq(&P{Key: []byte("a"), Value: []byte("1"), Lease: 12345})
			c.PutReq(&P{Key: []byte("a"), Value: []byte("1"), Lease: -3})
			c.All()
		}},
		apicase.Case{Name: "lease is replaced and removed", Run: func(c *apicase.C) {
			c.Grant(5, 100)
			c.Grant(6, 100)
			c.PutReq(&P{Key: []byte("a"), Value: []byte("1"), Lease: 5})
			c.PutReq(&P{Key: []byte("a"), Value: []byte("2"), Lease: 6})
			c.Revoke(5)
			c.All()
			c.PutReq(&P{Key: []byte("a"), Value: []byte("3")})
			c.Revoke(6)
			c.All()
		}},
		apicase.Case{Name: "request too large", Run: func(c *apicase.C) {
			c.PutReq(&P{Key: []byte("a"), Value: bytes.Repeat([]byte("x"), 1572864)})
			c.PutReq(&P{Key: []byte("a"), Value: bytes.Repeat([]byte("x"), 1572864-100)})
			c.PutReq(&P{Key: []byte("a"), Value: bytes.Repeat([]byte("x"), 2097152)})
			c.All()
		}},
		apicase.Case{Name: "many versions", Run: func(c *apicase.C) {
			for range 150 {
				c.Put("a=x")
			}
			c.All()
			c.Range(&pb.RangeRequest{Key: []byte("a"), Revision: c.Rev(128)})
		}},
	)
	register("delete",
		apicase.Case{Name: "empty key", Run: func(c *apicase.C) { c.Del(&D{}); c.Del(&D{RangeEnd: kvop.Zero}) }},
		apicase.Case{Name: "missing key makes no revision", Run: func(c *apicase.C) {
			c.Del(&D{Key: []byte("a")})
			c.Del(&D{Key: []byte("a"), PrevKv: true})
		}},
		apicase.Case{Name: "one key", Run: func(c *apicase.C) { c.Put("a=1", "b=1"); c.Del(&D{Key: []byte("a")}); c.All() }},
		apicase.Case{Name: "twice", Run: func(c *apicase.C) { c.Put("a=1"); c.Del(&D{Key: []byte("a")}); c.Del(&D{Key: []byte("a")}) }},
		apicase.Case{Name: "range is one revision", Run: func(c *apicase.C) {
			c.Put("a=1", "b=1", "c=1", "d=1")
			c.Del(&D{Key: []byte("b"), RangeEnd: []byte("d")})
			c.All()
		}},
		apicase.Case{Name: "prev_kv of a range", Run: func(c *apicase.C) {
			c.Grant(5, 100)
			c.Put("c=3", "a=1")
			c.PutReq(&P{Key: []byte("b"), Value: []byte("2"), Lease: 5})
			c.Del(&D{Key: []byte("a"), RangeEnd: kvop.Zero, PrevKv: true})
		}},
		apicase.Case{Name: "end before start", Run: func(c *apicase.C) {
			c.Put("a=1", "b=1")
			c.Del(&D{Key: []byte("b"), RangeEnd: []byte("a"), PrevKv: true})
			c.All()
		}},
		apicase.Case{Name: "everything", Run: func(c *apicase.C) {
			c.Put("a=1", "b=1")
			c.Del(&D{Key: kvop.Zero, RangeEnd: kvop.Zero})
			c.All()
		}},
		apicase.Case{Name: "detaches from the lease", Run: func(c *apicase.C) {
			c.Grant(5, 100)
			c.PutReq(&P{Key: []byte("a"), Value: []byte("1"), Lease: 5})
			c.Del(&D{Key: []byte("a")})
			c.Put("a=2")
			c.Revoke(5)
			c.All()
		}},
		apicase.Case{Name: "history before the deletion is readable", Run: func(c *apicase.C) {
			c.Put("a=1", "b=1")
			c.Del(&D{Key: kvop.Zero, RangeEnd: kvop.Zero})
			c.Range(&pb.RangeRequest{Key: kvop.Zero, RangeEnd: kvop.Zero, Revision: c.Rev(2)})
		}},
	)
}
