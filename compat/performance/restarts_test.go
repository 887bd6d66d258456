//go:build soak

package performance

import (
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/measure"
	"quorate/compat/internal/restarts"
)

// A restartRound is one cluster, with the loads of the stops so far.
type restartRound struct {
	*restarts.Cluster
	loads []*restarts.Load
}

// TestMeasureRestartImpact measures what clients notice when the leader is stopped or killed, on both products, and
// on the last release if COMPAT_RELEASED names its binary.
//
// Each round has its own cluster. The clusters take turns, so only one is under load at a time, and requests that hang
// until their timeout do not hold up the test.
func TestMeasureRestartImpact(t *testing.T) {
	count := harness.Scaled(t, "rounds", 1, 5)
	stops := harness.Scaled(t, "stops", 2, 7)
	mixes := []clusters.Mix{"EEE", "QQQ"}
	if os.Getenv("COMPAT_RELEASED") != "" {
		mixes = append(mixes, "RRR")
	}
	var all []*restartRound
	rounds := map[clusters.Mix][]*restartRound{}
	for range count {
		for _, mix := range mixes {
			round := &restartRound{Cluster: restarts.Launch(t, mix, 0)}
			rounds[mix], all = append(rounds[mix], round), append(all, round)
		}
	}

	t.Logf("evidence: | signal | server | failed requests in %d stops | pause of writes, median ms | "+
		"slowest request, ms |", stops)
	t.Log("evidence: |---|---|---|---|---|")
	for _, signal := range []string{"SIGTERM", "SIGKILL"} {
		restartInTurn(t, all, stops*len(all), signal == "SIGKILL")
		for _, mix := range mixes {
			results := takeResults(rounds[mix])
			t.Logf("evidence: | %s | %s | %s |", signal, mix.Kinds()[0], restartRow(results))
			if signal == "SIGTERM" && mix == "QQQ" {
				sumUp(slices.Concat(results...)).ExpectNoFailures(t)
			}
		}
	}

	ours := rounds["QQQ"]
	planned := harness.Scaled(t, "planned stops", 2, 100)
	restartInTurn(t, ours, planned, false)
	total := sumUp(slices.Concat(takeResults(ours)...))
	total.ExpectNoFailures(t)
	t.Logf("evidence: %d further planned stops of Quorate's leader: %d failed requests; "+
		"median pause of writes %s; slowest request %s",
		planned, len(total.Failures), measure.RoundMillis(total.Pause), measure.RoundMillis(total.Slowest))
	for _, round := range ours {
		round.CheckWrites(t)
	}
}

func restartInTurn(t *testing.T, rounds []*restartRound, stops int, isKilled bool) {
	for stop := range stops {
		round := rounds[stop%len(rounds)]
		if len(round.loads) > 0 {
			round.loads[len(round.loads)-1].Wait()
		}
		l := round.StartLoad(t, round.Members, restarts.Timeout)
		round.RestartLeader(t, l, isKilled)
		round.loads = append(round.loads, l)
	}
}

// takeResults returns the results of each round's stops since the last call.
func takeResults(rounds []*restartRound) [][]restarts.Result {
	results := make([][]restarts.Result, len(rounds))
	for i, round := range rounds {
		for _, l := range round.loads {
			results[i] = append(results[i], l.Wait())
		}
		round.loads = nil
	}
	return results
}

// sumUp returns all failures, the median pause and the slowest request of several stops.
func sumUp(stops []restarts.Result) (total restarts.Result) {
	var pauses []time.Duration
	for _, stop := range stops {
		total.Failures = append(total.Failures, stop.Failures...)
		total.Slowest = max(total.Slowest, stop.Slowest)
		pauses = append(pauses, stop.Pause)
	}
	slices.Sort(pauses)
	total.Pause = measure.Median(pauses)
	return total
}

// restartRow formats the median and the range of each figure over the rounds.
func restartRow(rounds [][]restarts.Result) string {
	var failed, pauses, slowest []float64
	for _, stops := range rounds {
		total := sumUp(stops)
		failed = append(failed, float64(len(total.Failures)))
		pauses = append(pauses, 1000*total.Pause.Seconds())
		slowest = append(slowest, 1000*total.Slowest.Seconds())
	}
	spread := func(values []float64) string {
		return fmt.Sprintf("%.0f (%.0f to %.0f)", measure.MedianOf(values), slices.Min(values), slices.Max(values))
	}
	return spread(failed) + " | " + spread(pauses) + " | " + spread(slowest)
}
