package stress

import (
	"context"
	"fmt"
	"os/exec"
	"runtime"
	"slices"
	"sync"
	"syscall"
	"time"

	"quorate/compat/harness"
)

// Each function here applies a condition, and returns when the condition is over.

func (c condition) milliseconds() time.Duration { return time.Duration(c.amount) * time.Millisecond }

func slowDisk(r *run, c condition) { r.delaySyncs(c, c.milliseconds()) }

func stalledDisk(r *run, c condition) { r.delaySyncs(c, harness.Stalled) }

// slowRestartMax limits how much longer a disk stays slow for a restart. It exceeds etcd's time to exit plus the TTL of
// a lease, and keeps a restart well below hangTimeout.
const slowRestartMax = 20 * time.Second

// delaySyncs keeps a disk slow until the end of a planned restart that is in progress or overdue. etcd exits 7 s after
// the signal, so otherwise only Quorate would restart on the slow disk. A stalled disk would never let the restart end.
func (r *run) delaySyncs(c condition, delay time.Duration) {
	r.onEach(c.target, func(m *harness.Member) {
		r.mustSucceed("slowing a disk", r.disks[m].SetSyncTime(delay))
		sleep(r.ctx, c.duration)
		if delay != harness.Stalled {
			ended := r.now()
			for r.isRestartPending(m, ended) && r.now() < ended+slowRestartMax && sleep(r.ctx, retryInterval) {
			}
		}
		r.mustSucceed("restoring a disk", r.disks[m].SetSyncTime(0))
	})
}

// isRestartPending reports whether a planned restart of m is in progress, or was due to begin before the given time.
func (r *run) isRestartPending(m *harness.Member, before time.Duration) bool {
	due, isScheduled := r.restartsDue.Load(m)
	return r.inPlannedRestart.Load() == m || isScheduled && due.(time.Duration) < before
}

func slowLinks(r *run, c condition) {
	r.changeLinks(c, func(m, other *harness.Member) {
		r.Net.Set(m, other, harness.Link{Delay: c.milliseconds()})
		r.Net.Set(other, m, harness.Link{Delay: c.milliseconds()})
	})
}

func holdOutgoing(r *run, c condition) {
	r.changeLinks(c, func(m, other *harness.Member) { r.Net.Set(m, other, harness.Link{Hold: true}) })
}

func holdIncoming(r *run, c condition) {
	r.changeLinks(c, func(m, other *harness.Member) { r.Net.Set(other, m, harness.Link{Hold: true}) })
}

func (r *run) changeLinks(c condition, change func(m, other *harness.Member)) {
	for _, m := range r.resolve(c.target) {
		for _, other := range r.Others(m) {
			change(m, other)
		}
	}
	sleep(r.ctx, c.duration)
	r.Net.Heal()
}

// A removal takes a member out of service, and returns the function that brings it back.
type removal func(*run, *harness.Member) (restore func())

func isolate(r *run, m *harness.Member) func() {
	r.Net.Isolate(m, harness.Link{Hold: true})
	return r.Net.Heal
}

func freeze(r *run, m *harness.Member) func() {
	signal(m, syscall.SIGSTOP)
	return func() { signal(m, syscall.SIGCONT) }
}

func kill(r *run, m *harness.Member) func() { return r.end(m, syscall.SIGKILL) }

func terminate(r *run, m *harness.Member) func() { return r.end(m, syscall.SIGTERM) }

func signal(m *harness.Member, s syscall.Signal) {
	if m.Running() {
		_ = syscall.Kill(m.Pid(), s) // fails only if the process has just ended
	}
}

// end waits for the exit: etcd goes on voting for seconds after SIGTERM, which would shorten its
// outage. A member that must keep its process is frozen instead.
func (r *run) end(m *harness.Member, s syscall.Signal) (restart func()) {
	if m == r.neverRestarted {
		return freeze(r, m)
	}
	if !m.Running() {
		return func() {} // checkProcesses reports it
	}
	// The proxy must refuse connections once the process is gone, as its own port does. A member that shuts down still
	// needs its peers.
	var accept func() error
	if s == syscall.SIGKILL {
		r.noteKill(m)
		accept = r.Net.Refuse(m)
	}
	signal(m, s)
	select {
	case <-m.Exited():
	case <-time.After(hangTimeout):
		r.giveUp(fmt.Errorf("%s did not exit within %s of the signal %q", m.Name, hangTimeout, s))
	}
	m.Kill()
	if accept == nil {
		accept = r.Net.Refuse(m)
	}
	return func() {
		r.mustSucceed("opening the peer port of "+m.Name, accept())
		r.mustSucceed("restarting "+m.Name, m.Spawn())
	}
}

