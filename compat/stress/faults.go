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

func (r *run) delaySyncs(c condition, delay time.Duration) {
	r.onEach(c.target, func(m *harness.Member) {
		r.mustSucceed("slowing a disk", r.disks[m].SetSyncTime(delay))
		sleep(r.ctx, c.duration)
		r.mustSucceed("restoring a disk", r.disks[m].SetSyncTime(0))
	})
}

func slowLinks(r *run, c condition) { r.setLinks(c, harness.Link{Delay: c.milliseconds()}) }

func jitteryLinks(r *run, c condition) { r.setLinks(c, harness.Link{Jitter: c.milliseconds()}) }

func narrowLinks(r *run, c condition) { r.setLinks(c, harness.Link{Rate: c.amount * 1000}) }

// setLinks changes both directions of the target's links.
func (r *run) setLinks(c condition, link harness.Link) {
	r.changeLinks(c, func(m, other *harness.Member) {
		r.Net.Set(m, other, link)
		r.Net.Set(other, m, link)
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

// breakLink drops all traffic between the target and a follower. The other members still reach both.
func breakLink(r *run, c condition) {
	members := r.byRole()
	if c.target == onFollower {
		members = members[1:]
	}
	r.Net.Set(members[0], members[1], harness.Link{Hold: true})
	r.Net.Set(members[1], members[0], harness.Link{Hold: true})
	sleep(r.ctx, c.duration)
	r.Net.Heal()
}

// refuseFollowers shows half or all of the followers what they would see if the leader's process had exited. The leader keeps
// running, and its clients still reach it.
func refuseFollowers(r *run, c condition) {
	members := r.byRole()
	accept := r.Net.Refuse(members[0])
	for _, follower := range members[1:][:c.amount*(len(members)-1)/2] {
		r.Net.Set(follower, members[0], harness.Link{Cut: true})
	}
	sleep(r.ctx, c.duration)
	r.Net.Heal()
	r.mustSucceed("opening the peer port of "+members[0].Name, accept())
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

// end signals a member and waits for its exit. A member that must keep its process is frozen instead.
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

// returnGap is long enough for an election before the other members are back.
const returnGap = 3500 * time.Millisecond

// loseQuorum takes down the leader. After a pause it takes down as many others as end the quorum, beginning with the new
// leader, if there is one. The first member returns before the others. If it has missed an election, a member that stayed
// up must win the next one.
func loseQuorum(remove removal) func(*run, condition) {
	return func(r *run, c condition) {
		first := r.byRole()[0]
		// The pause counts from the signal, however long the first member takes to exit.
		removed := make(chan func(), 1)
		go func() { removed <- remove(r, first) }()
		sleep(r.ctx, c.milliseconds())
		others := without(r.byRole(), first)[:len(r.Members)/2]
		restoreOthers := make([]func(), len(others))
		inParallel(len(others), func(i int) { restoreOthers[i] = remove(r, others[i]) })
		restoreFirst := <-removed
		sleep(r.ctx, c.duration)
		restoreFirst()
		sleep(r.ctx, returnGap)
		for _, restore := range restoreOthers {
			restore()
		}
	}
}

// rollingRestart restarts the followers and then the leader, each when the one before serves again.
func rollingRestart(r *run, _ condition) {
	for _, m := range slices.Backward(r.byRole()) {
		r.restartGracefully(m)
	}
}

// restartGracefully stops a member with SIGTERM, starts it, and waits until it serves a read.
func (r *run) restartGracefully(m *harness.Member) {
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
