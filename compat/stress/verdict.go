package stress

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"
)

// recoveryLimit is the time after an episode within which every client must be served again.
const recoveryLimit = 10 * time.Second

// A rule says by how much a measure may exceed etcd's, in addition to the spread among etcd's own
// results. A few results cannot show all of that spread: election timeouts are random, so one outage
// is a second or two longer than the next, and may take one more election.
type rule struct {
	measure measure
	// slack applies always, and outageSlack in addition if etcd had an outage.
	slack, outageSlack float64
	// share is the fraction of etcd's mean that is always allowed as slack.
	share float64
}

// The outage slack of failed requests is what all routes send in two seconds.
var rules = []rule{
	{failedWrites, 2, 16, 0.1},
	{refusedWrites, 2, 16, 0.1},
	{failedReads, 2, 19, 0.1},
	{failedLists, 2, 5, 0.1},
	{failedBurst, 0, 0, 0.2},
	{failedSeries, 2, 16, 0.2},
	{writeGap, 1, 2, 0.1},
	{lockGap, 2, requestTimeout.Seconds(), 0.1},
	{campaignGap, 2, requestTimeout.Seconds(), 0.1},
	// Where etcd keeps its leader, so must Quorate. Elsewhere a vote may be split; totals.go limits how often.
	{elections, 0, 1, 0},
	{leasesLost, 0, 0, 0.2},
	{sessionsEnded, 0, 2, 0},
	{watchesCanceled, 0, 1, 0.2},
	{revisionsLost, 0, 0, 0},
	{measure: recovery},
}

// limits returns two thresholds, given etcd's tallies of the same episode. A value above suspicious
// calls for another round, and a value above limit counts against Quorate.
func (rule rule) limits(etcd []*tally) (suspicious, limit float64) {
	values := valuesOf(etcd, rule.measure)
	worst := slices.Max(values)
	if rule.measure == recovery {
		// On a machine where etcd needs longer, the clients themselves are slow.
		limit = max(recoveryLimit.Seconds(), worst)
		return limit, limit
	}
	mean, deviation := meanAndDeviation(values)
	slack := rule.slack + rule.share*mean
	if hadOutage(etcd, rule.measure) {
		slack += rule.outageSlack
	}
	// A session that is cut off while it is queued blocks the other sessions until its lease expires. On both products,
	// whether it is queued at that moment is a matter of chance.
	isContest := rule.measure == lockGap || rule.measure == campaignGap
	if isContest && slices.Min(valuesOf(etcd, sessionsEnded)) > 0 {
		slack = max(slack, rule.slack+leaseSeconds)
	}
	// A session whose call reaches a stalled member blocks the queue too, which is also a matter of chance. Locks and
	// elections queue alike, so etcd's worst gap in either one shows what can happen in both.
	if isContest {
		worst = slices.Max(slices.Concat(valuesOf(etcd, lockGap), valuesOf(etcd, campaignGap)))
	}
	return worst + slack, max(worst, mean+2*deviation) + slack
}

// hadOutage reports an election on etcd. For sessions, a lease that etcd lost counts too: the fault
// then lasted about as long as a lease, and which sessions end depends on when each last renewed.
// Leases are renewed at evenly spread times, so their own measure needs no such slack.
func hadOutage(etcd []*tally, m measure) bool {
	return slices.Max(valuesOf(etcd, elections)) > 0 ||
		m == sessionsEnded && slices.Max(valuesOf(etcd, leasesLost)) > 0
}

// meanAndDeviation returns the mean and the standard deviation of a sample.
func meanAndDeviation(values []float64) (mean, deviation float64) {
	for _, value := range values {
		mean += value / float64(len(values))
	}
	squares := 0.0
	for _, value := range values {
		squares += (value - mean) * (value - mean)
	}
	return mean, math.Sqrt(squares / float64(max(1, len(values)-1)))
}

func valuesOf(tallies []*tally, m measure) (values []float64) {
	for _, t := range tallies {
		values = append(values, t.value(m))
	}
	return values
}

// results has the tallies of one episode from all rounds so far.
type results struct{ etcd, quorate []*tally }

const (
	// Quorate is worse if it exceeds a limit in this many rounds, out of at most roundsMax.
	roundsToConfirm = 2
	roundsMax       = 3
)

// judge returns the measures in which Quorate is worse, and whether another round must decide.
func (r results) judge() (worse []string, isOpen bool) {
	if len(r.quorate) == 0 {
		return nil, false // a hang has ended the round before this episode
	}
	for _, rule := range rules {
		suspicious, limit := rule.limits(r.etcd)
		exceeding := slices.DeleteFunc(slices.Clone(r.quorate), func(t *tally) bool {
			return t.value(rule.measure) <= limit
		})
		if len(exceeding) >= roundsToConfirm {
			worse = append(worse, fmt.Sprintf("%s, limit %.4g%s",
				r.describe(rule.measure), limit, exceeding[0].explain(rule.measure)))
		} else if slices.Max(valuesOf(r.quorate, rule.measure)) > suspicious {
			isOpen = len(r.quorate) < roundsMax
		}
	}
	return worse, isOpen
}

func (r results) describe(m measure) string {
	return fmt.Sprintf("%s: Quorate %s, etcd %s",
		m, formatValues(valuesOf(r.quorate, m)), formatValues(valuesOf(r.etcd, m)))
}

func formatValues(values []float64) string {
	var texts []string
	for _, value := range values {
		texts = append(texts, strings.TrimSuffix(fmt.Sprintf("%.1f", value), ".0"))
	}
	return strings.Join(texts, " / ")
}

// String lists the measures that are not zero everywhere, with Quorate's errors where it had more than an etcd.
func (r results) String() string {
	var text strings.Builder
	for _, rule := range rules {
		values := valuesOf(slices.Concat(r.etcd, r.quorate), rule.measure)
		if slices.ContainsFunc(values, func(value float64) bool { return value > 0 }) {
			text.WriteString("\n  " + r.describe(rule.measure))
			if rule.measure == recovery || r.quorate[0].value(rule.measure) > slices.Min(values) {
				text.WriteString(r.quorate[0].explain(rule.measure))
			}
		}
	}
	return text.String()
}
