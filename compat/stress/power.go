package stress

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"slices"
	"sync"
	"syscall"
	"time"

	"quorate/compat/harness"
)

const (
	// unsyncedTime lets unsynced data accumulate before a power loss.
	unsyncedTime = 2 * time.Second
	// These writes of all kinds are sent just before a power loss, so that some of them get no response.
	lastWrites        = 24
	lastWriteInterval = 3 * time.Millisecond
)

// trackSyncs prepares all disks for power losses, until stop is called.
func (r *run) trackSyncs() (stop func()) {
	for m, disk := range r.disks {
		r.mustSucceed("tracking the syncs of "+m.Name, disk.TrackSyncs())
	}
	return func() {
		for m, disk := range r.disks {
			r.mustSucceed("ending the tracking of "+m.Name, disk.StopTracking())
		}
	}
}

// cutPower ends the members at once, and discards what they have not synced. Their disks stop a moment earlier, which
// exposes a member that answers before its sync is complete. With tear, a random half of the unsynced sectors survives.
func (r *run) cutPower(members []*harness.Member, moment time.Duration, tear *rand.Rand) {
	for _, m := range members {
		release, err := r.disks[m].HoldSyncs()
		if r.mustSucceed("stopping the disk of "+m.Name, err); err != nil {
			return
		}
		defer release()
	}
	time.Sleep(moment)
	for _, m := range members {
		signal(m, syscall.SIGKILL)
	}
	for _, m := range members {
		r.switchOff(m)
	}
	for _, m := range members {
		sectors, err := r.disks[m].LoseUnsynced(tear)
		r.mustSucceed("discarding the unsynced data of "+m.Name, err)
		if sectors > 0 && tear != nil {
			r.cases.add(diskTorn, 1)
		} else if sectors > 0 {
			r.cases.add(diskReverted, 1)
		}
	}
}

// switchOff kills a member, and makes its peer port refuse connections until switchOn.
func (r *run) switchOff(m *harness.Member) {
	m.Kill()
	if r.switchedOff[m] == nil {
		r.switchedOff[m] = r.Net.Refuse(m)
	}
}

func (r *run) switchOn(m *harness.Member) {
	if accept := r.switchedOff[m]; accept != nil {
		delete(r.switchedOff, m)
		r.mustSucceed("opening the peer port of "+m.Name, accept())
	}
	r.mustSucceed("starting "+m.Name, m.Spawn())
}

func powerLossOfOne(r *run, c condition) {
	r.losePower(c, lostPowerOne, func() []*harness.Member { return r.resolve(c.target) })
}

func powerLossOfSeveral(r *run, c condition) {
	r.losePower(c, lostPowerSeveral, func() []*harness.Member {
		random := c.random()
		return shuffled(random, r.Members)[:2+random.Intn(len(r.Members)-2)]
	})
}

func powerLossOfAll(r *run, c condition) {
	r.losePower(c, lostPowerAll, func() []*harness.Member { return shuffled(c.random(), r.Members) })
}

// losePower cuts the power during a series of writes. At first only as many members return as a quorum needs, and that
// quorum must have every acknowledged write.
func (r *run) losePower(c condition, name occurrence, choose func() []*harness.Member) {
	sleep(r.ctx, unsyncedTime)
	if !r.checkProcesses() {
		return // the restart would hide that a process has ended
	}
	victims := choose()
	var series sync.WaitGroup
	r.startSeries(&series, r.routes)
	for i := range lastWrites {
		series.Go(func() {
			ctx, cancel := context.WithTimeout(r.ctx, requestTimeout)
			defer cancel()
			r.tally().count(failedBurst, r.write(ctx, r.routes[i%len(r.routes)]))
		})
		time.Sleep(lastWriteInterval)
	}
	r.cutPower(victims, c.milliseconds(), c.tear())
	r.cases.add(name, 1)
	sleep(r.ctx, c.duration)
	needed := max(0, len(victims)-len(r.Members)/2)
	for _, m := range victims[:needed] {
		r.switchOn(m)
	}
	series.Wait()
	r.insist("serving after a power loss", func(ctx context.Context) error {
		var errs []error
		for _, m := range r.Others(victims[needed:]...) {
			if !r.checkProcess(m) {
				return nil
			}
			_, err := r.routeTo(m).Get(ctx, objectKey(0))
			if err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", m.Name, err))
			}
		}
		return errors.Join(errs...)
	})
	r.checkSeries()
	for _, m := range victims[needed:] {
		r.switchOn(m)
	}
}

func shuffled[T any](random *rand.Rand, items []T) []T {
	items = slices.Clone(items)
	random.Shuffle(len(items), func(i, j int) { items[i], items[j] = items[j], items[i] })
	return items
}
