package stress

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// recoveryLimit is the time after an episode within which every client must be served again.
const recoveryLimit = 10 * time.Second

// A rule says by how much a measure may exceed etcd's, in addition to half the spread among etcd's own
// results. A few results cannot show all of that spread: election timeouts are random, so one outage
// is a second or two longer than the next, and may take one more election.
type rule struct {
	measure measure
	// slack applies always, and outageSlack in addition if etcd had an election.
	slack, outageSlack float64
	// share of etcd's worst result, which applies always.
	share float64
}

// The outage slack of failed requests is what all routes send in two seconds.
var rules = []rule{
	{failedWrites, 2, 16, 0.2},
	{failedReads, 2, 19, 0.2},
	{failedLists, 2, 5, 0.2},
	{failedBurst, 0, 0, 0.2},
	{writeGap, 1, 2, 0.1},
	{lockGap, 2, requestTimeout.Seconds(), 0.1},
	{campaignGap, 2, requestTimeout.Seconds(), 0.1},
	{elections, 1, 1, 0},
	{leasesLost, 0, 0, 0.2},
	{sessionsEnded, 0, 2, 0},
	{watchesCanceled, 0, 1, 0.2},
	{revisionsLost, 0, 0, 0},
	{measure: recovery},
}

// limit is the highest acceptable value, given etcd's tallies of the same episode.
func (rule rule) limit(etcd []*tally) float64 {
	values := valuesOf(etcd, rule.measure)
	worst, best := slices.Max(values), slices.Min(values)
	if rule.measure == recovery {
		// On a machine where etcd needs longer, the clients themselves are slow.
		return max(recoveryLimit.Seconds(), worst)
	}
	limit := worst + (worst-best)/2 + rule.share*worst + rule.slack
	if slices.Max(valuesOf(etcd, elections)) > 0 {
		limit += rule.outageSlack
	}
	return limit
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
		limit := rule.limit(r.etcd)
		exceeding := slices.DeleteFunc(slices.Clone(r.quorate), func(t *tally) bool {
			return t.value(rule.measure) <= limit
		})
		if len(exceeding) >= roundsToConfirm {
			worse = append(worse, fmt.Sprintf("%s, limit %.4g%s",
				r.describe(rule.measure), limit, exceeding[0].explain(rule.measure)))
		} else if len(exceeding) > 0 && len(r.quorate) < roundsMax {
			isOpen = true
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

// String lists the measures that are not zero everywhere.
func (r results) String() string {
	var text strings.Builder
	for _, rule := range rules {
		values := valuesOf(slices.Concat(r.etcd, r.quorate), rule.measure)
		if slices.ContainsFunc(values, func(value float64) bool { return value > 0 }) {
			text.WriteString("\n  " + r.describe(rule.measure))
		}
	}
	return text.String()
}
