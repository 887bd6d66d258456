package stress

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"syscall"
	"time"

	"quorate/compat/harness"
)

// A span is a period of a run.
type span struct{ from, to time.Duration }

// spans are the periods in which the etcd member of a mixed cluster may have answered renewals itself. A response does
// not name the leader that gave it, so they are derived from that member's metrics.
type spans []span

func (all spans) overlap(request span) bool {
	return slices.ContainsFunc(all, func(s span) bool { return s.from <= request.to && request.from <= s.to })
}

// A leaderReading has the metrics of etcd that show its leadership. It is zero while etcd is down.
type leaderReading struct{ started, isLeader, renewed float64 }

// mayHaveAnswered reports whether etcd may have answered a renewal between two readings.
func mayHaveAnswered(before, after leaderReading) bool {
	if before == (leaderReading{}) {
		before.started = after.started
	}
	// If the process has ended, nothing shows what it did after the first reading.
	return before != after || after.isLeader != 0
}

// observeEtcdLeader sets r.etcdAnswered when the run ends.
func (r *run) observeEtcdLeader(m *harness.Member) {
	var before leaderReading
	var askedBefore time.Duration
	for ; r.ctx.Err() == nil; sleep(r.ctx, statusInterval) {
		asked := r.now()
		reading, err := readLeader(r.ctx, m)
		if err != nil {
			continue // the next reading covers this period too
		}
		if mayHaveAnswered(before, reading) {
			r.etcdAnswered = append(r.etcdAnswered, span{askedBefore, r.now()})
		}
		before, askedBefore = reading, asked
	}
	if askedBefore == 0 {
		r.violations.Errorf("the metrics of %s were never read", m.Name)
	}
	r.etcdAnswered = append(r.etcdAnswered, span{askedBefore, math.MaxInt64})
}

func readLeader(ctx context.Context, m *harness.Member) (reading leaderReading, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, m.ClientURL()+"/metrics", nil)
	if err != nil {
		return reading, err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		if errors.Is(err, syscall.ECONNREFUSED) && !m.Running() {
			return reading, nil
		}
		return reading, err
	}
	defer response.Body.Close()
	missing := map[string]*float64{"process_start_time_seconds": &reading.started,
		"etcd_server_is_leader": &reading.isLeader, "etcd_debugging_lease_renewed_total": &reading.renewed}
	for lines := bufio.NewScanner(response.Body); lines.Scan(); {
		var name string
		var value float64
		if _, err := fmt.Sscan(lines.Text(), &name, &value); err == nil && missing[name] != nil {
			*missing[name] = value
			delete(missing, name)
		}
	}
	if len(missing) > 0 {
		return reading, fmt.Errorf("%s lacks %d metrics", m.Name, len(missing))
	}
	return reading, nil
}
