// Package restarts stops the leader of a cluster under a load, and records what the clients notice.
package restarts

import (
	"context"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
)

const (
	// Writers is the number of concurrent writes of a load.
	Writers = 16
	readers = 4
	Pace    = 2 * time.Millisecond // the pause between two requests of one client
	// Timeout is longer than the time after which a member gives up on a request.
	Timeout = 15 * time.Second
	// ServingWrites is the number of writes that show that a cluster serves.
	ServingWrites = 100
)

// A Load writes and reads through one Go client with default settings, and retries nothing.
type Load struct {
	client  *clientv3.Client
	workers sync.WaitGroup

	mu           sync.Mutex
	isEnding     bool
	responders   map[uint64]bool // the IDs of the members that have answered a read
	acknowledged int
	lastWrite    time.Time
	Result
}

// A Result is what the clients noticed of one stop.
type Result struct {
	Failures []error
	Pause    time.Duration // the longest time between two acknowledged writes
	Slowest  time.Duration // the longest request, failed or not
}

// A Cluster is a cluster whose leader is stopped repeatedly.
type Cluster struct {
	*harness.Cluster
	writes harness.UniqueWrites
}

// Launch starts a cluster whose links have the delay.
func Launch(t *testing.T, m clusters.Mix, linkDelay time.Duration) *Cluster {
	t.Helper()
	c := harness.NewCluster(t, linkDelay > 0, m.Kinds())
	for _, member := range c.Members {
		member.Env = append(member.Env, "ETCD_VERIFY=") // etcd's internal checks would slow it down
	}
	c.Start(c.Members...)
	if linkDelay > 0 {
		c.Net.All(harness.Link{Delay: linkDelay})
	}
	return &Cluster{Cluster: c}
}

// StartLoad returns when the client uses all the given members.
func (c *Cluster) StartLoad(t *testing.T, members []*harness.Member, timeout time.Duration) *Load {
	t.Helper()
	client, err := clientv3.New(clientv3.Config{Endpoints: harness.Endpoints(members), Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	l := &Load{client: client, responders: map[uint64]bool{}}
	t.Cleanup(func() { l.End(); l.Wait() })
	for range Writers {
		l.repeat(timeout, func(ctx context.Context) error { return l.write(ctx, &c.writes) })
	}
	for range readers {
		l.repeat(timeout, l.read)
	}
	l.await(t, "the client uses every member", func() bool { return len(l.responders) == len(members) })
	l.AwaitWrites(t)
	return l
}

func (l *Load) repeat(timeout time.Duration, request func(context.Context) error) {
	l.workers.Go(func() {
		for isEnding := false; !isEnding; time.Sleep(Pace) {
			ctx, cancel := context.WithTimeout(context.Background(), timeout)
			begun := time.Now()
			err := request(ctx)
			cancel()
			l.mu.Lock()
			l.Slowest = max(l.Slowest, time.Since(begun))
			if err != nil {
				l.Failures = append(l.Failures, err)
			}
			isEnding = l.isEnding
			l.mu.Unlock()
		}
	})
}

func (l *Load) write(ctx context.Context, writes *harness.UniqueWrites) error {
	if err := writes.Put(ctx, l.client); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.acknowledged++; l.acknowledged > 1 && !l.isEnding {
		l.Pause = max(l.Pause, time.Since(l.lastWrite))
	}
	l.lastWrite = time.Now()
	return nil
}

func (l *Load) read(ctx context.Context) error {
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
func (l *Load) await(t *testing.T, what string, holds func() bool) {
	t.Helper()
	expect.Eventually(t, what, func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return holds()
	})
}

// AwaitWrites returns when further writes have shown that the cluster serves.
func (l *Load) AwaitWrites(t *testing.T) {
	t.Helper()
	l.mu.Lock()
	goal := l.acknowledged + ServingWrites
	l.mu.Unlock()
	l.await(t, "writes are acknowledged", func() bool { return l.acknowledged >= goal })
}

// End makes the current request of each worker its last.
func (l *Load) End() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.isEnding = true
}

// Wait returns the result of a load that has ended, once its last requests have returned.
func (l *Load) Wait() Result {
	l.workers.Wait()
	l.client.Close()
	return l.Result
}

// RestartLeader stops or kills the leader under a load, and starts it again when the others serve writes. The load ends
// when the member is back.
func (c *Cluster) RestartLeader(t *testing.T, l *Load, isKilled bool) {
	t.Helper()
	leader := c.WaitLeader()
	harness.MustEnd(t, leader, isKilled)
	l.AwaitWrites(t)
	c.Start(leader)
	l.AwaitWrites(t)
	l.End()
}

// CheckWrites requires that each acknowledged write was applied, and none twice.
func (c *Cluster) CheckWrites(t *testing.T) {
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

// ExpectNoFailures is final, unless all writes paused for so long that a member may have run into its timeouts.
func (r Result) ExpectNoFailures(t *testing.T) {
	t.Helper()
	if len(r.Failures) > 0 {
		harness.TimingIf(t, r.Pause >= harness.ElectionTimeout).
			Errorf("%d requests failed, the first with: %v", len(r.Failures), r.Failures[0])
	}
}
