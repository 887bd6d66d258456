package api

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/kvop"
	"quorate/compat/internal/measure"
)

const (
	crowdConnections = 10
	// Puts are sent at this interval whether or not earlier ones were answered, so that a stall counts for every
	// put that it delays.
	crowdPutInterval = 5 * time.Millisecond
	// The memory growth allowed for watchers that do not read.
	crowdGrowthMax = 1024 // MiB
	// The protobuf field number of WatchResponse.events.
	eventsField = 11
)

// crowdHistory is a member with three kinds of history.
type crowdHistory struct {
	*harness.Member
	// In dense, every revision matches the watch, and recent is the last tenth of dense. sparse has few changes under a
	// large prefix, after all other revisions. large has values of 100 kB.
	dense, recent, sparse, large backlog
}

// backlog is what one watcher has to catch up on.
type backlog struct {
	prefix string
	from   int64
	events int
}

// TestManyWatchersCatchUp compares with etcd how fast watchers catch up and how long puts take meanwhile, and then
// measures watchers that do not read. It fails when a watcher misses events; times are only reported.
func TestManyWatchersCatchUp(t *testing.T) {
	harness.BesideOthers(t)
	behind, crowd := harness.Scaled(t, "revisions behind", 2000, 50_000), harness.Scaled(t, "stuck watchers", 50, 1000)
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Minute)
	defer cancel()
	members := [2]*crowdHistory{withHistory(ctx, t, harness.Real, behind), withHistory(ctx, t, harness.Ours, behind)}
	// A short catch-up is repeated for this long, so that enough puts overlap it.
	var phase time.Duration
	if harness.Full() {
		phase = 2 * time.Second
	}
	dense := func(h *crowdHistory) backlog { return h.dense }
	recent := func(h *crowdHistory) backlog { return h.recent }
	sparse := func(h *crowdHistory) backlog { return h.sparse }
	large := func(h *crowdHistory) backlog { return h.large }
	for _, one := range []struct {
		name               string
		backlog            func(*crowdHistory) backlog
		streams, perStream int
	}{
		{"dense", dense, 1, 1}, {"sparse", sparse, 1, 1}, {"large", large, 1, 1}, {"large", large, crowd / 50, 1},
		{"dense", recent, crowd / 10, 1}, {"dense", recent, crowd, 1}, {"dense", recent, 1, crowd},
		{"sparse", sparse, crowd / 10, 1}, {"sparse", sparse, crowd, 1}, {"sparse", sparse, 1, crowd},
	} {
		var alone, beside [2]time.Duration
		var puts [2][]time.Duration
		for i, m := range members {
			run := func() { watchBacklog(ctx, t, m.Member, one.backlog(m), max(one.streams, 1), one.perStream) }
			alone[i] = meanTime(0, run)
			puts[i] = putsDuring(ctx, t, m.Member, func() { beside[i] = meanTime(phase, run) })
		}
		both := func(etcd, ours time.Duration) string {
			return fmt.Sprintf("%.1f and %.1f ms (x%.2f)", etcd.Seconds()*1e3, ours.Seconds()*1e3, float64(ours)/float64(etcd))
		}
		t.Logf("evidence: %s history, %d streams of %d watchers, %d events each, etcd and Quorate: catch up in %s, "+
			"beside puts in %s; puts meanwhile: p50 %s, p99 %s", one.name, one.streams, one.perStream,
			one.backlog(members[0]).events, both(alone[0], alone[1]), both(beside[0], beside[1]),
			both(measure.Permille(puts[0], 500), measure.Permille(puts[1], 500)), both(measure.P99(puts[0]), measure.P99(puts[1])))
	}
	for _, m := range members {
		t.Run(m.Kind.String(), func(t *testing.T) { stuckCrowd(ctx, t, m.Member, crowd, phase) })
	}
}

// stuckCrowd measures puts and memory beside watchers that do not read.
func stuckCrowd(ctx context.Context, t *testing.T, m *harness.Member, stuck int, phase time.Duration) {
	kind, c := m.Kind, apicase.NewCaller(t, m)
	if err := m.ForgetPeak(); err != nil {
		t.Fatal(err)
	}
	before, _, err := m.Memory()
	if err != nil {
		t.Fatal(err)
	}
	for range crowdConnections {
		conn, err := m.Dial()
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		for range stuck / crowdConnections {
			if err := watchAndForget(ctx, conn); err != nil {
				t.Fatal(err)
			}
		}
	}
	value := make([]byte, 4096)
	measure.Concurrently(t, 4, 5*stuck, func(i int) error {
		_, err := c.KV.Put(ctx, &pb.PutRequest{Key: fmt.Appendf(nil, "other%d", i%1000), Value: value})
		return err
	})
	took := putsDuring(ctx, t, m, func() { time.Sleep(phase) })
	t.Logf("evidence: %s: puts beside %d watchers that do not read: p50 %v, p99 %v", kind, stuck, measure.Permille(took, 500), measure.P99(took))
	_, peak, err := m.Memory()
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("evidence: %s: %d watchers that do not read take %d MiB", kind, stuck, peak-before)
	if kind == harness.Ours && peak-before > crowdGrowthMax {
		t.Errorf("the watchers that do not read use more than %d MiB", crowdGrowthMax)
	}
}

