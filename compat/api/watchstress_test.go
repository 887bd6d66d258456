package api

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"quorate/compat/harness"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/kvop"
	"quorate/compat/internal/workload"
)

// watcherRecord records the events that one watcher received.
type watcherRecord struct {
	ask     *pb.WatchCreateRequest
	from    int64 // the first revision that the watcher must receive
	events  []*mvccpb.Event
	upTo    int64 // the watcher has received everything up to this revision
	created bool
	leaving bool // its cancellation has been sent
}

// wants reports whether the watcher must receive an event.
func (s *watcherRecord) wants(e *mvccpb.Event) bool {
	if e.Kv.ModRevision < s.from {
		return false
	}
	for _, f := range s.ask.Filters {
		if (f == pb.WatchCreateRequest_NOPUT) == (e.Type == mvccpb.Event_PUT) {
			return false
		}
	}
	key, end := s.ask.Key, s.ask.RangeEnd
	switch {
	case len(end) == 0:
		return bytes.Equal(e.Kv.Key, key)
	case len(end) == 1 && end[0] == 0:
		return bytes.Compare(e.Kv.Key, key) >= 0
	}
	return bytes.Compare(e.Kv.Key, key) >= 0 && bytes.Compare(e.Kv.Key, end) < 0
}

// TestConcurrentWatches writes from many clients while watchers are created and cancelled on many streams, some of
// which pause reading. Each watcher must receive exactly its part of the history.
func TestConcurrentWatches(t *testing.T) {
	harness.Parallel(t)
	for _, kind := range []harness.Kind{harness.Real, harness.Ours} {
		t.Run(kind.String(), func(t *testing.T) { concurrentWatches(t, kind) })
	}
}

func concurrentWatches(t *testing.T, kind harness.Kind) {
	m := harness.Launch(t, kind)
	ctx, cancel := context.WithTimeout(context.Background(), 90*time.Second)
	defer cancel()
	dial := func() *grpc.ClientConn {
		conn, err := m.Dial()
		if err != nil {
			t.Fatal(err)
		}
		return conn
	}
	var writers, watchers sync.WaitGroup
	written := make(chan struct{}) // closed when all writing is done
	for id := range 6 {
		kv := pb.NewKVClient(dial())
		writers.Go(func() {
			g := workload.NewGenerator(int64(id))
			g.Revision = 1
			for range harness.Size(1000, 3000) / 6 {
				var err error
				switch g.Intn(8) {
				case 0:
					_, err = kv.DeleteRange(ctx, g.Del())
				case 1:
					q := kvop.Then(kvop.PutOp(&pb.PutRequest{Key: g.Key(), Value: g.Value()}), kvop.Del("b/", "b0"))
					_, err = kv.Txn(ctx, q)
				default:
					_, err = kv.Put(ctx, &pb.PutRequest{Key: g.Key(), Value: g.Value()})
				}
				if err != nil && grpcCode(err).String() != "InvalidArgument" {
					t.Errorf("writer: %v", err)
					return
				}
			}
		})
	}
	var mu sync.Mutex
	var all []*watcherRecord
	for id := range 12 {
		conn := dial()
		watchers.Go(func() {
			list, err := watchForAWhile(ctx, conn, int64(id), id%4 == 0, written)
			mu.Lock()
			defer mu.Unlock()
			all = append(all, list...)
			if err != nil {
				t.Errorf("stream %d: %v", id, err)
			}
		})
	}
	writers.Wait()
	close(written)
	watchers.Wait()
	full, err := watchHistory(ctx, dial())
	if err != nil {
		t.Fatal(err)
	}
	total, isEtcd := 0, kind == harness.Real || fixture.RealTwice()
	for _, s := range all {
		total += len(s.events)
		// etcd registers a watcher before it reads the revision for its response. Writes in between are delivered,
		// although the response's revision suggests otherwise.
		if n := len(s.events); isEtcd && n > 0 && s.ask.StartRevision == 0 {
			s.from = min(s.from, s.events[0].Kv.ModRevision)
		}
		var want []*mvccpb.Event
		for _, e := range full {
			if s.wants(e) && e.Kv.ModRevision <= s.upTo {
				want = append(want, e)
			}
		}
		if problem := sameEvents(want, s, isEtcd); problem != "" {
			t.Errorf("%s: watcher %v from %d to %d: %s", kind, s.ask, s.from, s.upTo, problem)
		}
	}
	t.Logf("%d revisions, %d watchers, %d events", full[len(full)-1].Kv.ModRevision, len(all), total)
}

