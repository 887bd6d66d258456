package api

import (
	"fmt"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/internal/apicase"
	"quorate/compat/internal/kvop"
)

func init() {
	type Q = pb.WatchCreateRequest
	// sizes logs the incoming responses until the given number of events has arrived.
	sizes := func(c *apicase.C, w *apicase.W, events int) {
		for events > 0 {
			p := w.Next()
			events -= len(p.Events)
			c.Log("watch %d: %d events, fragment %v, header %s", p.WatchId, len(p.Events),
				p.Fragment, c.Revision(p.Header.Revision))
		}
	}
	register("watch history",
		apicase.Case{Name: "prev_kv of a key put and deleted in one transaction", Run: func(c *apicase.C) {
			c.Put("a=1")
			w := c.Watch(&Q{Key: []byte("a"), RangeEnd: kvop.Zero, PrevKv: true})
			c.Txn(kvop.Then(kvop.Sub(kvop.Then(kvop.Put("a", "2"))), kvop.Sub(kvop.Then(kvop.Del("a", "")))))
			c.Txn(kvop.Then(kvop.Sub(kvop.Then(kvop.Put("b", "1"))), kvop.Sub(kvop.Then(kvop.Del("b", "")))))
			w.Log(2)
			w = c.Watch(&Q{Key: []byte("a"), RangeEnd: kvop.Zero, PrevKv: true, StartRevision: c.Rev(1)})
			w.Log(1)
		}},
		apicase.Case{Name: "progress request with a watcher of the next revision", Run: func(c *apicase.C) {
			c.Put("b=1")
			w := c.Watch(&Q{Key: []byte("a"), StartRevision: c.Rev(2)})
			w.Progress()
			w.Quiet()
			c.Put("b=2")
			w.Progress()
			w.Log(1)
		}},
		apicase.Case{Name: "a response has 1000 revisions of what is watched", Run: func(c *apicase.C) {
			for i := range 1300 {
				c.Put("a=1", fmt.Sprintf("b=%d", i))
			}
			sizes(c, c.Watch(&Q{Key: []byte("a"), StartRevision: c.Rev(1)}), 1300)
		}},
		apicase.Case{Name: "filtered revisions count", Run: func(c *apicase.C) {
			for range 700 {
				c.Put("a=1")
				c.Delete("a")
			}
			w := c.Watch(&Q{Key: []byte("a"), StartRevision: c.Rev(1),
				Filters: []pb.WatchCreateRequest_FilterType{pb.WatchCreateRequest_NOPUT}})
			sizes(c, w, 700)
		}},
		apicase.Case{Name: "large values in one response or in fragments", Run: func(c *apicase.C) {
			for range 5 {
				c.Put("a=" + strings.Repeat("x", 900_000))
			}
			sizes(c, c.Watch(&Q{Key: []byte("a"), StartRevision: c.Rev(1)}), 5)
			sizes(c, c.WatchHistory(&Q{Key: []byte("a"), StartRevision: c.Rev(1), Fragment: true}), 5)
		}},
	)
}
