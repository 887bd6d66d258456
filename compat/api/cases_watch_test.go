package api

import (
	"bytes"
	"context"
	"fmt"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/kvop"
)

func init() {
	type W = pb.WatchCreateRequest
	everything := func(q *W) *W {
		q.Key, q.RangeEnd = kvop.Zero, kvop.Zero
		return q
	}
	register("watch create",
		apicase.Case{Name: "answer", Run: func(c *apicase.C) { c.Watch(&W{Key: []byte("a")}) }},
		apicase.Case{Name: "empty key", Run: func(c *apicase.C) {
			w := c.Watch(&W{}, &W{RangeEnd: kvop.Zero})
			c.Put("a=1")
			w.Log(1)
			c.PutReq(&pb.PutRequest{Key: kvop.Zero, Value: []byte("x")})
			w.Next()
			w.Next()
		}},
		apicase.Case{Name: "empty interval", Run: func(c *apicase.C) {
			w := c.Watch(&W{Key: []byte("b"), RangeEnd: []byte("a")}, &W{Key: []byte("b"), RangeEnd: []byte("b")})
			w.Create(&W{Key: []byte("a")})
		}},
		apicase.Case{Name: "negative start", Run: func(c *apicase.C) {
			w := c.Watch(&W{Key: []byte("a"), StartRevision: -1})
			w.Create(&W{Key: []byte("a")})
		}},
		apicase.Case{Name: "ids are counted", Run: func(c *apicase.C) {
			w := c.Watch(&W{Key: []byte("a")}, &W{Key: []byte("b")}, &W{Key: []byte("c"), WatchId: 7},
				&W{Key: []byte("d"), WatchId: 2}, &W{Key: []byte("e")}, &W{Key: []byte("f")})
			w.Cancel(3)
			w.Log(1)
			w.Create(&W{Key: []byte("g")})
		}},
		apicase.Case{Name: "negative ids", Run: func(c *apicase.C) {
			c.Watch(&W{Key: []byte("a"), WatchId: -7}, &W{Key: []byte("a"), WatchId: -2}, &W{Key: []byte("a")})
		}},
		apicase.Case{Name: "duplicate id", Run: func(c *apicase.C) {
			w := c.Watch(&W{Key: []byte("a"), WatchId: 4}, &W{Key: []byte("b"), WatchId: 4})
			c.Put("a=1", "b=1")
			w.Log(1)
			w.Cancel(4)
			w.Log(1)
			w.Create(&W{Key: []byte("c"), WatchId: 4})
		}},
		apicase.Case{Name: "empty request is ignored", Run: func(c *apicase.C) {
			w := c.Watch()
			w.Send(&pb.WatchRequest{})
			w.Create(&W{Key: []byte("a")})
		}},
		apicase.Case{Name: "unknown filters are ignored", Run: func(c *apicase.C) {
			w := c.Watch(&W{Key: []byte("a"), Filters: []pb.WatchCreateRequest_FilterType{9, -1}})
			c.Put("a=1")
			w.Log(1)
		}},
	)
	register("watch",
		apicase.Case{Name: "put and delete", Run: func(c *apicase.C) {
			w := c.Watch(&W{Key: []byte("a")})
			c.Put("a=1", "b=1", "a=2")
			c.Delete("a")
			w.Log(3)
		}},
		apicase.Case{Name: "interval", Run: func(c *apicase.C) {
			w := c.Watch(&W{Key: []byte("b"), RangeEnd: []byte("d")})
			c.Put("a=1", "b=1", "c=1", "d=1")
			c.Del(&pb.DeleteRangeRequest{Key: kvop.Zero, RangeEnd: kvop.Zero})
			w.Log(3)
			w.Quiet()
		}},
		apicase.Case{Name: "from key", Run: func(c *apicase.C) {
			w := c.Watch(&W{Key: []byte("b"), RangeEnd: kvop.Zero})
			c.Put("a=1", "b=1", "z=1")
			w.Log(2)
		}},
		apicase.Case{Name: "transaction is one answer", Run: func(c *apicase.C) {
			c.Put("d=1", "e=1")
			w := c.Watch(everything(&W{PrevKv: true}))
			c.Txn(kvop.Then(kvop.Put("b", "1"), kvop.Put("a", "1"), kvop.Del("d", "z"), kvop.Sub(kvop.Then(kvop.Put("zz", "1")))))
			w.Log(1)
		}},
		apicase.Case{Name: "put and delete of one key in one transaction", Run: func(c *apicase.C) {
			c.Put("a=1", "b=1")
			w := c.Watch(everything(&W{PrevKv: true}))
			c.Txn(kvop.Then(kvop.Del("a", ""), kvop.Del("a", "c")))
			w.Log(1)
		}},
		apicase.Case{Name: "put, then deleted, in one transaction", Run: func(c *apicase.C) {
			c.Put("a=0")
			ask := func() *W { return everything(&W{PrevKv: true}) }
			w := c.Watch(ask())
			c.Txn(kvop.Then(kvop.Sub(kvop.Then(kvop.Put("a", "1"), kvop.Put("new", "1"))), kvop.Sub(kvop.Then(kvop.Del("a", "z")))))
			w.Log(1)
			q := ask()
			q.StartRevision = c.Rev(2)
			c.Watch(q).Log(1)
		}},
		apicase.Case{Name: "deleted, then put, in one transaction", Run: func(c *apicase.C) {
			c.Put("a=0", "b=0")
			ask := func() *W { return everything(&W{PrevKv: true}) }
			w := c.Watch(ask())
			c.Txn(kvop.Then(kvop.Del("a", "\x00"), kvop.Put("a", "1"), kvop.Put("c", "1")))
			w.Log(1)
			q := ask()
			q.StartRevision = c.Rev(3)
			c.Watch(q).Log(1)
		}},
		apicase.Case{Name: "prev_kv", Run: func(c *apicase.C) {
			c.Put("a=0")
			w := c.Watch(&W{Key: []byte("a"), PrevKv: true})
			c.Put("a=1")
			c.Delete("a")
			c.Put("a=2", "a=3")
			w.Log(4)
		}},
		apicase.Case{Name: "prev_kv carries the lease", Run: func(c *apicase.C) {
			c.Grant(7, 100)
			c.PutReq(&pb.PutRequest{Key: []byte("a"), Value: []byte("1"), Lease: 7})
			w := c.Watch(&W{Key: []byte("a"), PrevKv: true})
			c.Revoke(7)
			w.Log(1)
		}},
		apicase.Case{Name: "filter puts", Run: func(c *apicase.C) {
			w := c.Watch(&W{Key: []byte("a"), Filters: []pb.WatchCreateRequest_FilterType{pb.WatchCreateRequest_NOPUT}})
			c.Put("a=1", "a=2")
			c.Delete("a")
			w.Log(1)
			w.Quiet()
		}},
		apicase.Case{Name: "filter deletes", Run: func(c *apicase.C) {
			w := c.Watch(&W{Key: []byte("a"), PrevKv: true,
				Filters: []pb.WatchCreateRequest_FilterType{pb.WatchCreateRequest_NODELETE}})
			c.Put("a=1")
			c.Delete("a")
			c.Put("a=2")
			w.Log(2)
			w.Quiet()
		}},
		apicase.Case{Name: "both filters", Run: func(c *apicase.C) {
			w := c.Watch(&W{Key: []byte("a"), StartRevision: c.Rev(1),
				Filters: []pb.WatchCreateRequest_FilterType{1, 0, 1}})
			c.Put("a=1")
			c.Delete("a")
			w.Quiet()
		}},
		apicase.Case{Name: "from the past", Run: func(c *apicase.C) {
			c.Put("a=1", "b=1", "a=2")
			c.Delete("a")
			w := c.Watch(everything(&W{StartRevision: c.Rev(2)}))
			w.Log(1)
			c.Put("c=1")
			w.Log(1)
		}},
		apicase.Case{Name: "from the past with prev_kv and filter", Run: func(c *apicase.C) {
			c.Put("a=1", "b=1", "a=2")
			c.Delete("a")
			c.Put("a=3")
			w := c.Watch(everything(&W{StartRevision: c.Rev(2), PrevKv: true,
				Filters: []pb.WatchCreateRequest_FilterType{pb.WatchCreateRequest_NOPUT}}))
			w.Log(1)
		}},
		apicase.Case{Name: "past without matches", Run: func(c *apicase.C) {
			c.Put("a=1", "b=1")
			w := c.Watch(&W{Key: []byte("zz"), StartRevision: c.Rev(1)})
			c.Put("zz=1")
			w.Events(1)
		}},
		apicase.Case{Name: "from the present", Run: func(c *apicase.C) {
			c.Put("a=1")
			w := c.Watch(&W{Key: []byte("a"), StartRevision: c.Rev(1)})
			w.Log(1)
		}},
		apicase.Case{Name: "from the next revision", Run: func(c *apicase.C) {
			c.Put("a=1")
			w := c.Watch(&W{Key: []byte("a"), StartRevision: c.Rev(2)})
			c.Put("a=2")
			w.Log(1)
		}},
		apicase.Case{Name: "from the future", Run: func(c *apicase.C) {
			w := c.Watch(&W{Key: []byte("a"), StartRevision: c.Rev(3)})
			c.Put("a=1", "a=2", "a=3", "a=4")
			w.Log(2)
		}},
		apicase.Case{Name: "transaction seen from inside its past", Run: func(c *apicase.C) {
			c.Txn(kvop.Then(kvop.Put("a", "1"), kvop.Put("b", "1"), kvop.Put("c", "1")))
			w := c.Watch(&W{Key: []byte("b"), RangeEnd: kvop.Zero, StartRevision: c.Rev(1)})
			w.Log(1)
		}},
		apicase.Case{Name: "from a compacted revision", Run: func(c *apicase.C) {
			c.Put("a=1", "a=2", "a=3")
			c.Compact(c.Rev(2), true)
			w := c.Watch(&W{Key: []byte("a"), StartRevision: c.Rev(1)})
			w.Log(1)
			w.Create(&W{Key: []byte("a")})
		}},
		apicase.Case{Name: "from exactly the compacted revision", Run: func(c *apicase.C) {
			c.Put("a=1", "a=2", "a=3")
			c.Compact(c.Rev(2), true)
			w := c.Watch(&W{Key: []byte("a"), StartRevision: c.Rev(2), PrevKv: true})
			w.Log(1)
		}},
		apicase.Case{Name: "prev_kv that was compacted", Run: func(c *apicase.C) {
			c.Put("a=1", "a=2", "a=3", "a=4")
			c.Compact(c.Rev(3), true)
			w := c.Watch(&W{Key: []byte("a"), StartRevision: c.Rev(3), PrevKv: true})
			w.Log(1)
		}},
		apicase.Case{Name: "cancel", Run: func(c *apicase.C) {
			w := c.Watch(&W{Key: []byte("a")}, &W{Key: []byte("b")})
			c.Put("a=1")
			w.Log(1)
			w.Cancel(0)
			w.Log(1)
			c.Put("a=2", "b=1")
			w.Log(1)
		}},
		apicase.Case{Name: "cancel of an unknown id", Run: func(c *apicase.C) {
			w := c.Watch(&W{Key: []byte("a")})
			w.Cancel(55)
			w.Quiet()
			w.Cancel(0)
			w.Log(1)
			w.Cancel(0)
			w.Quiet()
		}},
		apicase.Case{Name: "progress request", Run: func(c *apicase.C) {
			w := c.Watch(&W{Key: []byte("a")})
			c.Put("b=1")
			w.Progress()
			w.Log(1)
			c.Put("a=1")
			w.Log(1)
			w.Progress()
			w.Log(1)
		}},
		apicase.Case{Name: "progress request without watchers", Run: func(c *apicase.C) {
			w := c.Watch()
			w.Progress()
			w.Quiet()
		}},
		apicase.Case{Name: "progress request with a watcher in the future", Run: func(c *apicase.C) {
			w := c.Watch(&W{Key: []byte("a"), StartRevision: c.Rev(5)})
			w.Progress()
			w.Quiet()
		}},
		apicase.Case{Name: "progress request after a cancel", Run: func(c *apicase.C) {
			w := c.Watch(&W{Key: []byte("a")})
			w.Cancel(0)
			w.Log(1)
			w.Progress()
			w.Quiet()
		}},
		apicase.Case{Name: "half close keeps the stream", Run: func(c *apicase.C) {
			w := c.Watch(&W{Key: []byte("a")})
			c.Must(w.Stream.CloseSend())
			c.Put("a=1", "a=2")
			w.Log(2)
		}},
		apicase.Case{Name: "client cancel", Run: func(c *apicase.C) {
			w := c.Watch(&W{Key: []byte("a")})
			w.CancelContext()
			w.End()
		}},
		apicase.Case{Name: "many watchers of one key", Run: func(c *apicase.C) {
			var creates []*W
			for range 40 {
				creates = append(creates, &W{Key: []byte("a")})
			}
			w := c.Watch(creates...)
			c.Put("a=1")
			seen := map[int64]int{}
			for range 40 {
				p := w.Next()
				seen[p.WatchId] += len(p.Events)
			}
			c.Log("%v", seen)
		}},
		apicase.Case{Name: "catching up in batches of 1000 revisions", Run: func(c *apicase.C) {
			for i := range 1300 {
				c.Put(fmt.Sprintf("a=%d", i))
			}
			w := c.Watch(&W{Key: []byte("a"), StartRevision: c.Rev(1)})
			for seen := 0; seen < 1300; {
				p := w.Next()
				seen += len(p.Events)
				c.Log("%d events up to %s, header %s", len(p.Events),
					c.Revision(p.Events[len(p.Events)-1].Kv.ModRevision), c.Revision(p.Header.Revision))
			}
		}},
		apicase.Case{Name: "catching up while writing loses nothing", Run: func(c *apicase.C) {
			for i := range 400 {
				c.Put(fmt.Sprintf("k%d=%d", i%7, i))
			}
			w := c.Watch(everything(&W{StartRevision: c.Rev(1)}))
			for i := range 200 {
				c.Put(fmt.Sprintf("k%d=%d", i%7, i))
			}
			w.Events(600)
		}},
		apicase.Case{Name: "a client that does not read stops nobody and loses nothing", Run: func(c *apicase.C) {
			stream, err := c.Watcher.Watch(c.Ctx)
			c.Must(err)
			c.Must(stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{
				CreateRequest: everything(&W{})}}))
			_, err = stream.Recv()
			c.Must(err)
			value := strings.Repeat("v", 20000)
			for i := range 800 {
				c.Put(fmt.Sprintf("k%d=%s", i%5, value))
			}
			last, events := int64(0), 0
			for events < 800 {
				p, err := stream.Recv()
				c.Must(err)
				for _, e := range p.Events {
					if last != 0 && e.Kv.ModRevision != last+1 {
						c.Log("%d after %d", e.Kv.ModRevision, last)
					}
					last = e.Kv.ModRevision
				}
				events += len(p.Events)
			}
			c.Log("%d events up to %s", events, c.Revision(last))
		}},
		apicase.Case{Name: "lease revocation is one answer", Run: func(c *apicase.C) {
			c.Grant(7, 100)
			for _, key := range []string{"c", "a", "b"} {
				c.PutReq(&pb.PutRequest{Key: []byte(key), Lease: 7})
			}
			w := c.Watch(everything(&W{}))
			c.Revoke(7)
			w.Log(1)
		}},
		apicase.Case{Name: "several streams", Run: func(c *apicase.C) {
			first, second := c.Watch(&W{Key: []byte("a")}), c.Watch(&W{Key: []byte("a"), PrevKv: true})
			c.Put("a=1")
			first.Log(1)
			second.Log(1)
		}},
		apicase.Case{Name: "progress notify", Flags: []string{"--watch-progress-notify-interval=200ms"},
			Run: func(c *apicase.C) {
				w := c.Watch(&W{Key: []byte("a"), ProgressNotify: true})
				w.Log(1)
				c.Put("b=1")
				for {
					p := w.Next()
					if p.Header.Revision == c.Rev(1) {
						c.Log("then: %s", c.Message(p))
						break
					}
				}
				c.Put("a=1")
				for {
					p := w.Next()
					if len(p.Events) > 0 || p.Header.Revision == c.Rev(2) {
						c.Log("event: %s", c.Message(p))
						break
					}
				}
			}},
	)
	registerWatchFragments()
	registerWatchClient()
}

