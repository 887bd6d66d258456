package stress

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
)

const (
	// hangTimeout is far longer than any delay that a busy machine causes.
	hangTimeout   = time.Minute
	retryInterval = 300 * time.Millisecond
	pollInterval  = 25 * time.Millisecond
)

// A run is a deployment with its clients and their results.
type run struct {
	*deployment
	start  time.Time
	routes []route          // one for each member in order, then the shared one
	admin  *clientv3.Client // root, connected to all members
	// neverRestarted keeps its process, so that a soak can see its leaks.
	neverRestarted *harness.Member
	// switchedOff reopens the peer port of a machine. Only the condition that controls the processes uses it.
	switchedOff map[*harness.Member]func() error
	membership  sync.Mutex // held while an operator changes the members

	ctx, sending        context.Context // ctx ends the whole run; sending ends only the fixed-rate loops
	cancel, stopSending context.CancelFunc
	requests            sync.WaitGroup // the loops that send at a fixed rate, and their requests
	background          sync.WaitGroup // all other clients

	probes          []*probe
	lastProgress    map[measure]*atomic.Int64
	current         atomic.Pointer[tally]
	tallies         []*tally     // one for each episode played
	writes          atomic.Int64 // a counter that makes each written value unique
	writesOverQuota atomic.Int64 // the number of regular writes that the quota has rejected
	sparePuts       atomic.Int64 // the number of puts that the spare machine has acknowledged
	compacted       atomic.Int64 // the highest revision at which a compaction was requested
	leases          ledger
	etcdAnswered    spans // empty unless the cluster is mixed; complete when the run has finished
	roles           roles
	groups          groups
	history         history
	cases           cases
	uniqueWrites    harness.UniqueWrites
	violations      violations
	hang            atomic.Pointer[error] // why service was not restored
	hasFailed       atomic.Bool           // a process has ended, or a condition could not be applied
}

// startRun connects the clients and starts them.
func startRun(t testing.TB, d *deployment) *run {
	t.Helper()
	d.complete(t)
	r := &run{deployment: d, start: time.Now(), roles: roles{ledIn: map[*harness.Member]uint64{}},
		lastProgress: map[measure]*atomic.Int64{writeGap: {}, lockGap: {}, campaignGap: {}}}
	r.switchedOff = map[*harness.Member]func() error{d.spare: d.Net.Refuse(d.spare)}
	r.cases.add(clusterOf(len(d.Members)), 1)
	r.current.Store(newTally())
	r.compacted.Store(d.firstRevision)
	r.ctx, r.cancel = context.WithCancel(t.Context())
	r.sending, r.stopSending = context.WithCancel(r.ctx)
	connect := func(user string, urls ...string) (client *clientv3.Client) {
		mustEventually(t, func(context.Context) (err error) {
			client, err = d.connect(r.ctx, user, urls)
			return err
		})
		return client
	}
	addRoute := func(name string, urls ...string) {
		r.routes = append(r.routes, route{connect(appUser, urls...), len(r.routes), name})
	}
	for _, m := range d.Members {
		addRoute(m.Name, d.urls[m])
	}
	for _, m := range d.machines() {
		r.background.Go(func() { r.observeRole(m) })
	}
	if d.settings.mixed && isQuorate(d.Members[0].Kind) {
		r.background.Go(func() { r.observeEtcdLeader(d.Members[len(d.Members)-1]) })
	}
	if d.proxy != nil {
		addRoute(d.proxy.Name, d.urls[d.proxy])
	} else if d.settings.balancer {
		addRoute("the load balancer", d.startBalancer(r.ctx, t))
	} else {
		addRoute("all members", d.urlsOf(d.Members...)...)
	}
	r.admin = connect(rootUser, d.urlsOf(d.Members...)...)
	mustEventually(t, func(ctx context.Context) error { return createObjects(ctx, r.admin) })
	r.startClients()
	if d.settings.guards && d.settings.tokens != "" {
		r.startNoise(connect(noisyUser, d.urlsOf(d.Members...)...))
	}
	return r
}

// play applies the conditions of an episode, and waits until all clients are served again.
func (r *run) play(e episode) {
	tally, term := newTally(), r.term()
	r.current.Store(tally)
	r.tallies = append(r.tallies, tally)
	stopTracking := func() {}
	if slices.ContainsFunc(e, func(c condition) bool { return c.controls&power != 0 }) {
		stopTracking = r.trackSyncs()
	}
	inParallel(len(e), func(i int) {
		sleep(r.ctx, e[i].delay)
		e[i].apply(r, e[i])
	})
	stopTracking() // it costs CPU time, which must not slow the recovery
	tally.raise(recovery, r.awaitService(fmt.Sprintf("episode %d", len(r.tallies))).Seconds())
	tally.raise(elections, float64(r.term()-term))
	for gap := range r.lastProgress {
		r.progress(gap) // closes a gap that is still open
	}
}

// awaitService returns how long it takes until each client has completed a new request.
func (r *run) awaitService(after string) time.Duration {
	since := r.now()
	for waiting := slices.Clone(r.probes); r.checkProcesses(); sleep(r.ctx, pollInterval) {
		last := waiting[0]
		waiting = slices.DeleteFunc(waiting, func(p *probe) bool { return p.isServedSince(since) })
		if len(waiting) == 0 {
			r.tally().note(recovery, "served last: "+last.String())
			break
		}
		if r.now()-since > hangTimeout {
			var names []string
			for _, p := range waiting {
				names = append(names, p.String())
			}
			r.giveUp(fmt.Errorf("not served %s after %s:\n  %s",
				hangTimeout, after, strings.Join(slices.Compact(names), "\n  ")))
			break
		}
	}
	return r.now() - since
}

