package failover

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

const (
	restartWriters = 16
	restartReaders = 4
	restartPace    = 2 * time.Millisecond // the pause between two requests of one client
	// restartTimeout is longer than the time after which a member gives up on a request.
	restartTimeout = 15 * time.Second
	// restartWrites is the number of writes that show that a cluster serves.
	restartWrites = 100
)

// A restartLoad writes and reads through one Go client with default settings, and retries nothing.
type restartLoad struct {
	client  *clientv3.Client
	workers sync.WaitGroup

	mu           sync.Mutex
	isEnding     bool
	responders   map[uint64]bool // the IDs of the members that have answered a read
	acknowledged int
	lastWrite    time.Time
	restartResult
}

// A restartResult is what the clients noticed of one stop.
type restartResult struct {
	failures []error
	pause    time.Duration // the longest time between two acknowledged writes
	slowest  time.Duration // the longest request, failed or not
}

// A restartCluster is a cluster whose leader is stopped repeatedly.
type restartCluster struct {
	*harness.Cluster
	writes harness.UniqueWrites
}

func launchRestartCluster(t *testing.T, m clusters.Mix, linkDelay time.Duration) *restartCluster {
	t.Helper()
	c := harness.NewCluster(t, linkDelay > 0, m.Kinds())
	for _, member := range c.Members {
		member.Env = append(member.Env, "ETCD_VERIFY=") // etcd's internal checks would slow it down
	}
	c.Start(c.Members...)
	if linkDelay > 0 {
		c.Net.All(harness.Link{Delay: linkDelay})
	}
	return &restartCluster{Cluster: c}
}

// startLoad returns when the client uses all the given members.
func (c *restartCluster) startLoad(t *testing.T, members []*harness.Member, timeout time.Duration) *restartLoad {
	t.Helper()
	client, err := clientv3.New(clientv3.Config{Endpoints: harness.Endpoints(members), Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	l := &restartLoad{client: client, responders: map[uint64]bool{}}
	t.Cleanup(func() { l.end(); l.wait() })
	for range restartWriters {
		l.repeat(timeout, func(ctx context.Context) error { return l.write(ctx, &c.writes) })
	}
	for range restartReaders {
		l.repeat(timeout, l.read)
	}
	l.await(t, "the client uses every member", func() bool { return len(l.responders) == len(members) })
	l.awaitWrites(t)
	return l
}

func (l *restartLoad) repeat(timeout time.Duration, request func(context.Context) error) {
	l.workers.Go(func() {
		for isEnding := false; !isEnding; time.Sleep(restartPace) {
			ctx, cancel := context.WithTimeout(context.Background(), timeout)
			begun := time.Now()
			err := request(ctx)
			cancel()
			l.mu.Lock()
			l.slowest = max(l.slowest, time.Since(begun))
			if err != nil {
				l.failures = append(l.failures, err)
			}
			isEnding = l.isEnding
			l.mu.Unlock()
		}
	})
}

func (l *restartLoad) write(ctx context.Context, writes *harness.UniqueWrites) error {
	if err := writes.Put(ctx, l.client); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.acknowledged++; l.acknowledged > 1 && !l.isEnding {
		l.pause = max(l.pause, time.Since(l.lastWrite))
	}
	l.lastWrite = time.Now()
	return nil
}

func (l *restartLoad) read(ctx context.Context) error {
	response, err := l.client.Get(ctx, "key")
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.responders[response.Header.MemberId] = true
	return nil
}

// await waits for a condition on the fields of the load.
func (l *restartLoad) await(t *testing.T, what string, holds func() bool) {
	t.Helper()
	expect.Eventually(t, what, func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return holds()
	})
}

func (l *restartLoad) awaitWrites(t *testing.T) {
	t.Helper()
	l.mu.Lock()
	goal := l.acknowledged + restartWrites
	l.mu.Unlock()
	l.await(t, "writes are acknowledged", func() bool { return l.acknowledged >= goal })
}

// end makes the current request of each worker its last.
func (l *restartLoad) end() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.isEnding = true
}

// wait returns the result of a load that has ended, once its last requests have returned.
func (l *restartLoad) wait() restartResult {
	l.workers.Wait()
	l.client.Close()
	return l.restartResult
}

// restartLeader stops or kills the leader under a load, and starts it again when the others serve writes. The load ends
// when the member is back.
func (c *restartCluster) restartLeader(t *testing.T, l *restartLoad, isKilled bool) {
	t.Helper()
	leader := c.WaitLeader()
	harness.MustEnd(t, leader, isKilled)
	l.awaitWrites(t)
	c.Start(leader)
	l.awaitWrites(t)
	l.end()
}

// checkWrites requires that each acknowledged write was applied, and none twice.
func (c *restartCluster) checkWrites(t *testing.T) {
	t.Helper()
	c.Settle()
	ctx, cancel := context.WithTimeout(t.Context(), harness.AgreeMax)
	defer cancel()
	violations, err := c.writes.Check(ctx, c.Client())
	if err != nil {
		t.Fatal(err)
	}
	for _, violation := range violations {
		t.Error(violation)
	}
}

// expectNoFailures is final, unless all writes paused for so long that a member may have run into its timeouts.
func (r restartResult) expectNoFailures(t *testing.T) {
	t.Helper()
	if len(r.failures) > 0 {
		harness.TimingIf(t, r.pause >= harness.ElectionTimeout).
			Errorf("%d requests failed, the first with: %v", len(r.failures), r.failures[0])
	}
}

