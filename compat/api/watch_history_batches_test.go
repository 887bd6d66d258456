package api

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// TestWatchHistoryBatchesMatchEtcd replays a history that is larger than the part that a member keeps in memory.
// Quorate must batch the events as etcd does, with and without fragmentation.
func TestWatchHistoryBatchesMatchEtcd(t *testing.T) {
	harness.Parallel(t)
	const revisions, value = 2300, 12_000
	out := fixture.Both(func(kind harness.Kind) string {
		m := harness.Launch(t, kind)
		conn, err := m.Dial(grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1 << 30)))
		if err != nil {
			return err.Error()
		}
		defer conn.Close()
		kv := pb.NewKVClient(conn)
		for i := range revisions {
			if _, err := kv.Put(t.Context(), &pb.PutRequest{Key: []byte(fmt.Sprint("k", i%7)), Value: []byte(strings.Repeat("x", value))}); err != nil {
				return err.Error()
			}
		}
		if kind == harness.Ours && !fixture.RealTwice() {
			if err := m.ForgetPeak(); err != nil {
				return err.Error()
			}
		}
		before, _, _ := m.Memory()
		var lines []string
		for _, one := range []*pb.WatchCreateRequest{
			{Key: []byte("k"), RangeEnd: []byte("l"), StartRevision: 2},
			{Key: []byte("k"), RangeEnd: []byte("l"), StartRevision: 2, Fragment: true},
			{Key: []byte("k"), RangeEnd: []byte("l"), StartRevision: 2, PrevKv: true},
			{Key: []byte("k3"), StartRevision: 500},
		} {
			sizes := replayBatchSizes(t, conn, one, revisions+1)
			if one.Fragment && kind != harness.Ours {
				// etcd sometimes fails to split the first response (see WatchHistory), which shortens the list.
				if again := replayBatchSizes(t, conn, one, revisions+1); len(again) > len(sizes) {
					sizes = again
				}
			}
			lines = append(lines, fmt.Sprintf("from %d, fragment %v, before %v: %s",
				one.StartRevision, one.Fragment, one.PrevKv, sizes))
		}
		if _, peak, _ := m.Memory(); kind == harness.Ours && !fixture.RealTwice() && peak > before+64 {
			lines = append(lines, fmt.Sprintf("%d MiB before, %d at most", before, peak))
		}
		return expect.JoinLines(lines)
	})
	t.Logf("%s", out[0])
	if out[0] != out[1] {
		t.Error(expect.SideBySide(out[0], out[1]))
	}
}

// replayBatchSizes lists the number of events in each watch response, up to the response with the last revision.
func replayBatchSizes(t *testing.T, conn *grpc.ClientConn, create *pb.WatchCreateRequest, last int64) string {
	ctx, cancel := context.WithTimeout(t.Context(), 60*time.Second)
	defer cancel()
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	if err != nil {
		return err.Error()
	}
	if err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}); err != nil {
		return err.Error()
	}
	var sizes []string
	for next := create.StartRevision; ; {
		p, err := stream.Recv()
		if err != nil {
			return fmt.Sprint(sizes, err)
		}
		if len(p.Events) == 0 {
			continue
		}
		for _, e := range p.Events {
			if e.Kv.ModRevision < next || len(e.Kv.Value) == 0 || create.PrevKv && e.Kv.Version > 1 && e.PrevKv == nil {
				return fmt.Sprint(sizes, " then ", e.Kv.ModRevision, e.PrevKv == nil)
			}
			next = e.Kv.ModRevision
		}
		mark := ""
		if p.Fragment {
			mark = "+"
		}
		sizes = append(sizes, fmt.Sprint(len(p.Events), mark))
		if next > last-7 && !p.Fragment {
			return fmt.Sprint(sizes)
		}
	}
}
