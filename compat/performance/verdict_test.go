//go:build soak

package performance

import (
	"fmt"
	"os"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/measure"
)

// roundsToFail is how many rounds a load gets before a check fails it, also in a run with fewer rounds.
const roundsToFail = 3

// The rules for each kind of figure. Figures that include waits for the disk have wider margins than CPU time.
var (
	cpuRule        = &measure.Rule{Margin: 1.2}
	memoryRule     = &measure.Rule{Margin: 1.25, Floor: 32} // MiB
	throughputRule = &measure.Rule{Margin: 1.33, HigherIsBetter: true}
	p50Rule        = &measure.Rule{Margin: 1.5, Floor: 0.2} // milliseconds
	p99Rule        = &measure.Rule{Margin: 2, Floor: 5}     // milliseconds

	// unjudged marks a figure that is only reported.
	unjudged *measure.Rule
)

// A check judges one of Quorate's figures by all rounds so far. It returns what is wrong, or "".
type check func(figure, samples) string

// againstLastRelease returns the check that no figure is clearly worse than with the binary in COMPAT_BEFORE.
func againstLastRelease(t *testing.T) check {
	if os.Getenv("COMPAT_BEFORE") == "" {
		if harness.Full() {
			t.Fatal("a full-size run needs the binary of the last release in COMPAT_BEFORE")
		}
		t.Log("evidence: COMPAT_BEFORE is not set, so no figure is compared with the last release")
	}
	return func(f figure, all samples) string {
		own, base := all.of(f.row, "quorate"), all.of(f.row, "before")
		// A new command has no baseline.
		if f.rule == unjudged || len(base) == 0 || !f.rule.ClearlyWorse(own, base) {
			return ""
		}
		return fmt.Sprintf("%s: clearly worse than in the last release: %.2f against %.2f", f.row, own, base)
	}
}

// complaints applies every check to every figure.
func complaints(checks []check, figures []figure, all samples) (found []string) {
	for _, check := range checks {
		for _, f := range figures {
			if complaint := check(f, all); complaint != "" {
				found = append(found, complaint)
			}
		}
	}
	return found
}