// checkProcesses reports whether all processes run. No condition may be active.
func (r *run) checkProcesses() bool {
	for _, m := range append(slices.Clone(r.Members), r.proxy) {
		if m != nil && !r.checkProcess(m) {
			return false
		}
	}
	return true
}

// checkProcess ends the run with a violation unless the process runs.
func (r *run) checkProcess(m *harness.Member) bool {
	isRunning := m.Running()
	if !isRunning {
		r.mustSucceed(m.Name+" ended", fmt.Errorf("%s\n%s", m.ExitText(), m.LogTail(5)))
	}
	return isRunning
}

// finish stops the clients and checks the history. The members keep running.
func (r *run) finish() {
	r.stopSending()
	r.requests.Wait()
	r.insist("watching the last write", func(ctx context.Context) error {
		_, err := r.completeHistory(ctx)
		return err
	})
	r.checkSeries()
	r.cancel()
	r.background.Wait()
	if !r.isBroken() {
		r.history.check(&r.violations, &r.cases)
	}
}

// checkAgreement requires equal hashes, keys and leases on all members. The run must be finished.
func (r *run) checkAgreement(t testing.TB) {
	t.Helper()
	// A lease that expires during the comparison would look like a difference, so only the long leases are kept.
	client := r.Client()
	defer client.Close()
	mustEventually(t, func(ctx context.Context) error {
		response, err := client.Leases(ctx)
		if err != nil {
			return err
		}
		for _, lease := range response.Leases {
			if ttl, cause := client.TimeToLive(ctx, lease.ID); cause != nil {
				return cause
			} else if ttl.GrantedTTL != longLeaseSeconds {
				_, cause := client.Revoke(ctx, lease.ID)
				err = errors.Join(fmt.Errorf("lease %x remains although it was revoked", lease.ID), cause)
			}
		}
		return err
	})
	r.Agree(3)
}

// checkNoDivergenceReport searches the logs of all starts of each member. The members agree, so any report is false.
func (r *run) checkNoDivergenceReport(t testing.TB) {
	t.Helper()
	for _, m := range r.machines() {
		for line := range strings.Lines(m.Log()) {
			if strings.Contains(line, harness.DivergenceReport) {
				t.Errorf("on Quorate: %s has falsely reported divergence: %s", m.Name, line)
			}
		}
	}
}

func (r *run) now() time.Duration { return time.Since(r.start) }

func (r *run) tally() *tally { return r.current.Load() }

func (r *run) newProbe(role string, via route) *probe {
	p := &probe{name: role + " on " + via.name}
	r.probes = append(r.probes, p)
	return p
}

// progress records a success, and with it the length of the gap since the previous one.
func (r *run) progress(gap measure) {
	now := r.now()
	previous := time.Duration(raiseTo(r.lastProgress[gap], int64(now)))
	r.tally().raise(gap, (now - previous).Seconds())
}

// mustSucceed ends the run with a violation if err is not nil.
func (r *run) mustSucceed(action string, err error) {
	if err != nil {
		r.violations.Errorf("%s: %v", action, err)
		r.hasFailed.Store(true)
	}
}

// retry repeats a request until it succeeds or ctx ends, and returns its last error. An attempt that times out doubles the
// timeout. Otherwise a step whose work grows with the database, such as a physical compaction, might never have enough time.
func retry(ctx context.Context, request func(context.Context) error) error {
	for timeout := requestTimeout; ; {
		attempt, cancel := context.WithTimeout(ctx, timeout)
		err := request(attempt)
		if attempt.Err() != nil {
			timeout *= 2
		}
		cancel()
		if err == nil || !sleep(ctx, retryInterval) {
			return err
		}
	}
}

// insist retries a step that must succeed once the other conditions of the episode are over.
func (r *run) insist(action string, request func(context.Context) error) {
	if r.isBroken() {
		return
	}
	ctx, cancel := context.WithTimeout(r.ctx, 2*hangTimeout)
	defer cancel()
	err := retry(ctx, func(ctx context.Context) error {
		if err := request(ctx); !r.hasFailed.Load() {
			return err
		}
		return nil // the violation is recorded, and waiting would not help
	})
	if err != nil {
		r.giveUp(fmt.Errorf("%s failed for %s: %w", action, 2*hangTimeout, err))
	}
}

// giveUp records the first reason why service was not restored.
func (r *run) giveUp(cause error) { r.hang.CompareAndSwap(nil, &cause) }

// isBroken reports a hang or a dead process. Further checks would mean nothing.
func (r *run) isBroken() bool { return r.hang.Load() != nil || r.hasFailed.Load() }

// sleep returns false if ctx has ended.
func sleep(ctx context.Context, duration time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(duration):
	}
	return ctx.Err() == nil
}

func inParallel(count int, action func(int)) {
	var group sync.WaitGroup
	for i := range count {
		group.Go(func() { action(i) })
	}
	group.Wait()
}
