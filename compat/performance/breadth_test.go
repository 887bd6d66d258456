//go:build soak

package performance

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/measure"
)

const smallRow, largeRow = ", small: CPU, ms", ", large: CPU, ms"

var (
	// stepRule has a wider margin than cpuRule, because a step is much shorter than the other loads.
	stepRule = &measure.Rule{Margin: 1.33, Floor: 20} // milliseconds
	// growthRule compares a step with the same step at a tenth of the size.
	growthRule = measure.Rule{Margin: 15, Floor: 10} // milliseconds
)

// subjects are the loads of TestMeasureBreadth.
var subjects = []struct {
	name  string
	usual int // the small size of a full run, on average
	unit  string
	steps func(*trial)
}{
	{"ranges", 10_000, "keys", rangeSteps},
	{"transactions", 1000, "operations", transactionSteps},
	{"watchers", 1000, "watchers", watcherSteps},
	{"catch-up", 50, "streams", catchUpSteps},
	{"leases", 2000, "leases", leaseSteps},
	{"locks", 80, "waiters", lockSteps},
	{"roles", 200, "permissions", roleSteps},
	{"policies", 1000, "requests", policySteps},
	{"proxies", 1000, "requests", proxySteps},
	{"json", 500, "requests", jsonSteps},
	{"tls", 100, "connections", tlsSteps},
	{"probes", 10_000, "keys", probeSteps},
	{"ctl", 5000, "keys", ctlSteps},
	{"scripts", 10, "commands", scriptSteps},
	{"files", 30_000, "keys", fileSteps},
	{"backup", 10_000, "keys", backupSteps},
}

// TestMeasureBreadth measures the CPU time of the features beside put, get and list, on one member. Each subject runs at
// a size that is drawn from the seed, and at ten times that size. TestMeasurePlan has the imports and undos that write.
func TestMeasureBreadth(t *testing.T) {
	random := rand.New(rand.NewPCG(uint64(harness.Seed(t)), 0))
	percent := harness.Scaled(t, "percent of the usual sizes", 2, 100)
	var loads []load
	for _, subject := range subjects {
		small := max(1, int(float64(subject.usual*percent)/100*(0.75+random.Float64()/2)))
		t.Logf("evidence: %s: %d and %d %s", subject.name, small, 10*small, subject.unit)
		loads = append(loads, load{subject.name, func(t *testing.T, s server) (figures []figure) {
			measureAt := func(size int, suffix string) bool {
				// A subtest stops its processes when it ends.
				return t.Run(fmt.Sprint(size), func(t *testing.T) {
					subject.steps(&trial{cluster: &cluster{t: t}, server: s, size: size, dir: t.TempDir(),
						record: func(step string, millis float64) {
							figures = append(figures, figure{subject.name + ": " + step + suffix, millis, stepRule})
						}})
				})
			}
			if !measureAt(small, smallRow) || !measureAt(10*small, largeRow) {
				t.FailNow()
			}
			return figures
		}})
	}
	compareRounds(t, harness.Scaled(t, "rounds", 1, 3), loads, againstLastRelease(t), growsWithItsSize)
}

// growsWithItsSize is the check that a step does not grow much faster than its size.
func growsWithItsSize(f figure, all samples) string {
	step, isLarge := strings.CutSuffix(f.row, largeRow)
	large, small := all.of(f.row, "quorate"), all.of(step+smallRow, "quorate")
	if !isLarge || len(small) == 0 || !growthRule.ClearlyWorse(large, small) {
		return ""
	}
	return fmt.Sprintf("%s: grows from %.1f ms to %.1f ms at ten times the size", step, small, large)
}
