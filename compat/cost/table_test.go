package cost

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"quorate/compat/harness"
)

const (
	growth = 10
	// The most that the work may grow for a size outside the job, and for one inside it. Both allow for a logarithm.
	flatRatioMax   = 1.5
	linearRatioMax = 20
)

// noiseBlocks covers the timers of the member, and the position of a key in its page, chunk and group of chunks.
// On a busy machine a sample takes longer, so more timers fire during it.
const noiseBlocks = 10_000

// samplesPerCell is fixed: a cell that fails is not measured again.
var samplesPerCell = harness.Size(2, 3)

func TestEveryMethodHasACostRow(t *testing.T) {
	served := servedMethods(t)
	missing := maps.Clone(served)
	for _, row := range rows {
		if served[row.method] == "" {
			t.Errorf("the server has no method %s", row.method)
		}
		delete(missing, row.method)
	}
	for method := range missing {
		t.Errorf("the cost of %s is not checked: add a row to rows_test.go", method)
	}
}

func TestNoRequestGrowsFasterThanItsJob(t *testing.T) {
	harness.BesideOthers(t)
	s, table := newSession(t), table{t: t, cells: make([]string, len(rows))}

	n := harness.Size(100, 2000)
	table.add(fmt.Sprint("operations ", n), operations, s.measure(n), s.measure(growth*n))
	s.discardNewKeys()
	s.root.call("Defragment", fields())

	// Each sample of Compact needs a revision of its own.
	for range (len(columns) + 1) * samplesPerCell {
		s.write("/hot")
	}
	s.early = s.write("/quiet")
	for _, column := range columns {
		column.fill(s, 0, harness.Size(column.short, column.full))
	}
	before := s.measure(1)
	for _, column := range columns {
		n := harness.Size(column.short, column.full)
		column.fill(s, n, growth*n)
		after := s.measure(1)
		table.add(fmt.Sprint(column.name, " ", n), column.size, before, after)
		before = after
	}
	if harness.Full() {
		table.log()
	}
}

// measure returns the sorted samples of each row, for requests of size n. Only some rows have a size above 1.
func (s *session) measure(n int) [][]int {
	all := make([][]int, len(rows))
	for i, row := range rows {
		if n > 1 && row.job&operations == 0 {
			continue
		}
		s.n, s.samples = n, nil
		for range samplesPerCell {
			row.run(s, row.method)
		}
		all[i] = slices.Sorted(slices.Values(s.samples))
	}
	return all
}

func (r row) String() string { return strings.TrimSuffix(r.method+", "+r.variant, ", ") }

// table judges the cells, and collects them as Markdown.
type table struct {
	t       *testing.T
	heading string
	cells   []string
}

func (t *table) add(name string, column size, before, after [][]int) {
	t.heading += " " + name + " |"
	for i, row := range rows {
		if before[i] == nil {
			t.cells[i] += " |"
			continue
		}
		format, ratioMax := " %.1f |", flatRatioMax
		if row.job&column != 0 {
			format, ratioMax = " **%.1f** |", linearRatioMax
		}
		// Noise must not fail a cell, so the lowest count at 10x is compared with the second lowest at 1x.
		small, large := float64(before[i][1]), float64(after[i][0])
		t.cells[i] += fmt.Sprintf(format, large/small)
		if large > ratioMax*small+noiseBlocks {
			t.t.Errorf("%v grows too fast with %s x %d: from %v to %v blocks", row, name, growth, before[i], after[i])
		}
	}
}

func (t *table) log() {
	t.t.Logf("evidence: | request |%s", t.heading)
	t.t.Logf("evidence: |---|%s", strings.Repeat("---|", len(columns)+1))
	for i, row := range rows {
		t.t.Logf("evidence: | %v |%s", row, t.cells[i])
	}
}
