package stress

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"testing"
)

// falseAlarmRate is the share of batches in which one of two equal products may be called clearly worse.
const falseAlarmRate = 0.05

// An outcome has the measures of one episode on both products.
type outcome struct {
	episode       episode
	settings      settings
	quorate, etcd *tally
}

func (o outcome) has(k *kind) bool {
	return slices.ContainsFunc(o.episode, func(c condition) bool { return c.kind == k })
}

// String lists the measures that are not zero, with Quorate's errors where it lost.
func (o outcome) String() string {
	text := o.episode.String()
	for _, m := range slices.Concat(measures...) {
		quorate, etcd := o.quorate.value(m), o.etcd.value(m)
		if quorate+etcd > 0 {
			text += fmt.Sprintf("\n  %s: Quorate %.4g, etcd %.4g", m, quorate, etcd)
		}
		if quorate > etcd {
			text += o.quorate.explain(m)
		}
	}
	return text
}

// Totals collects the results of a batch.
type Totals struct {
	mu                                  sync.Mutex
	seeds, episodes                     int
	failedSeeds                         []int64
	outcomes                            []outcome
	quorate, mixed, etcd                leaseEnds
	quorateCases, mixedCases, etcdCases cases
}

type leaseEnds struct{ early, all int }

func (e *leaseEnds) add(l *ledger) { e.early, e.all = e.early+len(l.earlyEnds(nil)), e.all+l.ends() }

func (e leaseEnds) String() string { return fmt.Sprintf("%d of %d", e.early, e.all) }

func (totals *Totals) addSeed(s schedule, hasFailed bool) {
	totals.mu.Lock()
	defer totals.mu.Unlock()
	totals.seeds++
	totals.episodes += len(s.episodes)
	if hasFailed {
		totals.failedSeeds = append(totals.failedSeeds, s.seed)
	}
}

func (totals *Totals) addRuns(outcomes []outcome, quorate, etcd *run) {
	totals.mu.Lock()
	defer totals.mu.Unlock()
	totals.outcomes = append(totals.outcomes, outcomes...)
	totals.etcd.add(&etcd.leases)
	totals.etcdCases.addAll(&etcd.cases)
	if quorate.settings.mixed {
		totals.mixed.add(&quorate.leases)
		totals.mixedCases.addAll(&quorate.cases)
	} else {
		totals.quorate.add(&quorate.leases)
		totals.quorateCases.addAll(&quorate.cases)
	}
}

// Report logs the totals as evidence, and fails the test if any of them is clearly worse than etcd's.
func (totals *Totals) Report(t testing.TB) {
	lines, worse := totals.tables()
	t.Logf("evidence: Seeds: %d. Both products played %d of %d episodes.",
		totals.seeds, len(totals.outcomes), totals.episodes)
	t.Logf("evidence: Seeds with a failed safety check or setup: %s.", listOrNone(totals.failedSeeds))
	t.Logf("evidence: Totals that are clearly worse than etcd's: %s.", listOrNone(worse))
	t.Logf("evidence: Expired leases that ended before their confirmed TTL: %s on Quorate, %s with one etcd member, "+
		"%s on etcd.", totals.quorate, totals.mixed, totals.etcd)
	t.Log("evidence: A cell has Quorate's total / etcd's total, and (episodes won : lost by Quorate). Less is better.")
	lines = append(lines, "", "| case | Quorate | with one etcd member | etcd |", "|---|---|---|---|")
	for _, name := range allCases {
		lines = append(lines, fmt.Sprintf("| %s | %d | %d | %d |",
			name, totals.quorateCases.count(name), totals.mixedCases.count(name), totals.etcdCases.count(name)))
	}
	for _, line := range lines {
		t.Log("evidence: " + line)
	}
	if len(worse) > 0 {
		t.Errorf("Quorate is clearly worse than etcd: %s", listOrNone(worse))
	}
}

