package workload

import (
	"context"
	"fmt"
	"sort"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/kvop"
)

// follower records the events that several watchers on one stream have received.
type follower struct {
	stream   pb.Watch_WatchClient
	Mu       sync.Mutex
	moved    *sync.Cond
	Events   map[int64][]*mvccpb.Event
	progress int64
	problems []string
	ended    error
}

func Follow(ctx context.Context, conn *grpc.ClientConn, creates ...*pb.WatchCreateRequest) (*follower, error) {
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	if err != nil {
		return nil, err
	}
	f := &follower{stream: stream, Events: map[int64][]*mvccpb.Event{}}
	f.moved = sync.NewCond(&f.Mu)
	for _, q := range creates {
		err := stream.Send(&pb.WatchRequest{
			RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: proto.Clone(q).(*pb.WatchCreateRequest)}})
		if err != nil {
			return nil, err
		}
	}
	go f.receive()
	return f, nil
}

func (f *follower) receive() {
	for {
		p, err := f.stream.Recv()
		f.Mu.Lock()
		if err != nil {
			f.ended = err
			f.moved.Broadcast()
			f.Mu.Unlock()
			return
		}
		if p.Canceled {
			f.problems = append(f.problems, fmt.Sprintf("watcher %d was cancelled: %s (compacted %d)",
				p.WatchId, p.CancelReason, p.CompactRevision))
		}
		if p.WatchId == -1 {
			f.progress = p.Header.Revision
		}
		seen := f.Events[p.WatchId]
		for i, e := range p.Events {
			if i == 0 && len(seen) > 0 && seen[len(seen)-1].Kv.ModRevision >= e.Kv.ModRevision {
				f.problems = append(f.problems, fmt.Sprintf(
					"watcher %d: revision %d was split or repeated", p.WatchId, e.Kv.ModRevision))
			}
			if e.Kv.ModRevision > p.Header.Revision {
				f.problems = append(f.problems, fmt.Sprintf("watcher %d: header %d below event %d",
					p.WatchId, p.Header.Revision, e.Kv.ModRevision))
			}
			seen = append(seen, e)
		}
		f.Events[p.WatchId] = seen
		f.moved.Broadcast()
		f.Mu.Unlock()
	}
}

// CatchUp waits until all watchers have seen everything up to a revision.
func (f *follower) CatchUp(revision int64) error {
	ask := func() {
		_ = f.stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{
			ProgressRequest: &pb.WatchProgressRequest{}}})
	}
	ask()
	again := time.NewTicker(200 * time.Millisecond) // the server drops a progress request while a watcher lags
	defer again.Stop()
	done := make(chan struct{})
	defer close(done)
	deadline := time.Now().Add(30 * time.Second)
	go func() {
		for {
			select {
			case <-again.C:
				ask()
				f.moved.Broadcast()
			case <-done:
				return
			}
		}
	}()
	f.Mu.Lock()
	defer f.Mu.Unlock()
	for f.progress < revision && f.ended == nil && time.Now().Before(deadline) {
		f.moved.Wait()
	}
	if f.progress < revision {
		return fmt.Errorf("watchers are at %d, not at %d (%v)", f.progress, revision, f.ended)
	}
	return nil
}

// Lockstep sends every request to both servers and compares the answers.
type Lockstep struct {
	T      *testing.T
	Ctx    context.Context
	Pair   fixture.Pair
	Conns  [2]*grpc.ClientConn
	Follow [2]*follower
	n      int
}

func (l *Lockstep) Connect() {
	for k, m := range l.Pair {
		conn, err := m.Dial()
		if err != nil {
			l.T.Fatal(err)
		}
		l.Conns[k] = conn
	}
}

// One sends a request to one server.
func (l *Lockstep) One(k harness.Kind, q proto.Message) (proto.Message, error) {
	conn, ctx := l.Conns[k], l.Ctx
	kv, lease := pb.NewKVClient(conn), pb.NewLeaseClient(conn)
	switch q := q.(type) {
	case *pb.PutRequest:
		return kv.Put(ctx, q)
	case *pb.DeleteRangeRequest:
		return kv.DeleteRange(ctx, q)
	case *pb.RangeRequest:
		return kv.Range(ctx, q)
	case *pb.TxnRequest:
		return kv.Txn(ctx, q)
	case *pb.CompactionRequest:
		return kv.Compact(ctx, q)
	case *pb.LeaseGrantRequest:
		return lease.LeaseGrant(ctx, q)
	case *pb.LeaseRevokeRequest:
		return lease.LeaseRevoke(ctx, q)
	case *pb.HashKVRequest:
		return pb.NewMaintenanceClient(conn).HashKV(ctx, q)
	case *pb.LeaseTimeToLiveRequest:
		p, err := lease.LeaseTimeToLive(ctx, q)
		if err == nil {
			p.TTL = min(p.TTL, 1)
			sort.Slice(p.Keys, func(i, j int) bool { return string(p.Keys[i]) < string(p.Keys[j]) })
		}
		return p, err
	}
	panic(fmt.Sprintf("no call for %T", q))
}