func sameEvents(want []*mvccpb.Event, s *watcherRecord, isEtcd bool) string {
	normal := &harness.Normal{}
	for i := range min(len(want), len(s.events)) {
		expected := proto.Clone(want[i]).(*mvccpb.Event)
		// etcd stops sending prev_kv as soon as it reads a cancellation, before it confirms the cancellation.
		if !s.ask.PrevKv || isEtcd && s.leaving && s.events[i].PrevKv == nil {
			expected.PrevKv = nil
		}
		if !proto.Equal(expected, s.events[i]) {
			return fmt.Sprintf("event %d\nexpected %s\nfound    %s", i, normal.Message(expected),
				normal.Message(s.events[i]))
		}
	}
	if len(want) != len(s.events) {
		return fmt.Sprintf("%d events expected, %d found", len(want), len(s.events))
	}
	return ""
}

// watchForAWhile creates and cancels watchers on one stream until the writers are done and all watchers have caught up.
// A lazy stream is not read at all while the writers run.
func watchForAWhile(
	ctx context.Context, conn *grpc.ClientConn, seed int64, lazy bool, written <-chan struct{},
) ([]*watcherRecord, error) {
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	if err != nil {
		return nil, err
	}
	var sending sync.Mutex
	send := func(q *pb.WatchRequest) error {
		sending.Lock()
		defer sending.Unlock()
		return stream.Send(q)
	}
	go func() { // repeats the progress request, which is dropped while a watcher lags
		for <-written; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
			if send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{
				ProgressRequest: &pb.WatchProgressRequest{}}}) != nil {
				return
			}
		}
	}()
	g := workload.NewGenerator(1000 + seed)
	byID := map[int64]*watcherRecord{}
	var all []*watcherRecord
	create := func(id int64) error {
		q := &pb.WatchCreateRequest{WatchId: id, PrevKv: g.Chance(2), Fragment: g.Chance(2)}
		q.Key, q.RangeEnd = g.Interval()
		if bytes.Compare(q.Key, q.RangeEnd) >= 0 {
			q.RangeEnd = kvop.Zero
		}
		if g.Chance(2) {
			q.StartRevision = 1 + int64(g.Intn(200))
		}
		if g.Chance(3) {
			q.Filters = []pb.WatchCreateRequest_FilterType{pb.WatchCreateRequest_FilterType(g.Intn(2))}
		}
		s := &watcherRecord{ask: q, from: q.StartRevision}
		byID[id], all = s, append(all, s)
		return send(&pb.WatchRequest{
			RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: q}})
	}
	for id := range int64(6) {
		if err := create(id + 1); err != nil {
			return all, err
		}
	}
	if lazy {
		<-written
	}
	next := int64(7)
	for {
		p, err := stream.Recv()
		if err != nil {
			return all, err
		}
		if p.WatchId == -1 && !p.Created {
			for _, s := range byID {
				// An unconfirmed watcher was requested after the progress request. A leaving watcher may be gone
				// already, because etcd's progress response can overtake its confirmation of the cancellation.
				if s.created && !s.leaving {
					s.upTo = p.Header.Revision
				}
			}
			return all, nil
		}
		s := byID[p.WatchId]
		if s == nil {
			return all, fmt.Errorf("a response for watcher %d, which was cancelled or never created", p.WatchId)
		}
		if p.Created {
			s.created = true
			if s.from == 0 {
				s.from = p.Header.Revision + 1
			}
		}
		if p.Canceled {
			delete(byID, p.WatchId)
			continue
		}
		s.events = append(s.events, p.Events...)
		if n := len(p.Events); n > 0 && !p.Fragment {
			s.upTo = p.Events[n-1].Kv.ModRevision
		}
		if next < 60 && !s.leaving && len(p.Events) > 0 && g.Chance(40) {
			q := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{
				CancelRequest: &pb.WatchCancelRequest{WatchId: p.WatchId}}}
			s.leaving = true
			if err := send(q); err != nil {
				return all, err
			}
			if err := create(next); err != nil {
				return all, err
			}
			next++
		}
	}
}

// watchHistory returns all events since the first revision.
func watchHistory(ctx context.Context, conn *grpc.ClientConn) ([]*mvccpb.Event, error) {
	p, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte("a")})
	if err != nil {
		return nil, err
	}
	f, err := workload.Follow(ctx, conn, &pb.WatchCreateRequest{
		Key: kvop.Zero, RangeEnd: kvop.Zero, StartRevision: 1, PrevKv: true})
	if err != nil {
		return nil, err
	}
	if err := f.CatchUp(p.Header.Revision); err != nil {
		return nil, err
	}
	f.Mu.Lock()
	defer f.Mu.Unlock()
	return f.Events[0], nil
}
