//go:build soak

// Package performance measures the write path beside etcd, with etcd's Go client.
package performance

import (
	"fmt"
	"os"
	"slices"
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
}

// TestMeasureWritePath prints the medians of COMPAT_ROUNDS rounds, in which the servers take turns on new data
// directories. COMPAT_BEFORE names another Quorate binary to include.
func TestMeasureWritePath(t *testing.T) {
	servers := []server{{name: "etcd", kind: harness.Real}, {name: "quorate", kind: harness.Ours}}
	if binary := os.Getenv("COMPAT_BEFORE"); binary != "" {
		servers = append(servers, server{"before", harness.Ours, binary})
	}
	loads := []struct {
		name string
		run  func(*testing.T, server) []figure
	}{
		{"full", renewalsAtFullLoad}, {"renewals", renewals}, {"tls", updatesOverTLS}, {"puts", largePuts},
		{"mixed", new(mixedLoad).run},
	}

	var rows []string
	values := map[[2]string][]float64{}
	for _, load := range loads {
		for round := range harness.EnvInt(t, "COMPAT_ROUNDS", 5) {
			for turn := range servers {
				s := servers[(round+turn)%len(servers)]
				passed := t.Run(load.name+"/"+s.name, func(t *testing.T) {
					for _, f := range load.run(t, s) {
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
		}
	}
	t.Log(table(rows, servers, values))
}

// table shows each server's median, and its ratios to the first server within the rounds.
func table(rows []string, servers []server, values map[[2]string][]float64) string {
	text := "\nevidence: | measurement | server | median | ratio to etcd (range) |\nevidence: |---|---|---|---|\n"
	for _, row := range rows {
		base := values[[2]string{row, servers[0].name}]
		for i, s := range servers {
			own := values[[2]string{row, s.name}]
			if len(own) == 0 {
				continue
			}
			ratio := ""
			if i > 0 && len(base) == len(own) {
				ratios := make([]float64, len(own))
				for round := range own {
					ratios[round] = own[round] / base[round]
				}
				ratio = fmt.Sprintf("x%.3f (%.3f to %.3f)", measure.MedianOf(ratios), slices.Min(ratios), slices.Max(ratios))
			}
			text += fmt.Sprintf("evidence: | %s | %s | %.2f | %s |\n", row, s.name, measure.MedianOf(own), ratio)
		}
	}
	return text
}
