package proxies

import (
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// TestEarlyProgressComesOnlyFromMembers requests progress and writes through another member, until a member has sent
// some early notifications. Its gRPC proxy, and a member that has them switched off, must send none meanwhile.
func TestEarlyProgressComesOnlyFromMembers(t *testing.T) {
	harness.Parallel(t)
	const notifiedID, wholeStream = 7, -1
	c := harness.NewCluster(t, false, []harness.Kind{harness.Ours, harness.Ours})
	on, off := c.Members[0], c.Members[1]
	off.Flags = append(off.Flags, "--watch-progress-notify-early=false")
	c.Start(c.Members...)
	ctx, writer := proxyContext(t), c.ClientOf(off)
	open := func(conn *grpc.ClientConn) proxyWatch {
		watch := openProxyWatch(t, ctx, conn).create("plain")
		watch.request(&pb.WatchCreateRequest{Key: []byte("quiet"), WatchId: notifiedID, ProgressNotify: true})
		watch.next()
		return watch
	}
	watches := map[string]proxyWatch{
		"member":       open(expect.ResultOf(on.Plain())(t)),
		"switched off": open(expect.ResultOf(off.Plain())(t)),
		"proxy":        open(fixture.StartProxy(t, fixture.ServerBinaries(t)[1], []string{on.Endpoint()}).Dial()),
	}
	for notifications := 0; notifications < 20; {
		for name, watch := range watches {
			watch.requestProgress()
			for response := watch.next(); response.WatchId != wholeStream; response = watch.next() {
				if name != "member" || response.WatchId != notifiedID {
					t.Fatalf("%s: unexpected response %v", name, response)
				}
				notifications++
			}
			expect.Succeeds(t)(writer.Put(ctx, "other", ""))
		}
	}
}

// TestNoWatcherHasTheIDOfTheWholeStream checks a member and its gRPC proxy. The progress notifications of such a watcher
// would seem to cover the other watchers too.
func TestNoWatcherHasTheIDOfTheWholeStream(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours)
	for name, conn := range map[string]*grpc.ClientConn{
		"member": expect.ResultOf(m.Plain())(t),
		"proxy":  fixture.StartProxy(t, fixture.ServerBinaries(t)[1], []string{m.Endpoint()}).Dial(),
	} {
		watch := openProxyWatch(t, proxyContext(t), conn)
		watch.request(&pb.WatchCreateRequest{Key: []byte("key"), WatchId: -1})
		if response := watch.next(); !response.Canceled || !strings.Contains(response.CancelReason, "choose another ID") {
			t.Errorf("%s: the watcher is not refused: %v", name, response)
		}
		watch.create("key")
	}
}
