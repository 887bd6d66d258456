package proxies

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/observe"
)

// TestGrpcProxyAnswersEveryProgressRequest sends one request for a watcher that joins an idle group, and one for a
// watcher that still has history to read.
func TestGrpcProxyAnswersEveryProgressRequest(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours)
	ctx, conn := proxyContext(t), fixture.StartProxy(t, fixture.ServerBinaries(t)[1], []string{m.Endpoint()}).Dial()
	openProxyWatch(t, ctx, conn).create("idle")
	for _, start := range []int64{0, 1} {
		put := expect.ResultOf(apicase.NewCaller(t, m).KV.Put(ctx, &pb.PutRequest{Key: []byte("other")}))(t)
		watch := openProxyWatch(t, ctx, conn)
		watch.request(&pb.WatchCreateRequest{Key: []byte("idle"), StartRevision: start})
		watch.next()
		watch.requestProgress()
		if response := watch.next(); response.WatchId != -1 || response.Header.Revision != put.Header.Revision {
			t.Errorf("a watcher from revision %d got %v", start, response)
		}
	}
}

// TestGrpcProxyMergesResumingWatchers resumes many watchers at one revision. One client reads only after all others.
func TestGrpcProxyMergesResumingWatchers(t *testing.T) {
	harness.Parallel(t)
	const watchers, writes, valueBytes = 40, 3100, 1100
	m := harness.Launch(t, harness.Ours, "--unsafe-no-fsync")
	ctx, kv := proxyContext(t), apicase.NewCaller(t, m).KV
	p := fixture.StartProxy(t, fixture.ServerBinaries(t)[1], []string{m.Endpoint()})
	for range writes {
		expect.Succeeds(t)(kv.Put(ctx, &pb.PutRequest{Key: []byte("k"), Value: make([]byte, valueBytes)}))
	}
	resume := func(conn *grpc.ClientConn, start int64) (readAll func()) {
		watch := openProxyWatch(t, ctx, conn)
		watch.request(&pb.WatchCreateRequest{Key: []byte("k"), StartRevision: start})
		return func() {
			for next := start; next <= writes+1; {
				for _, event := range watch.next().Events {
					if event.Kv.ModRevision != next {
						t.Fatalf("got revision %d instead of %d", event.Kv.ModRevision, next)
					}
					next++
				}
			}
		}
	}
	sent := func() float64 { return observe.Scrape(m)["etcd_network_client_grpc_sent_bytes_total"] }
	conn, before, readers := p.Dial(grpc.WithStaticStreamWindowSize(1<<16)), sent(), []func(){}
	for range watchers {
		readers = append(readers, resume(conn, writes-98))
	}
	for _, readAll := range readers {
		readAll()
	}
	copies := (sent() - before) / (100 * valueBytes)
	t.Logf("the member sent %.1f copies of the history for %d watchers", copies, watchers)
	if copies > watchers/2 {
		t.Error("the watchers were not merged")
	}
	slow, quick := resume(conn, 2), resume(conn, 2)
	quick()
	slow()
	expect.Eventually(t, "only the group and the leader check watch", func() bool { return observe.WatchersOf(t, m) == 2 })
}