// Both sends a request to both servers, requires equal responses, and returns etcd's.
func (l *Lockstep) Both(q proto.Message) (proto.Message, error) {
	l.T.Helper()
	l.n++
	type answer struct {
		p    proto.Message
		err  error
		text string
	}
	answers := fixture.Both(func(k harness.Kind) answer {
		p, err := l.One(k, q)
		text := harness.Error(err)
		if err == nil {
			text = (&harness.Normal{Names: map[uint64]string{}}).Message(withoutMember(p))
		}
		return answer{p, err, text}
	})
	for _, m := range l.Pair {
		if !m.Running() {
			l.T.Fatalf("request %d: %s ended: %s\n%s\n%s", l.n, m.Kind, m.ExitText(),
				(&harness.Normal{}).Message(q), m.LogTail(40))
		}
	}
	if answers[0].text != answers[1].text {
		l.T.Fatalf("request %d: %s\n%s\n%s", l.n, q.ProtoReflect().Descriptor().Name(),
			(&harness.Normal{}).Message(q), expect.SideBySide(answers[0].text, answers[1].text))
	}
	return answers[0].p, answers[0].err
}

// withoutMember clears the fields that are expected to differ: the member ID in the header, and the lease IDs that etcd
// 3.7 omits from keys-only reads.
func withoutMember(p proto.Message) proto.Message {
	clearKeysOnlyLeases(p)
	if h, ok := p.(interface{ GetHeader() *pb.ResponseHeader }); ok && h.GetHeader() != nil {
		h.GetHeader().MemberId = 0
	}
	return p
}

var RandomWatchers = []*pb.WatchCreateRequest{
	{WatchId: 1, Key: kvop.Zero, RangeEnd: kvop.Zero, StartRevision: 1},
	{WatchId: 2, Key: kvop.Zero, RangeEnd: kvop.Zero, StartRevision: 1, PrevKv: true, Fragment: true},
	{WatchId: 3, Key: []byte("b/"), RangeEnd: []byte("d0"), StartRevision: 1, PrevKv: true,
		Filters: []pb.WatchCreateRequest_FilterType{pb.WatchCreateRequest_NOPUT}},
	{WatchId: 4, Key: []byte("c/3"), RangeEnd: kvop.Zero, StartRevision: 1,
		Filters: []pb.WatchCreateRequest_FilterType{pb.WatchCreateRequest_NODELETE}},
	{WatchId: 5, Key: []byte("a/1"), StartRevision: 1, PrevKv: true},
}

// CompareWatchers waits until both sides have seen a revision and compares what they saw.
func CompareWatchers(t *testing.T, followers [2]*follower, revision int64) {
	t.Helper()
	for k, f := range followers {
		if err := f.CatchUp(revision); err != nil {
			t.Fatalf("%s: %v", harness.Kind(k), err)
		}
		f.Mu.Lock()
		for _, problem := range f.problems {
			t.Errorf("%s: %s", harness.Kind(k), problem)
		}
		f.Mu.Unlock()
	}
	normal := &harness.Normal{}
	theirs, ours := followers[0].Events, followers[1].Events
	for id, events := range theirs {
		if len(events) != len(ours[id]) {
			t.Errorf("watcher %d: %d events from etcd, %d from quorate", id, len(events), len(ours[id]))
		}
		for i := range min(len(events), len(ours[id])) {
			if !proto.Equal(events[i], ours[id][i]) {
				t.Fatalf("watcher %d, event %d\n%s", id, i,
					expect.SideBySide(normal.Message(events[i]), normal.Message(ours[id][i])))
			}
		}
	}
}

