package stress

import (
	"encoding/xml"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/linear"
)

func TestSchedulesRepeatAndCoverEverything(t *testing.T) {
	var all strings.Builder
	for seed := range int64(40) {
		s := drawSchedule(seed, 4)
		if shorter := drawSchedule(seed, 2); !strings.HasPrefix(s.String(), shorter.String()) {
			t.Errorf("%s\ndoes not begin with\n%s", s, shorter)
		}
		for _, e := range s.episodes {
			var controlled resource
			for _, c := range e {
				if controlled&c.controls != 0 {
					t.Errorf("conditions conflict: %s", e)
				}
				controlled |= c.controls
			}
		}
		all.WriteString(s.String())
	}
	expected := []string{"no users", "simple tokens", "jwt tokens", "TLS", "memory limit", "gRPC proxy", "audit log",
		"one etcd member"}
	for _, k := range append(slices.Concat(kinds, storeFaults), volumeLoss, stalledTransfer) {
		expected = append(expected, k.name)
	}
	for _, text := range expected {
		if !strings.Contains(all.String(), text) {
			t.Errorf("no schedule has %q", text)
		}
	}
}

// The seeds in ../stress_test.go were chosen for these episodes.
func TestSeedsOfCIKeepTheirFaults(t *testing.T) {
	for seed, expected := range map[int64]string{
		285:   "slow disk (1100 ms per sync) on all members for 18s",
		12749: "quorum lost by kill -9 (2500 ms apart) for 12s",
	} {
		if actual := drawSchedule(seed, 1).episodes[0].String(); actual != expected {
			t.Errorf("seed %d now draws %q; choose a seed for CI that draws %q", seed, actual, expected)
		}
	}
}

func tallies(m measure, values []float64) (all []*tally) {
	for _, value := range values {
		all = append(all, newTally())
		all[len(all)-1].raise(m, value)
	}
	return all
}

func TestVerdict(t *testing.T) {
	for _, c := range []struct {
		measure       measure
		etcd, quorate []float64
		expected      string
	}{
		{leasesLost, []float64{0, 0}, []float64{0}, "[] false"},
		{leasesLost, []float64{0, 0}, []float64{1}, "[] true"},
		{leasesLost, []float64{0, 0}, []float64{1, 0, 0}, "[] false"},
		{leasesLost, []float64{0, 0}, []float64{1, 0, 3},
			"[leases lost: Quorate 1 / 0 / 3, etcd 0 / 0, limit 0] false"},
		{elections, []float64{0, 0}, []float64{1, 1}, "[elections: Quorate 1 / 1, etcd 0 / 0, limit 0] false"},
		{elections, []float64{1, 1}, []float64{2}, "[] false"},
		{elections, []float64{1, 1}, []float64{3, 3}, "[elections: Quorate 3 / 3, etcd 1 / 1, limit 2] false"},
		{failedWrites, []float64{100, 200}, []float64{210}, "[] false"},
		{failedWrites, []float64{100, 200}, []float64{280, 280}, "[] true"},
		{failedWrites, []float64{100, 200}, []float64{280, 280, 280}, "[] false"},
		{failedWrites, []float64{200, 200}, []float64{300, 300},
			"[failed writes: Quorate 300 / 300, etcd 200 / 200, limit 222] false"},
		{recovery, []float64{3}, []float64{11, 12},
			"[" + string(recovery) + ": Quorate 11 / 12, etcd 3, limit 10] false"},
	} {
		worse, isOpen := results{tallies(c.measure, c.etcd), tallies(c.measure, c.quorate)}.judge()
		if actual := fmt.Sprint(worse, isOpen); actual != c.expected {
			t.Errorf("%+v: %s", c, actual)
		}
	}
}

func TestLimitsForAllElections(t *testing.T) {
	for _, c := range []struct {
		conditions    string
		episodes      int
		etcd, quorate []float64
		exceeded      int
	}{
		{"slow disk", 20, []float64{1, 1}, []float64{1}, 0},
		{"slow disk", 1, []float64{1, 1}, []float64{2}, 1},
		{"slow links + compactions", 1, []float64{1, 1}, []float64{2}, 1},
		{"busy CPUs", 1, []float64{0, 0}, []float64{1, 0, 0}, 0},
		{"busy CPUs", 4, []float64{0, 0}, []float64{1, 0, 0}, 1},
		{"slow links + kill -9", 6, []float64{1, 1}, []float64{2}, 0},
		{"slow links + kill -9", 7, []float64{1, 1}, []float64{2}, 1},
		{"slow disk", 7, []float64{1, 1}, []float64{2}, 2},
	} {
		var e episode
		for name := range strings.SplitSeq(c.conditions, " + ") {
			e = append(e, condition{kind: kinds[slices.IndexFunc(kinds, func(k *kind) bool { return k.name == name })]})
		}
		var totals Totals
		for range c.episodes {
			totals.add(e, results{tallies(elections, c.etcd), tallies(elections, c.quorate)})
		}
		if exceeded := totals.excessElections(); len(exceeded) != c.exceeded {
			t.Errorf("%+v: %q", c, exceeded)
		}
	}
}