// RequireAllCases fails the test if a case has not occurred on a cluster of Quorate.
func (totals *Totals) RequireAllCases(t testing.TB) {
	if missing := totals.quorateCases.missing(requiredCases...); len(missing) > 0 {
		t.Errorf("these cases did not occur on Quorate: %q", missing)
	}
}

func listOrNone[T any](items []T) string {
	if len(items) == 0 {
		return "none"
	}
	var texts []string
	for _, item := range items {
		texts = append(texts, fmt.Sprint(item))
	}
	return strings.Join(texts, ", ")
}

type row struct {
	name     string
	outcomes []outcome
}

func (totals *Totals) rows() (rows []row) {
	add := func(name string, belongs func(outcome) bool) {
		outcomes := slices.DeleteFunc(slices.Clone(totals.outcomes), func(o outcome) bool { return !belongs(o) })
		if len(outcomes) > 0 {
			rows = append(rows, row{name, outcomes})
		}
	}
	for _, k := range allKinds {
		add(k.name, func(o outcome) bool { return o.has(k) })
	}
	add("all with a load balancer", func(o outcome) bool { return o.settings.balancer })
	add("all with one member", func(o outcome) bool { return o.settings.size == 1 })
	add("all with five members", func(o outcome) bool { return o.settings.size == 5 })
	add("all episodes", func(outcome) bool { return true })
	return rows
}

// tables returns the lines of the Markdown tables, and the names of the cells in which Quorate is clearly worse.
func (totals *Totals) tables() (lines, worse []string) {
	rows := totals.rows()
	if len(rows) == 0 {
		return nil, nil
	}
	// Bonferroni's correction holds although the cells share episodes.
	level := falseAlarmRate / float64(len(rows)*len(slices.Concat(measures...)))
	for _, columns := range measures {
		header := "| fault, alone or with others | episodes |"
		for _, m := range columns {
			header += fmt.Sprintf(" %s |", m)
		}
		lines = append(lines, "", header, strings.Repeat("|---", 2+len(columns))+"|")
		for _, row := range rows {
			line := fmt.Sprintf("| %s | %d |", row.name, len(row.outcomes))
			for _, m := range columns {
				cell, p := row.compare(m)
				if p < level {
					cell = "**" + cell + "**"
					worse = append(worse, fmt.Sprintf("%s: %s", row.name, m))
				}
				line += " " + cell + " |"
			}
			lines = append(lines, line)
		}
	}
	return lines, worse
}

// compare returns the cell of a measure and its p-value. An episode whose difference rounds to zero is a draw.
func (row row) compare(m measure) (cell string, p float64) {
	var quorate, etcd float64
	var wins, losses int
	var differences []float64
	for _, o := range row.outcomes {
		ours, theirs := o.quorate.value(m), o.etcd.value(m)
		quorate, etcd, differences = quorate+ours, etcd+theirs, append(differences, ours-theirs)
		if rounded := math.Round(ours - theirs); rounded < 0 {
			wins++
		} else if rounded > 0 {
			losses++
		}
	}
	return fmt.Sprintf("%.0f / %.0f (%d:%d)", quorate, etcd, wins, losses), pValue(differences)
}

// pValue is the one-sided paired t-test: the probability that equal products show so high a mean difference. The standard
// deviation counts as at least 1, because a few small counts are often identical by chance.
func pValue(differences []float64) float64 {
	n := float64(len(differences))
	if n < 2 {
		return 1
	}
	var mean, variance float64
	for _, d := range differences {
		mean += d / n
	}
	for _, d := range differences {
		variance += (d - mean) * (d - mean) / (n - 1)
	}
	t := mean / math.Sqrt(max(variance, 1)/n)
	// With t = sqrt(n-1) tan(x), the density of Student's distribution is proportional to cos(x)^(n-2).
	areaAbove := func(x float64) (area float64) {
		const steps = 1000
		width := (math.Pi/2 - x) / steps
		for i := range steps {
			area += width * math.Pow(math.Cos(x+(float64(i)+0.5)*width), n-2)
		}
		return area
	}
	return areaAbove(math.Atan(t/math.Sqrt(n-1))) / areaAbove(-math.Pi/2)
}
