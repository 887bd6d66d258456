package stress

import (
	"context"
	"encoding/xml"
	"fmt"
	"math"
	"math/rand"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"quorate/compat/harness"
	"quorate/compat/linear"
)

func TestSchedulesRepeatAndCoverEverything(t *testing.T) {
	var all strings.Builder
	for seed := range int64(40) {
		s := drawSchedule(seed, 4, nil, 0)
		if shorter := drawSchedule(seed, 2, nil, 0); !strings.HasPrefix(s.String(), shorter.String()) {
			t.Errorf("%s\ndoes not begin with\n%s", s, shorter)
		}
		for _, e := range s.episodes {
			var controlled resource
			for _, c := range e {
				if controlled&c.controls != 0 {
					t.Errorf("conditions conflict: %s", e)
				}
				if !c.fits(s.settings.size) {
					t.Errorf("%s does not fit %s", c, s.settings)
				}
				controlled |= c.controls
			}
		}
		all.WriteString(s.String())
	}
	expected := []string{"no users", "simple tokens", "jwt tokens", "TLS", "memory limit", "gRPC proxy", "audit log",
		"one etcd member", "load balancer", "cluster of 1", "cluster of 3", "cluster of 5", "torn writes"}
	for _, k := range allKinds {
		expected = append(expected, k.name)
	}
	for _, text := range expected {
		if !strings.Contains(all.String(), text) {
			t.Errorf("no schedule has %q", text)
		}
	}
}

// equalOutcome simulates an episode on two equal products. Its values are whole numbers, often zero, and skewed, and
// their scale differs between episodes.
func equalOutcome(random *rand.Rand, e episode, s settings) outcome {
	o := outcome{e, s, newTally(), newTally()}
	for _, m := range slices.Concat(measures...) {
		scale := pick(random, []float64{0, 1, 5, 20})
		o.quorate.raise(m, math.Floor(scale*random.ExpFloat64()))
		o.etcd.raise(m, math.Floor(scale*random.ExpFloat64()))
	}
	return o
}

// equalBatch simulates forty seeds on two equal products.
func equalBatch(random *rand.Rand) *Totals {
	var totals Totals
	for range 40 {
		s := drawSchedule(random.Int63(), 4, nil, 0)
		for _, e := range s.episodes {
			totals.outcomes = append(totals.outcomes, equalOutcome(random, e, s.settings))
		}
	}
	return &totals
}

func TestEqualProductsAreSeldomClearlyWorse(t *testing.T) {
	const batches = 100
	random, alarms := rand.New(rand.NewSource(1)), 0
	for range batches {
		_, worse := equalBatch(random).tables()
		alarms += min(1, len(worse))
	}
	if alarms > falseAlarmRate*batches {
		t.Errorf("%d of %d batches raised a false alarm", alarms, batches)
	}
}

func TestLossUnderOneKindIsClearlyWorse(t *testing.T) {
	// The batch has the size of forty seeds, but no schedules, so that a new kind of fault changes none of its values.
	const losses, episodes = 12, 160
	random, broken, totals := rand.New(rand.NewSource(1)), kindNamed(t, "broken link"), &Totals{}
	for range losses {
		o := equalOutcome(random, episode{{kind: broken}}, settings{})
		o.quorate.values[failedWrites] += 60
		o.etcd.values[failedReads] += 60 // a win neither raises an alarm nor makes up for the loss
		totals.outcomes = append(totals.outcomes, o)
	}
	others := slices.DeleteFunc(slices.Clone(allKinds), func(k *kind) bool { return k == broken })
	for i := range (episodes - losses) / 2 {
		// The products swap their results in a second episode, so every other row is a draw.
		o := equalOutcome(random, episode{{kind: others[i%len(others)]}}, settings{})
		totals.outcomes = append(totals.outcomes, o, outcome{o.episode, o.settings, o.etcd, o.quorate})
	}
	lines, worse := totals.tables()
	if !slices.Equal(worse, []string{"broken link: failed writes"}) || strings.Count(fmt.Sprint(lines), "**") != 2 {
		t.Errorf("clearly worse: %q\n%s", worse, strings.Join(lines, "\n"))
	}
}

func TestPValue(t *testing.T) {
	// The expected values follow from the closed forms of Student's distribution for 1 and 2 degrees of freedom.
	for expected, differences := range map[float64][]float64{
		1:                          {500},
		0.25:                       {0, 500},
		0.75:                       {0, -500},
		0.5 - math.Sqrt(12.0/14)/2: {10, 20, 30},
		0.5 - math.Sqrt(3.0/5)/2:   {1, 1, 1},
	} {
		if actual := pValue(differences); math.Abs(actual-expected) > 1e-6 {
			t.Errorf("%v: %v instead of %v", differences, actual, expected)
		}
	}
}

