package stress

import (
	"context"
	"os"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"quorate/compat/harness"
)

// The regular clients seldom have a write in progress when a member stops, so these conditions add a series of writes.
const (
	seriesInterval    = time.Millisecond
	seriesWritesAhead = 50 // sent before the signal
	seriesWrites      = 300
	seriesResponseMax = time.Second
)

// stopInterval is the time that etcd needs for a stop and a restart. Without it, more of Quorate's stops would overlap
// with the other conditions.
const stopInterval = 9 * time.Second

// etcdExitDelay is how long etcd waits for open streams after SIGTERM, before it transfers leadership and exits.
const etcdExitDelay = 7 * time.Second

// etcdLeadTime returns how much earlier than Quorate etcd gets the signal for a planned stop. By default both get it at
// the same time. Aligning their exits instead shows whether a difference comes only from Quorate's faster stop.
func etcdLeadTime() time.Duration {
	if os.Getenv("COMPAT_STRESS_ALIGN_EXITS") != "" {
		return etcdExitDelay
	}
	return 0
}

// plannedStops restarts whichever member leads, several times in a row. The series goes to all members.
func plannedStops(r *run, c condition) {
	r.isRestarting.Store(true)
	defer r.isRestarting.Store(false)
	defer r.roles.stopped.Store(nil)
	var series sync.WaitGroup
	defer series.Wait()
	start := r.now()
	for i := range c.amount {
		sleep(r.ctx, start+time.Duration(i)*stopInterval-r.now())
		leader := r.byRole()[0]
		r.roles.stopped.Store(leader)
		signalDue := make(chan time.Time)
		series.Go(func() {
			defer close(signalDue)
			sleep(r.ctx, etcdLeadTime()-seriesWritesAhead*seriesInterval)
			r.startSeries(&series, r.routes[clusterSize:])
		})
		r.restartGracefully(leader, signalDue)
		sleep(r.ctx, 2*statusInterval) // until the new leader has been observed
	}
}

// killWhileForwarding kills the leader while the followers forward the series to it.
func killWhileForwarding(r *run, c condition) {
	var series sync.WaitGroup
	defer series.Wait()
	members := r.byRole()
	r.startSeries(&series, []route{r.routeTo(members[1]), r.routeTo(members[2])})
	restart := kill(r, members[0])
	sleep(r.ctx, c.duration)
	restart()
}

// startSeries sends a fixed number of writes at a fixed rate, and returns after the first few. On a busy machine
// it also waits a while for a response, so that the signal finds writes at every stage.
func (r *run) startSeries(series *sync.WaitGroup, routes []route) {
	start := time.Now()
	unanswered, answered := context.WithTimeout(r.ctx, seriesResponseMax)
	defer answered()
	for i := range seriesWrites {
		series.Go(func() {
			sleep(r.ctx, time.Until(start.Add(time.Duration(i)*seriesInterval)))
			ctx, cancel := context.WithTimeout(r.ctx, requestTimeout)
			defer cancel()
			err := r.uniqueWrites.Put(ctx, routes[i%len(routes)].Client)
			answered()
			// A full quota is a condition of the schedule, and a faster product reaches it sooner.
			r.tally().count(failedSeries, ignore(err, rpctypes.ErrNoSpace))
		})
	}
	sleep(r.ctx, seriesWritesAhead*seriesInterval)
	<-unanswered.Done()
}

// checkSeries requires that no write of a series was lost or applied twice.
func (r *run) checkSeries() {
	r.insist("reading the keys of the series", func(ctx context.Context) error {
		violations, err := r.uniqueWrites.Check(ctx, r.admin)
		for _, text := range violations {
			r.violations.Errorf("%s", text)
		}
		return err
	})
}

// refuseFollower shows one follower what it would see if the leader's process had exited. The other follower keeps its
// connections.
func refuseFollower(r *run, c condition) {
	members := r.byRole()
	accept := r.Net.Refuse(members[0])
	r.Net.Set(members[1], members[0], harness.Link{Cut: true})
	sleep(r.ctx, c.duration)
	r.Net.Heal()
	r.mustSucceed("opening the peer port of "+members[0].Name, accept())
}