// The links are delayed, so that forwarded writes are in flight while the leadership is transferred.
func TestRestartPlannedStopFailsNoRequest(t *testing.T) {
	harness.Parallel(t)
	c := launchRestartCluster(t, "QQQ", 10*time.Millisecond)
	for range 2 {
		l := c.startLoad(t, c.Members, restartTimeout)
		c.restartLeader(t, l, false)
		l.wait().expectNoFailures(t)
	}
	c.checkWrites(t)
}

// The followers forward their writes to the leader, and must repeat exactly those that died with it.
func TestRestartKillFailsNoRequestOnSurvivors(t *testing.T) {
	harness.Parallel(t)
	c := launchRestartCluster(t, "QQQ", 0)
	for range 2 {
		l := c.startLoad(t, c.Others(c.WaitLeader()), restartTimeout)
		c.restartLeader(t, l, true)
		l.wait().expectNoFailures(t)
	}
	c.checkWrites(t)
}

// Each product loses its leadership once while the other forwards writes to it. Requests may fail, as they do on etcd.
func TestRestartMixedClusterAppliesNoWriteTwice(t *testing.T) {
	harness.Parallel(t)
	clusters.EachMix(t, func(t *testing.T, m clusters.Mix) {
		c := launchRestartCluster(t, m, 0)
		for _, leader := range []*harness.Member{c.Members[0], c.Members[2]} {
			c.MoveLeader(leader)
			// A short timeout spares the test the wait for lost writes.
			l := c.startLoad(t, c.Others(leader), harness.ElectionTimeout)
			c.restartLeader(t, l, true)
			l.wait()
		}
		c.checkWrites(t)
	}, "QQE", "QEE")
}

// The Go client sends a write again after DeadlineExceeded. A member may therefore use that code only for a write that
// it has never proposed, and not for one that is in the log of a leader that has lost its quorum.
func TestRestartTimeoutInvitesNoSecondWrite(t *testing.T) {
	harness.Parallel(t)
	for _, kind := range slowTestKinds() {
		t.Run(kind.String(), func(t *testing.T) {
			harness.Parallel(t)
			c := harness.LaunchCluster(t, false, []harness.Kind{kind, kind, kind})
			leader := c.WaitLeader()
			conn := expect.ResultOf(leader.Plain())(t)
			put := func(key string, code *codes.Code) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte(key)})
				*code = status.Code(err)
			}
			for _, follower := range c.Others(leader) {
				follower.Kill()
			}
			var proposed, held codes.Code
			var early sync.WaitGroup
			early.Go(func() { put("proposed", &proposed) })
			expect.Eventually(t, "the leader steps down", func() bool { return harness.FindLeader([]*harness.Member{leader}) == nil })
			put("held back", &held)
			early.Wait()
			for key, code := range map[string]codes.Code{"proposed": proposed, "held back": held} {
				if code == codes.DeadlineExceeded && walContains(t, leader, key) {
					t.Errorf("the write of %q ended with %v, although it is in the log", key, code)
				}
			}
			// On a busy machine, the leader may step down before the first write arrives.
			if proposed != codes.Unavailable || held != codes.DeadlineExceeded {
				harness.Timing(t).Fatalf("the proposed write ended with %v, and the one without a leader with %v", proposed, held)
			}
		})
	}
}

// walContains reports whether a text occurs in a member's WAL.
func walContains(t *testing.T, m *harness.Member, text string) bool {
	t.Helper()
	segments := expect.ResultOf(filepath.Glob(filepath.Join(m.Dir, "member", "wal", "*.wal")))(t)
	if len(segments) == 0 {
		t.Fatalf("%s has no WAL", m.Name)
	}
	return slices.ContainsFunc(segments, func(path string) bool {
		return bytes.Contains(expect.ResultOf(os.ReadFile(path))(t), []byte(text))
	})
}

// The followers' election timeout is so long that they can act only on reset and refused connections. One follower
// alone must not depose the leader; when the leader is gone for both, they must elect.
func TestRestartElectionNeedsAQuorumOfWitnesses(t *testing.T) {
	harness.Parallel(t)
	stalls := harness.WatchStalls(t)
	const followersTimeout = 50 * time.Second
	c := harness.NewCluster(t, true, clusters.Mix("QQQ").Kinds())
	leader, followers := c.Members[0], c.Members[1:]
	for _, m := range followers {
		m.Flags = []string{fmt.Sprint("--election-timeout=", followersTimeout.Milliseconds()),
			"--initial-election-tick-advance=false"}
	}
	c.Start(c.Members...)
	c.MoveLeader(leader)
	// Nothing is written from here on, so no vote is denied for an outdated log.
	c.Settle()
	termOf := func(m *harness.Member) uint64 { return expect.ResultOf(m.Status())(t).RaftTerm }
	term := termOf(leader)

	accept := c.Net.Refuse(leader)
	c.Net.Set(followers[0], leader, harness.Link{Cut: true})
	time.Sleep(harness.ElectionTimeout) // the duration of the fault
	c.Net.Heal()
	if err := accept(); err != nil {
		t.Fatal(err)
	}
	fixture.WriteThrough(t, followers[0])
	c.Settle()
	if now := termOf(followers[0]); now != term {
		stalls.Timing().Fatalf("the term has grown from %d to %d, although a quorum had a leader", term, now)
	}

	c.Net.Refuse(leader)
	leader.Kill()
	for deadline := time.Now().Add(followersTimeout / 2); harness.FindLeader(followers) == nil; {
		if time.Now().After(deadline) {
			t.Fatal("the followers wait for their election timeout")
		}
		time.Sleep(20 * time.Millisecond)
	}
}
