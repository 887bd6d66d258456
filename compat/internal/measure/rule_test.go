package measure

import "testing"

func TestClearlyWorseIgnoresNoiseButNoRegression(t *testing.T) {
	type rounds = []float64
	cost, rate := Rule{Margin: 1.25, Floor: 10}, Rule{Margin: 1.25, HigherIsBetter: true}
	for _, c := range []struct {
		name      string
		rule      Rule
		own, base rounds
		want      bool
	}{
		{"higher cost", cost, rounds{130, 140, 126}, rounds{100, 100, 100}, true},
		{"lower cost", cost, rounds{50, 50, 50}, rounds{100, 100, 100}, false},
		{"at the margin", cost, rounds{125, 125, 125}, rounds{100, 100, 100}, false},
		{"a single round", cost, rounds{130}, rounds{100}, true},
		{"two disturbed rounds of three", cost, rounds{900, 100, 900}, rounds{100, 100, 100}, false},
		{"one disturbed baseline of five", cost, rounds{200, 200, 200, 200, 200}, rounds{100, 900, 100, 100, 100}, true},
		{"the machine's speed hides nothing", cost, rounds{130, 260, 520}, rounds{100, 200, 400}, true},
		{"too small to measure", cost, rounds{12, 12, 12}, rounds{1, 1, 1}, false},
		{"no longer too small to measure", cost, rounds{13, 13, 13}, rounds{0, 1, 1}, true},
		{"lower rate", rate, rounds{70, 70, 70}, rounds{100, 100, 100}, true},
		{"rate at the margin", rate, rounds{80, 80, 80}, rounds{100, 100, 100}, false},
		{"higher rate", rate, rounds{200, 200, 200}, rounds{100, 100, 100}, false},
		{"nothing served", rate, rounds{0}, rounds{100}, true},
	} {
		if got := c.rule.ClearlyWorse(c.own, c.base); got != c.want {
			t.Errorf("%s: ClearlyWorse(%v, %v) = %v", c.name, c.own, c.base, got)
		}
	}
}
