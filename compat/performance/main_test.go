//go:build soak

// Package performance measures Quorate beside etcd and beside another build, with etcd's Go client.
package performance

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/measure"
)

func TestMain(m *testing.M) { harness.Main(m) }

// server is one column of the report.
type server struct {
	name   string
	kind   harness.Kind
	binary string // replaces the binary of the kind
}

// figure is the value of one row of the report, for one server in one round.
type figure struct {
	row   string
	value float64
	rule  *measure.Rule // when the value is clearly worse than that of the last release
}

func (f figure) String() string { return fmt.Sprintf("{%s: %.2f}", f.row, f.value) }

// samples has the value of each round, by row and server.
type samples map[[2]string][]float64

func (s samples) of(row, server string) []float64 { return s[[2]string{row, server}] }

// load measures one server on new data directories. Its name is that of its subtests.
type load struct {
	name string
	run  func(*testing.T, server) []figure
}

func TestMeasureWritePath(t *testing.T) {
	compare(t, []load{
		{"full", renewalsAtFullLoad}, {"renewals", renewals}, {"tls", updatesOverTLS}, {"puts", largePuts},
		{"mixed", new(mixedLoad).run},
	}, againstLastRelease(t))
}

// compare prints the medians of several rounds, in which the servers take turns. COMPAT_BEFORE names another Quorate
// binary to include. The test fails if a check rejects one of Quorate's figures.
func compare(t *testing.T, loads []load, checks ...check) {
	compareRounds(t, harness.Scaled(t, "rounds", 1, 5), loads, checks...)
}

func compareRounds(t *testing.T, rounds int, loads []load, checks ...check) {
	servers := []server{{name: "etcd", kind: harness.Real}}
	if binary := os.Getenv("COMPAT_BEFORE"); binary != "" {
		servers = append(servers, server{"before", harness.Ours, binary})
	}
	servers = append(servers, server{name: "quorate", kind: harness.Ours})

	var rows []string
	values := samples{}
	for _, load := range loads {
		var own []figure
		var wrong []string
		for round := 0; round < rounds || len(wrong) > 0 && round < roundsToFail; round++ {
			for turn := range servers {
				// Quorate begins, so that a long run shows its failures early.
				s := servers[(round+turn+len(servers)-1)%len(servers)]
				passed := t.Run(load.name+"/"+s.name, func(t *testing.T) {
					figures := load.run(t, s)
					// The table comes last, so a run that fails or is interrupted has only these lines.
					t.Log(figures)
					if s.name == "quorate" {
						own = figures
					}
					for _, f := range figures {
						if !slices.Contains(rows, f.row) {
							rows = append(rows, f.row)
						}
						cell := [2]string{f.row, s.name}
						values[cell] = append(values[cell], f.value)
					}
				})
				if !passed {
					return
				}
			}
			wrong = complaints(checks, own, values)
		}
		for _, complaint := range wrong {
			t.Error("evidence: " + complaint)
		}
	}
	t.Log(table(rows, servers, values))
}

// table shows each server's median, and its ratios to the servers before it.
func table(rows []string, servers []server, values samples) string {
	bases := servers[:len(servers)-1]
	text := "\nevidence: | measurement | server | median |"
	for _, base := range bases {
		text += " ratio to " + base.name + " (range) |"
	}
	text += "\nevidence: |---|---|---|" + strings.Repeat("---|", len(bases)) + "\n"
	for _, row := range rows {
		for i, s := range servers {
			own := values.of(row, s.name)
			if len(own) == 0 {
				continue
			}
			ratios := make([]string, len(bases))
			for j, base := range bases[:i] {
				ratios[j] = ratio(own, values.of(row, base.name))
			}
			text += fmt.Sprintf("evidence: | %s | %s | %.2f | %s |\n", row, s.name, measure.MedianOf(own), strings.Join(ratios, " | "))
		}
	}
	return text
}

// ratio compares within each round, because the machine's speed varies between rounds.
func ratio(own, base []float64) string {
	if len(base) != len(own) || slices.Contains(base, 0) {
		return ""
	}
	ratios := make([]float64, len(own))
	for round := range own {
		ratios[round] = own[round] / base[round]
	}
	return fmt.Sprintf("x%.3f (%.3f to %.3f)", measure.MedianOf(ratios), slices.Min(ratios), slices.Max(ratios))
}
