package compat

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"

	"quorate/compat/harness"
)

const (
	crowdConnections = 10
	// With more etcd takes minutes: it looks at the complete history again for each thousand revisions.
	crowdBehindReal = 50_000
	// The address of the member whose history this process is to read, and nothing else.
	historyOf = "COMPAT_HISTORY_OF"
	// Nobody waits longer for the watcher that is far behind.
	crowdBehindMax = 5 * time.Minute
	// How often puts are measured beside it (full size only).
	crowdRounds = 5
	// What watchers that do not read may take of a member's memory (full size only).
	crowdGrowthMax = 1024 // MiB
	// The number of WatchResponse.events.
	eventsField = 11
)

// TestWatchCrowd measures what somebody who writes notices of a watcher that is far behind, and of many that do
// not read. COMPAT_BEHIND is by how many revisions, COMPAT_STUCK how many do not read.
func TestWatchCrowd(t *testing.T) {
	if endpoint := os.Getenv(historyOf); endpoint != "" {
		if err := readHistory(t.Context(), endpoint, harness.EnvInt(t, "COMPAT_BEHIND", 0)); err != nil {
			t.Fatal(err)
		}
		return
	}
	harness.BesideOthers(t)
	behind, stuck := harness.EnvInt(t, "COMPAT_BEHIND", 5000), harness.EnvInt(t, "COMPAT_STUCK", 50)
	for _, kind := range []harness.Kind{harness.Real, harness.Ours} {
		behind := behind
		if kind == harness.Real {
			behind = min(behind, crowdBehindReal)
		}
		t.Run(kind.String(), func(t *testing.T) { watchCrowd(t, kind, behind, stuck) })
	}
}

func watchCrowd(t *testing.T, kind harness.Kind, behind, stuck int) {
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Minute)
	defer cancel()
	m := withHistory(ctx, t, kind, behind)
	c := caller(t, m)
	c.Ctx = ctx
	report := func(what string, took []time.Duration) {
		slices.Sort(took)
		t.Logf("evidence: %s: puts %s: p50 %v, p99 %v, p99.9 %v (%d)", kind, what, permille(took, 500),
			p99(took), permille(took, 999), len(took))
	}
	phase, rounds := 3*time.Second, crowdRounds
	if behind < 50_000 {
		phase, rounds = phase/10, 1
	}
	client := m.Client()
	defer client.Close()

	var n noticed
	for range rounds {
		n.round(t, client, phase, func() <-chan time.Time { return readElsewhere(ctx, t, m, behind) })
	}
	report("in quiet", n.quiet)
	report(fmt.Sprintf("while a watcher catches up on %d revisions", behind), n.during)
	t.Logf("evidence: %s: p99 of puts beside that watcher, to that in quiet, by rounds: %.2f", kind, n.ratios)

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
	together(t, 4, 5*stuck, func(i int) error {
		_, err := c.KV.Put(ctx, &pb.PutRequest{Key: fmt.Appendf(nil, "other%d", i%1000), Value: value})
		return err
	})
	report(fmt.Sprintf("beside %d watchers that do not read", stuck), writes(t, client, time.After(phase)))
	_, peak, err := m.Memory()
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("evidence: %s: %d watchers that do not read take %d MiB", kind, stuck, peak-before)
	if kind == harness.Ours && peak-before > crowdGrowthMax {
		t.Errorf("they take more than %d MiB", crowdGrowthMax)
	}
}

// withHistory starts a member that has so many revisions.
func withHistory(ctx context.Context, t *testing.T, kind harness.Kind, revisions int) *harness.Member {
	m := harness.LaunchMeasured(t, kind, "--quota-backend-bytes=8000000000", "--log-level=error")
	kv := caller(t, m).KV
	together(t, 64, revisions, func(i int) error {
		_, err := kv.Put(ctx, &pb.PutRequest{Key: fmt.Appendf(nil, "behind%d", i%10000), Value: make([]byte, 128)})
		return err
	})
	return m
}

// readElsewhere reads the history in a process that others run before, as if it had a machine of its own: what is
// measured is what the member does for it, not what the watcher's own work takes from who writes beside it.
// It says when it has all of it.
func readElsewhere(ctx context.Context, t *testing.T, m *harness.Member, events int) <-chan time.Time {
	caughtUp, began := make(chan time.Time), time.Now()
	go func() {
		defer close(caughtUp)
		ctx, cancel := context.WithTimeout(ctx, crowdBehindMax)
		defer cancel()
		reader := exec.CommandContext(ctx, "chrt", "--idle", "0", os.Args[0], "-test.run=^TestWatchCrowd$")
		reader.Env = append(os.Environ(), historyOf+"="+m.Endpoint(), fmt.Sprint("COMPAT_BEHIND=", events))
		if output, err := reader.CombinedOutput(); err != nil {
			t.Errorf("%v: %s", err, output)
		}
		t.Logf("evidence: %s: a watcher is up to date after %.1f s", m.Kind, time.Since(began).Seconds())
	}()
	return caughtUp
}

// readHistory watches everything from the first revision on until it has had so many events. It only counts
// them: to decode them takes more of the machine than to send them.
func readHistory(ctx context.Context, endpoint string, events int) error {
	conn, err := grpc.NewClient(endpoint, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer conn.Close()
	stream, err := watchFrom(ctx, conn, &pb.WatchCreateRequest{Key: zero, RangeEnd: zero, StartRevision: 1})
	if err != nil {
		return err
	}
	for events > 0 {
		var p emptypb.Empty
		if err := stream.RecvMsg(&p); err != nil {
			return err
		}
		for fields := p.ProtoReflect().GetUnknown(); len(fields) > 0; {
			number, _, length := protowire.ConsumeField(fields)
			if fields = fields[length:]; number == eventsField {
				events--
			}
		}
	}
	return nil
}

// watchAndForget creates a watcher that has something to say at each put, and never listens.
func watchAndForget(ctx context.Context, conn *grpc.ClientConn) error {
	_, err := watchFrom(ctx, conn, &pb.WatchCreateRequest{Key: zero, RangeEnd: zero})
	return err
}

func watchFrom(ctx context.Context, conn *grpc.ClientConn, q *pb.WatchCreateRequest) (pb.Watch_WatchClient, error) {
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	if err != nil {
		return nil, err
	}
	return stream, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: q}})
}
