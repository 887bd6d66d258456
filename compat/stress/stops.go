package stress

import (
	"context"
	"sync"
	"time"
)

// The regular clients seldom have a write in progress when a member stops, so these conditions add a series of writes.
const (
	seriesInterval    = time.Millisecond
	seriesWritesAhead = 50 // sent before the signal
	seriesWrites      = 300
	seriesResponseMax = time.Second
)

// plannedStops restarts whichever member leads, several times in a row. The series goes to all members.
func plannedStops(r *run, c condition) {
	var series sync.WaitGroup
	defer series.Wait()
	for range c.amount {
		r.startSeries(&series, r.routes[len(r.Members):])
		r.restartGracefully(r.byRole()[0])
		sleep(r.ctx, 2*statusInterval) // until the new leader has been observed
	}
}

// killWhileForwarding kills the leader while the followers forward the series to it.
func killWhileForwarding(r *run, c condition) {
	var series sync.WaitGroup
	defer series.Wait()
	members := r.byRole()
	var followers []route
	for _, m := range members[1:] {
		followers = append(followers, r.routeTo(m))
	}
	r.startSeries(&series, followers)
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
			r.tally().count(failedBurst, err)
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
