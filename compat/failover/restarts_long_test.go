//go:build soak

package failover

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/measure"
)

// A restartRound is one cluster, with the loads of the stops so far.
type restartRound struct {
	*restartCluster
	loads []*restartLoad
}

// TestMeasureRestartImpact measures what clients notice when the leader is stopped or killed, on both products.
//
// Each round has its own cluster. The clusters take turns, so only one is under load at a time, and requests that hang
// until their timeout do not hold up the test.
func TestMeasureRestartImpact(t *testing.T) {
	count := harness.Scaled(t, "rounds", 1, 5)
	stops := harness.Scaled(t, "stops", 2, 7)
	var etcd, ours, all []*restartRound
	for range count {
		pair := []*restartRound{
			{restartCluster: launchRestartCluster(t, "EEE", 0)}, {restartCluster: launchRestartCluster(t, "QQQ", 0)}}
		etcd, ours, all = append(etcd, pair[0]), append(ours, pair[1]), append(all, pair...)
	}

	t.Logf("evidence: | signal | server | failed requests in %d stops | pause of writes, median ms | "+
		"slowest request, ms |", stops)
	t.Log("evidence: |---|---|---|---|---|")
	for _, signal := range []string{"SIGTERM", "SIGKILL"} {
		restartInTurn(t, all, stops*len(all), signal == "SIGKILL")
		t.Logf("evidence: | %s | etcd | %s |", signal, restartRow(takeResults(etcd)))
		results := takeResults(ours)
		t.Logf("evidence: | %s | quorate | %s |", signal, restartRow(results))
		if signal == "SIGTERM" {
			sumUp(slices.Concat(results...)).expectNoFailures(t)
		}
	}

	planned := harness.Scaled(t, "planned stops", 2, 100)
	restartInTurn(t, ours, planned, false)
	total := sumUp(slices.Concat(takeResults(ours)...))
	total.expectNoFailures(t)
	t.Logf("evidence: %d further planned stops of Quorate's leader: %d failed requests; "+
		"median pause of writes %s; slowest request %s",
		planned, len(total.failures), measure.RoundMillis(total.pause), measure.RoundMillis(total.slowest))
	for _, round := range ours {
		round.checkWrites(t)
	}
}

func restartInTurn(t *testing.T, rounds []*restartRound, stops int, isKilled bool) {
	for stop := range stops {
		round := rounds[stop%len(rounds)]
		if len(round.loads) > 0 {
			round.loads[len(round.loads)-1].wait()
		}
		l := round.startLoad(t, round.Members, restartTimeout)
		round.restartLeader(t, l, isKilled)
		round.loads = append(round.loads, l)
	}
}

// takeResults returns the results of each round's stops since the last call.
func takeResults(rounds []*restartRound) [][]restartResult {
	results := make([][]restartResult, len(rounds))
	for i, round := range rounds {
		for _, l := range round.loads {
			results[i] = append(results[i], l.wait())
		}
		round.loads = nil
	}
	return results
}

// sumUp returns all failures, the median pause and the slowest request of several stops.
func sumUp(stops []restartResult) (total restartResult) {
	var pauses []time.Duration
	for _, stop := range stops {
		total.failures = append(total.failures, stop.failures...)
		total.slowest = max(total.slowest, stop.slowest)
		pauses = append(pauses, stop.pause)
	}
	slices.Sort(pauses)
	total.pause = measure.Median(pauses)
	return total
}

// restartRow formats the median and the range of each figure over the rounds.
func restartRow(rounds [][]restartResult) string {
	var failed, pauses, slowest []float64
	for _, stops := range rounds {
		total := sumUp(stops)
		failed = append(failed, float64(len(total.failures)))
		pauses = append(pauses, 1000*total.pause.Seconds())
		slowest = append(slowest, 1000*total.slowest.Seconds())
	}
	spread := func(values []float64) string {
		return fmt.Sprintf("%.0f (%.0f to %.0f)", measure.MedianOf(values), slices.Min(values), slices.Max(values))
	}
	return spread(failed) + " | " + spread(pauses) + " | " + spread(slowest)
}
