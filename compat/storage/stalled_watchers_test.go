package storage

import (
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/measure"
)

// stall describes the events that watchers leave unread, and how many of their streams share a connection.
type stall struct {
	name                              string
	inHistory                         bool
	events, valueBytes, perConnection int
}

// TestStalledWatchersStayWithinTheMemoryLimit opens many watch streams whose clients stop reading, at
// different moments of a write load. Some of them read again in the end, and must get every event.
func TestStalledWatchersStayWithinTheMemoryLimit(t *testing.T) {
	harness.BesideOthers(t)
	watchers := harness.Scaled(t, "stalled watchers", 200, 5000)
	for _, s := range []stall{
		{"live", false, 400, 1000, 1},
		{"live-large", false, 20, 200_000, 1},
		{"history", true, 2500, 100, 1},
		{"history-large", true, 20, 200_000, 1},
		{"history-shared-connections", true, 400, 3000, 100},
	} {
		t.Run(s.name, func(t *testing.T) { s.check(t, watchers) })
	}
}

func (s stall) check(t *testing.T, watchers int) {
	// The limit is 512 MiB for 5,000 watchers.
	limit := 192 + watchers*320/5000
	m := harness.Launch(t, harness.Ours, fmt.Sprintf("--memory-limit=%dMiB", limit))
	kv := apicase.NewCaller(t, m).KV
	write := func(key string, times, bytes int) {
		measure.Concurrently(t, min(times, 8), times, func(int) error {
			_, err := kv.Put(t.Context(), &pb.PutRequest{Key: []byte(key), Value: make([]byte, bytes)})
			return err
		})
	}
	create := &pb.WatchCreateRequest{Key: []byte("watched"), PrevKv: true}
	if s.inHistory {
		create.StartRevision = 1
		write("watched", s.events, s.valueBytes)
	}
	var conn *grpc.ClientConn
	streams := make([]pb.Watch_WatchClient, watchers)
	for i := range streams {
		if i%s.perConnection == 0 {
			// A fixed window keeps the client's library from buffering the events.
			conn = expect.ResultOf(m.Dial(grpc.WithStaticStreamWindowSize(1 << 16)))(t)
		}
		if i%25 == 0 {
			write("other", 1, 1_000_000)
		}
		streams[i] = expect.ResultOf(fixture.WatchFrom(t.Context(), conn, create))(t)
		expect.Succeeds(t)(streams[i].Recv())
	}
	if !s.inHistory {
		write("watched", s.events, s.valueBytes)
	}
	// The last stream is served last, so the others have stalled when it has all events.
	for _, i := range []int{watchers - 1, watchers / 2, 0} {
		for version := int64(1); version <= int64(s.events); {
			for _, event := range expect.ResultOf(streams[i].Recv())(t).Events {
				if event.Kv.Version != version || event.PrevKv.GetVersion() != version-1 {
					t.Fatalf("watcher %d got version %d instead of %d", i, event.Kv.Version, version)
				}
				version++
			}
		}
	}
	peak := peakMiB(t, m)
	t.Logf("evidence: %d stalled watchers, %s: a peak of %d MiB, with a limit of %d MiB", watchers, s.name, peak, limit)
	if peak > limit {
		t.Error("the watchers took too much memory")
	}
}