func registerWatchFragments() {
	type W = pb.WatchCreateRequest
	large := func(c *apicase.C) {
		var ops []*pb.RequestOp
		for i := range 5 {
			value := bytes.Repeat([]byte{byte('a' + i)}, 290<<10)
			ops = append(ops, kvop.PutOp(&pb.PutRequest{Key: fmt.Appendf(nil, "k%d", i), Value: value}))
		}
		_, err := c.KV.Txn(c.Ctx, kvop.Then(ops...))
		c.Must(err)
	}
	// A server may choose how many revisions it puts into one catch-up response. Here a single revision with its
	// previous values is already too large for one response.
	fragments := func(c *apicase.C, w *W) {
		large(c)
		large(c)
		w.Key, w.RangeEnd, w.StartRevision, w.PrevKv = []byte("k"), []byte("l"), c.Rev(2), true
		stream := c.WatchHistory(w)
		for seen := 0; seen < 5; {
			p := stream.Next()
			seen += len(p.Events)
			c.Log("%d events, fragment %v, header %s, id %d", len(p.Events), p.Fragment,
				c.Revision(p.Header.Revision), p.WatchId)
		}
		c.Put("k0=last")
		stream.Next()
	}
	register("watch fragments",
		apicase.Case{Name: "off", Run: func(c *apicase.C) { fragments(c, &W{}) }},
		apicase.Case{Name: "on", Run: func(c *apicase.C) { fragments(c, &W{Fragment: true}) }},
		apicase.Case{Name: "the header counts", Own: true, Run: headerCounts},
		apicase.Case{Name: "off over two revisions", Run: func(c *apicase.C) {
			large(c)
			large(c)
			c.Watch(&W{Key: []byte("k"), RangeEnd: []byte("l"), StartRevision: c.Rev(1)}).Events(10)
		}},
		apicase.Case{Name: "on with prev_kv, live", Run: func(c *apicase.C) {
			large(c)
			w := c.Watch(&W{Key: []byte("k"), RangeEnd: []byte("l"), Fragment: true, PrevKv: true})
			large(c)
			for seen := 0; seen < 5; {
				p := w.Next()
				seen += len(p.Events)
				c.Log("%d events, fragment %v", len(p.Events), p.Fragment)
			}
		}},
		apicase.Case{Name: "small answers are whole", Run: func(c *apicase.C) {
			w := c.Watch(&W{Key: []byte("a"), Fragment: true})
			c.Put("a=1")
			w.Log(1)
		}},
	)
}