func TestSlackForSessions(t *testing.T) {
	for _, c := range []struct {
		measure               measure
		lostOnEtcd, wantLimit float64
	}{{sessionsEnded, 0, 0}, {sessionsEnded, 1, 2}, {watchesCanceled, 1, 0}} {
		etcd := newTally()
		etcd.raise(leasesLost, c.lostOnEtcd)
		rule := rules[slices.IndexFunc(rules, func(r rule) bool { return r.measure == c.measure })]
		if _, limit := rule.limits([]*tally{etcd}); limit != c.wantLimit {
			t.Errorf("%+v: the limit is %v", c, limit)
		}
	}
}

func TestLocksAndElectionsShareTheirWorstGap(t *testing.T) {
	etcd := newTally()
	etcd.raise(lockGap, 7)
	for m, expected := range map[measure]float64{campaignGap: 9, writeGap: 1} {
		rule := rules[slices.IndexFunc(rules, func(r rule) bool { return r.measure == m })]
		if _, limit := rule.limits([]*tally{etcd}); limit != expected {
			t.Errorf("%s: the limit is %v", m, limit)
		}
	}
}

func TestHistoryChecks(t *testing.T) {
	const key = linear.Prefix + "0"
	for name, c := range map[string]struct {
		received []int64 // by a second watcher that starts at revision 3
		written  int64   // an acknowledged write
		isValid  bool
	}{
		"complete":     {[]int64{3, 4, 5}, 5, true},
		"still behind": {[]int64{3}, 5, true},
		"gap":          {[]int64{3, 5}, 5, false},
		"late start":   {[]int64{4, 5}, 5, false},
		"duplicate":    {[]int64{3, 4, 5, 5}, 5, false},
		"reordered":    {[]int64{4, 3}, 5, false},
		"lost write":   {[]int64{3, 4, 5}, 6, false},
	} {
		var h history
		var found violations
		for start, revisions := range map[int64][]int64{1: {2, 3, 4, 5}, 3: c.received} {
			w := h.addWatch("a watcher", start)
			for _, revision := range revisions {
				h.addEvent(&found, w, harness.Event{Revision: revision, Key: key, Value: fmt.Sprint(revision)})
			}
		}
		h.addOperation(linear.Operation{Back: 1, Key: key, Kind: 'w', Value: fmt.Sprint(c.written),
			Revision: c.written})
		if h.check(&found); (len(found.list()) == 0) != c.isValid {
			t.Errorf("%s: %q", name, found.list())
		}
	}
}

func TestLevelingOff(t *testing.T) {
	const minutes = 120
	for name, c := range map[string]struct {
		value    func(minute int) int
		expected bool
	}{
		"warm-up": {func(minute int) int { return 30 + 3*min(minute, 30) }, true},
		"bursts":  {func(minute int) int { return 50 + minute%10/9*minute*5 }, true},
		"leak":    {func(minute int) int { return 50 + minute/2 }, false},
	} {
		var s series
		for minute := range minutes {
			s = append(s, sample{time.Duration(minute) * time.Minute, float64(c.value(minute))})
		}
		if middle, last, ok := gauges[0].levelsOff(s, minutes*time.Minute); ok != c.expected {
			t.Errorf("%s: medians %v and %v, levels off: %v", name, middle, last, ok)
		}
		if err := xml.Unmarshal([]byte(plot(gauges[0], []series{s}, minutes*time.Minute)), &struct{}{}); err != nil {
			t.Errorf("%s: the plot is not XML: %v", name, err)
		}
	}
}

func TestConditionsWaitForTheLeadTimeOfPlannedStops(t *testing.T) {
	slowdown := condition{kind: diskSlowdown, delay: time.Second}
	for other, expected := range map[*kind]time.Duration{
		restartOfAll: 8 * time.Second, restartsOfLeader: 8 * time.Second, stopOfQuorum: 8 * time.Second,
		forwardingKill: time.Second,
	} {
		e := episode{{kind: other, delay: 2 * time.Second}, slowdown}
		first, second := e.startOf(e[0], etcdExitDelay), e.startOf(slowdown, etcdExitDelay)
		if first != 2*time.Second || second != expected {
			t.Errorf("%s: the conditions start after %s and %s", e, first, second)
		}
	}
}

func TestRenewalsKeepTheirOffsets(t *testing.T) {
	intervalStart := time.Now().Truncate(renewInterval)
	for _, c := range []struct{ elapsed, offset, expected time.Duration }{
		{0, time.Second, time.Second},
		{time.Second, time.Second, renewInterval},
		// Two holders that are served at the same time after an outage.
		{10500 * time.Millisecond, time.Second, 2500 * time.Millisecond},
		{10500 * time.Millisecond, 2 * time.Second, 500 * time.Millisecond},
	} {
		if actual := untilRenewal(intervalStart.Add(c.elapsed), c.offset); actual != c.expected {
			t.Errorf("after %s with offset %s: waits %s instead of %s", c.elapsed, c.offset, actual, c.expected)
		}
	}
}