// ReplayWatchers opens watchers at a past revision on both servers, and compares their events.
func (l *Lockstep) ReplayWatchers(from, to int64) {
	l.T.Helper()
	ctx, cancel := context.WithCancel(l.Ctx)
	defer cancel()
	var creates []*pb.WatchCreateRequest
	for _, q := range RandomWatchers {
		q = proto.Clone(q).(*pb.WatchCreateRequest)
		q.StartRevision = from
		creates = append(creates, q)
	}
	var followers [2]*follower
	for k := range followers {
		f, err := Follow(ctx, l.Conns[k], creates...)
		if err != nil {
			l.T.Fatal(err)
		}
		followers[k] = f
	}
	CompareWatchers(l.T, followers, to)
}

// Hashes compares HashKV at up to n revisions and at every compaction, and all readable data.
func (l *Lockstep) Hashes(g *generator, n int64) {
	l.T.Helper()
	from := max(1, g.Compacted)
	l.finishCompaction(g)
	for _, at := range g.compactions {
		// Both compares the refusals too.
		_, _ = l.Both(&pb.HashKVRequest{Revision: at - 1})
		_, _ = l.Both(&pb.HashKVRequest{Revision: at})
	}
	if !harness.Full() {
		n = min(n, 50)
	}
	step := max(1, (g.Revision-from)/n)
	for at := from; at <= g.Revision; at += step {
		if _, err := l.Both(&pb.HashKVRequest{Revision: at}); err != nil {
			l.T.Fatalf("HashKV at %d: %v", at, err)
		}
	}
	for _, q := range []*pb.RangeRequest{
		{}, {KeysOnly: true}, {Revision: from}, {Revision: (from + g.Revision) / 2},
		{SortOrder: pb.RangeRequest_DESCEND},
	} {
		if _, err := l.Both(kvop.All(q)); err != nil {
			l.T.Fatal(err)
		}
	}
	for _, lease := range g.leases {
		if _, err := l.Both(&pb.LeaseTimeToLiveRequest{ID: lease, Keys: true}); err != nil {
			l.T.Fatal(err)
		}
	}
}

// Learn updates the generator's view of the servers' state from a response.
func (l *Lockstep) Learn(g *generator, q, p proto.Message, err error) {
	if err != nil {
		return
	}
	if h, ok := p.(interface{ GetHeader() *pb.ResponseHeader }); ok && h.GetHeader() != nil {
		g.Revision = max(g.Revision, h.GetHeader().Revision)
	}
	if q, ok := q.(*pb.CompactionRequest); ok {
		g.Compacted, g.compactions, g.isCompacting = q.Revision, append(g.compactions, q.Revision), !q.Physical
	}
}

// Step sends a generated request to both servers. A server caches the hash of a compaction when that has finished, and
// only if the one before had finished when it began. So the requests that depend on that moment wait for it.
func (l *Lockstep) Step(g *generator, q proto.Message) {
	l.T.Helper()
	hash, isHash := q.(*pb.HashKVRequest)
	if _, compacts := q.(*pb.CompactionRequest); compacts || isHash && hash.Revision <= g.Compacted {
		l.finishCompaction(g)
	}
	p, err := l.Both(q)
	l.Learn(g, q, p, err)
}

// finishCompaction repeats the last compaction as a physical one, which is refused once the first has finished.
func (l *Lockstep) finishCompaction(g *generator) {
	l.T.Helper()
	if g.isCompacting {
		_, _ = l.Both(&pb.CompactionRequest{Revision: g.Compacted, Physical: true})
		g.isCompacting = false
	}
}

// Restart stops both servers with the given function, and starts them again.
func (l *Lockstep) Restart(stop func(*harness.Member, harness.Kind) error) {
	l.T.Helper()
	for k, err := range fixture.Both(func(k harness.Kind) error {
		if err := stop(l.Pair[k], k); err != nil {
			return err
		}
		return l.Pair[k].Start()
	}) {
		if err != nil {
			l.T.Fatalf("%s: %v", harness.Kind(k), err)
		}
	}
	l.Connect()
}

// clearKeysOnlyLeases clears the lease IDs of keys without a value. etcd 3.7 omits lease IDs from keys-only reads,
// while Quorate returns them as 3.6 does.
func clearKeysOnlyLeases(p proto.Message) {
	switch p := p.(type) {
	case *pb.RangeResponse:
		for _, kv := range p.GetKvs() {
			if len(kv.Value) == 0 {
				kv.Lease = 0
			}
		}
	case *pb.TxnResponse:
		for _, one := range p.GetResponses() {
			clearKeysOnlyLeases(one.GetResponseRange())
			if inner := one.GetResponseTxn(); inner != nil {
				clearKeysOnlyLeases(inner)
			}
		}
	}
}