// clientEvents logs what the real client's watcher delivers until n events have come.
func clientEvents(c *apicase.C, ch clientv3.WatchChan, n int) {
	for seen := 0; seen < n; {
		p, ok := <-ch
		if !ok {
			c.Log("channel closed")
			return
		}
		if err := p.Err(); err != nil {
			c.Log("canceled=%v compact=%s err=%s", p.Canceled, c.Revision(p.CompactRevision), harness.Error(err))
		}
		for _, e := range p.Events {
			c.Log("%s %s=%s mod %s create %v modify %v", e.Type, e.Kv.Key, e.Kv.Value,
				c.Revision(e.Kv.ModRevision), e.IsCreate(), e.IsModify())
			seen++
		}
	}
}

func registerWatchClient() {
	register("watch with the go client",
		apicase.Case{Name: "prefix from the past", Run: func(c *apicase.C) {
			c.Put("p/1=a", "p/2=b", "q=c", "p/1=d")
			ch := c.Client().Watch(c.Ctx, "p/", clientv3.WithPrefix(), clientv3.WithRev(c.Rev(1)))
			clientEvents(c, ch, 3)
			c.Delete("p/2")
			clientEvents(c, ch, 1)
		}},
		apicase.Case{Name: "compacted", Run: func(c *apicase.C) {
			c.Put("a=1", "a=2", "a=3")
			c.Compact(c.Rev(2), true)
			clientEvents(c, c.Client().Watch(c.Ctx, "a", clientv3.WithRev(c.Rev(1))), 1)
		}},
		apicase.Case{Name: "cancel closes the channel", Run: func(c *apicase.C) {
			ctx, cancel := context.WithCancel(c.Ctx)
			ch := c.Client().Watch(ctx, "a", clientv3.WithCreatedNotify())
			p := <-ch
			c.Log("created %v", p.Created)
			cancel()
			for range ch {
			}
			c.Log("closed")
		}},
		apicase.Case{Name: "progress", Run: func(c *apicase.C) {
			client := c.Client()
			ch := client.Watch(c.Ctx, "a", clientv3.WithCreatedNotify())
			<-ch
			c.Put("b=1")
			c.Must(client.RequestProgress(c.Ctx))
			p := <-ch
			c.Log("progress %v at %s", p.IsProgressNotify(), c.Revision(p.Header.Revision))
		}},
		apicase.Case{Name: "fragment is put together", Run: func(c *apicase.C) {
			ch := c.Client().Watch(c.Ctx, "f", clientv3.WithPrefix(), clientv3.WithFragment(),
				clientv3.WithCreatedNotify())
			<-ch
			var ops []*pb.RequestOp
			for i := range 12 {
				ops = append(ops, kvop.Put(fmt.Sprint("f", i), strings.Repeat("x", 100<<10)))
			}
			_, err := c.KV.Txn(c.Ctx, kvop.Then(ops...))
			c.Must(err)
			p := <-ch
			c.Log("%d events", len(p.Events))
		}},
		apicase.Case{Name: "put filter and prev_kv", Run: func(c *apicase.C) {
			client := c.Client()
			ch := client.Watch(c.Ctx, "a", clientv3.WithFilterPut(), clientv3.WithPrevKV(),
				clientv3.WithCreatedNotify())
			<-ch
			c.Put("a=1")
			c.Delete("a")
			p := <-ch
			c.Log("%d events, previous %s", len(p.Events), p.Events[0].PrevKv.Value)
		}},
	)
}