// withHistory starts a member whose dense history has the given number of revisions.
func withHistory(ctx context.Context, t *testing.T, kind harness.Kind, revisions int) *crowdHistory {
	h := &crowdHistory{Member: harness.LaunchMeasured(t, kind, "--quota-backend-bytes=8000000000", "--log-level=error")}
	client := h.Client()
	defer client.Close()
	// write puts count keys under a prefix, numbered in increments of step, each in its own revision.
	write := func(prefix string, count, step, size int) backlog {
		before, err := client.Get(ctx, "none")
		if err != nil {
			t.Fatal(err)
		}
		value := string(make([]byte, size))
		measure.Concurrently(t, 64, count, func(i int) error {
			_, err := client.Put(ctx, fmt.Sprint(prefix, i*step), value)
			return err
		})
		return backlog{prefix, before.Header.Revision + 1, count}
	}
	pods := revisions * 2 / 5
	write("pods/", pods, 1, 1)
	h.large = write("large/", revisions/100, 1, 100_000)
	h.dense = write("dense/", revisions-revisions/10, 1, 128)
	h.recent = write("dense/", revisions/10, 1, 128)
	h.dense.events += h.recent.events
	h.sparse = write("pods/", pods/50, 50, 1)
	h.sparse.from = h.dense.from
	return h
}

// meanTime repeats work for a while, at least once, and returns how long it takes on average.
func meanTime(atLeast time.Duration, work func()) time.Duration {
	began := time.Now()
	for runs := time.Duration(1); ; runs++ {
		work()
		if took := time.Since(began); took >= atLeast {
			return took / runs
		}
	}
}

// putsDuring returns the sorted latencies of the puts that were due while work ran, at least one.
func putsDuring(ctx context.Context, t *testing.T, m *harness.Member, work func()) []time.Duration {
	kv := apicase.NewCaller(t, m).KV
	var mu sync.Mutex
	var took []time.Duration
	var all sync.WaitGroup
	done := make(chan struct{})
	all.Go(func() {
		for due := time.Now(); ; due = due.Add(crowdPutInterval) {
			all.Go(func() {
				// Beside a large crowd, puts on etcd time out. They count with the time that they took.
				if _, err := kv.Put(ctx, &pb.PutRequest{Key: []byte("beside")}); err != nil && m.Kind == harness.Ours {
					t.Error(err)
				}
				mu.Lock()
				defer mu.Unlock()
				took = append(took, time.Since(due))
			})
			select {
			case <-done:
				return
			case <-time.After(time.Until(due.Add(crowdPutInterval))):
			}
		}
	})
	work()
	close(done)
	all.Wait()
	slices.Sort(took)
	return took
}

// watchBacklog creates watchers and waits until each of them has received the backlog.
func watchBacklog(ctx context.Context, t *testing.T, m *harness.Member, wanted backlog, streams, perStream int) {
	var all sync.WaitGroup
	conns := make([]*grpc.ClientConn, min(streams, crowdConnections))
	for i := range conns {
		conn, err := m.Dial()
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		conns[i] = conn
	}
	for i := range streams {
		all.Go(func() {
			if err := readHistory(ctx, conns[i%len(conns)], wanted, perStream); err != nil {
				t.Errorf("%s: %v", m.Kind, err)
			}
		})
	}
	all.Wait()
}

// readHistory creates watchers on one stream and receives their events. It only counts them, because decoding
// them would cost more than sending them.
func readHistory(ctx context.Context, conn *grpc.ClientConn, wanted backlog, watchers int) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	if err != nil {
		return err
	}
	create := &pb.WatchCreateRequest{
		Key: []byte(wanted.prefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(wanted.prefix)), StartRevision: wanted.from}
	go func() {
		for range watchers {
			// RecvMsg reports why a stream has ended.
			if stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}) != nil {
				return
			}
		}
	}()
	missing := watchers * wanted.events
	for missing > 0 {
		var p emptypb.Empty
		if err := stream.RecvMsg(&p); err != nil {
			return fmt.Errorf("%d events are missing: %w", missing, err)
		}
		for fields := p.ProtoReflect().GetUnknown(); len(fields) > 0; {
			number, _, length := protowire.ConsumeField(fields)
			if fields = fields[length:]; number == eventsField {
				missing--
			}
		}
	}
	if missing < 0 {
		return fmt.Errorf("%d events too many", -missing)
	}
	return nil
}

// watchAndForget creates a watcher that matches every put, and never reads its events.
func watchAndForget(ctx context.Context, conn *grpc.ClientConn) error {
	_, err := fixture.WatchFrom(ctx, conn, &pb.WatchCreateRequest{Key: kvop.Zero, RangeEnd: kvop.Zero})
	return err
}