func TestLedger(t *testing.T) {
	for name, c := range map[string]struct {
		sent, ended []time.Duration // in seconds; the TTL is 3
		early       int
	}{
		"still held":            {[]time.Duration{1}, nil, 0},
		"on time":               {[]time.Duration{1, 2}, []time.Duration{5}, 0},
		"early":                 {[]time.Duration{1, 2}, []time.Duration{4, 6}, 1},
		"reordered responses":   {[]time.Duration{2, 1}, []time.Duration{6, 4}, 1},
		"renewed after its end": {[]time.Duration{1, 9}, []time.Duration{5}, 1},
	} {
		var l ledger
		for _, at := range c.ended {
			l.end(1, at*time.Second, "m1 deleted its key", nil)
		}
		for _, at := range c.sent {
			l.confirm(1, at*time.Second, 3, "m2", nil)
		}
		if early := l.earlyEnds(nil); len(early) != c.early {
			t.Errorf("%s: %q", name, early)
		}
	}
}

func TestLedgerExcusesOnlyAnswersOfAnEtcdLeader(t *testing.T) {
	etcdAnswered := spans{{10, 20}}
	byEtcd, byQuorate := &span{9, 11}, &span{21, 22}
	for name, c := range map[string]struct {
		confirmed, ended *span
		early            int
	}{
		"granted, and deleted":            {nil, nil, 1},
		"renewed by Quorate":              {byQuorate, nil, 1},
		"renewed by etcd":                 {byEtcd, nil, 0},
		"granted, and missing at Quorate": {nil, byQuorate, 1},
		"granted, and missing at etcd":    {nil, byEtcd, 0},
	} {
		var l ledger
		l.confirm(1, 10, 3, "m1", c.confirmed)
		l.end(1, 15, "m2", c.ended)
		if early := l.earlyEnds(etcdAnswered); len(early) != c.early {
			t.Errorf("%s: %q", name, early)
		}
	}
	down, follower, leader := leaderReading{}, leaderReading{started: 5}, leaderReading{started: 5, isLeader: 1}
	for readings, want := range map[[2]leaderReading]bool{
		{follower, follower}: false, {down, down}: false, {down, follower}: false,
		{leader, leader}: true, {leader, follower}: true, {follower, down}: true,
		{follower, {started: 5, renewed: 1}}: true, {follower, {started: 6}}: true,
	} {
		if mayHaveAnswered(readings[0], readings[1]) != want {
			t.Errorf("%v: want %v", readings, want)
		}
	}
}

func TestHistoryChecks(t *testing.T) {
	const key = linear.Prefix + "0"
	for name, c := range map[string]struct {
		received []int64 // by a second watcher that starts at revision 3
		written  int64   // the last acknowledged write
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
				h.addEvents(&found, w,
					[]harness.Event{{Revision: revision, Key: key, Value: fmt.Sprint(revision), Version: revision - 1}})
			}
		}
		for revision := int64(2); revision <= c.written; revision++ {
			h.addOperation(linear.Operation{Back: 1, Key: key, Kind: 'w', Value: fmt.Sprint(revision), Revision: revision})
		}
		if h.check(&found, &cases{}); (len(found.list()) == 0) != c.isValid {
			t.Errorf("%s: %q", name, found.list())
		}
	}
}

func TestSoakTellsGrowthFromNoise(t *testing.T) {
	const minutes = 120
	memory, descriptors, database := gauges[0], gauges[1], gauges[3]
	for name, c := range map[string]struct {
		gauge    gauge
		value    func(minute int) int
		expected bool
	}{
		"warm-up":                            {memory, func(minute int) int { return 30 + 3*min(minute, 30) }, true},
		"bursts":                             {memory, func(minute int) int { return 50 + minute%10/9*minute*5 }, true},
		"noise":                              {memory, func(minute int) int { return 80 + minute*7%11 }, true},
		"10 MiB an hour":                     {memory, func(minute int) int { return 80 + minute/6 }, false},
		"10 MiB an hour, large and noisy":    {memory, func(minute int) int { return 500 + minute/6 + minute*7%11 }, false},
		"10 descriptors an hour":             {descriptors, func(minute int) int { return 60 + minute/6 }, false},
		"database that is sometimes full":    {database, func(minute int) int { return 250 + minute%10/9*390 }, true},
		"database that gains 1 MiB a minute": {database, func(minute int) int { return 250 + minute }, false},
	} {
		var s series
		for minute := range minutes {
			s = append(s, sample{time.Duration(minute) * time.Minute, float64(c.value(minute))})
		}
		if middle, last, ok := c.gauge.levelsOff(s, minutes*time.Minute); ok != c.expected {
			t.Errorf("%s: levels %v and %v, levels off: %v", name, middle, last, ok)
		}
		if err := xml.Unmarshal([]byte(plot(c.gauge, []series{s}, minutes*time.Minute)), &struct{}{}); err != nil {
			t.Errorf("%s: the plot is not XML: %v", name, err)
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

func TestRetryOutlastsASlowStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 2*hangTimeout)
		defer cancel()
		must(t, retry(ctx, func(ctx context.Context) error {
			sleep(ctx, 3*requestTimeout)
			return ctx.Err()
		}))
	})
}