// headerCounts watches revisions whose events stay just below the size at which etcd fragments a response, but exceed
// that size together with the response header.
func headerCounts(c *apicase.C) {
	const limit = 1536<<10 + 512<<10 // --max-request-bytes plus etcd's allowance for overhead
	length := 500_000
	watch := func(fragment bool) *apicase.W {
		return c.Watch(&pb.WatchCreateRequest{Key: []byte("k"), RangeEnd: []byte("l"), PrevKv: true,
			Fragment: fragment})
	}
	whole := watch(false)
	write := func() int {
		value := strings.Repeat("v", length)
		_, err := c.KV.Txn(c.Ctx, kvop.Then(kvop.Put("k1", value), kvop.Put("k2", value)))
		c.Must(err)
		return proto.Size(&pb.WatchResponse{Events: whole.Next().Events})
	}
	write()
	for _, below := range []int{100, 14} {
		length += (limit - below - write()) / 4 // two values and their previous values
		write()
		split := watch(true)
		c.Log("the events take %d bytes less than the limit", limit-write())
		p := split.Next()
		c.Log("%d events, fragment %v", len(p.Events), p.Fragment)
		if p.Fragment {
			p = split.Next()
			c.Log("%d events, fragment %v", len(p.Events), p.Fragment)
		}
		split.CancelContext()
	}
}