func suspend(remove removal) func(*run, condition) {
	return func(r *run, c condition) {
		r.onEach(c.target, func(m *harness.Member) {
			restore := remove(r, m)
			sleep(r.ctx, c.duration)
			restore()
		})
	}
}

// returnGap is long enough for an election before the second member is back.
const returnGap = 3500 * time.Millisecond

// loseQuorum takes down the leader, and after a pause the new leader, or any other member if there is none. The first
// member returns before the second. If it has missed an election, the member that stayed up must win the next one.
func loseQuorum(removeFirst, removeSecond removal) func(*run, condition) {
	return func(r *run, c condition) {
		r.roles.fixing.Lock()
		first := r.byLastLeadership()[0]
		// The pause counts from the signal, however long the first member takes to exit.
		removed := make(chan func(), 1)
		go func() { removed <- removeFirst(r, first) }()
		sleep(r.ctx, c.milliseconds())
		others := slices.DeleteFunc(r.byLastLeadership(), func(m *harness.Member) bool { return m == first })
		release := r.roles.fix([]*harness.Member{first, others[1], others[0]}, true)
		defer release()
		r.roles.fixing.Unlock()
		restoreSecond := removeSecond(r, others[0])
		restoreFirst := <-removed
		sleep(r.ctx, c.duration)
		restoreFirst()
		sleep(r.ctx, returnGap)
		restoreSecond()
	}
}

// terminateQuorum loses the quorum by SIGTERM, and records whether leadership was transferred between the two signals.
func terminateQuorum(r *run, c condition) {
	if isQuorate(r.Members[0].Kind) {
		sleep(r.ctx, etcdLeadTime())
	}
	transfersBefore := r.countTransfers()
	loseQuorum(terminate, func(r *run, m *harness.Member) func() {
		r.stoppedSuccessor.Store(c.amount > 0 && r.countTransfers() > transfersBefore)
		return terminate(r, m)
	})(r, c)
}

// rollingRestart restarts the followers and then the leader, each when the one before serves again and stopInterval has
// passed.
func rollingRestart(r *run, _ condition) {
	r.isRestarting.Store(true)
	defer r.isRestarting.Store(false)
	next, members := r.now(), r.byRole()
	slices.Reverse(members)
	for i, m := range members {
		r.restartsDue.Store(m, next+time.Duration(i)*stopInterval)
	}
	for _, m := range members {
		sleep(r.ctx, next-r.now())
		next = r.now() + stopInterval
		r.restartGracefully(m, time.After(etcdLeadTime()))
		r.restartsDue.Delete(m)
	}
}

// restartGracefully stops a member with SIGTERM, starts it, and waits until it serves a read. The signal waits for
// signalDue, unless the member is etcd and has a lead time.
func (r *run) restartGracefully(m *harness.Member, signalDue <-chan time.Time) {
	if isQuorate(m.Kind) || etcdLeadTime() == 0 {
		<-signalDue
	}
	r.inPlannedRestart.Store(m)
	defer r.inPlannedRestart.Store(nil)
	terminate(r, m)()
	r.insist("reading from the restarted "+m.Name, func(ctx context.Context) error {
		_, err := r.routeTo(m).Get(ctx, objectKey(0))
		return err
	})
}

// cpusBusy is held while the CPUs are loaded. All clusters share the machine, so one load serves all.
var cpusBusy sync.Mutex

func busyCPUs(r *run, c condition) {
	ctx, cancel := context.WithTimeout(r.ctx, c.duration)
	defer cancel()
	if cpusBusy.TryLock() {
		defer cpusBusy.Unlock()
		inParallel(2*runtime.NumCPU(), func(int) {
			loop := exec.CommandContext(ctx, "sh", "-c", "while :; do :; done")
			loop.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
			if err := loop.Run(); ctx.Err() == nil {
				r.mustSucceed("loading the CPUs", err)
			}
		})
	}
	<-ctx.Done()
}
