package measure

// A Rule says when one kind of figure is clearly worse than its baseline.
type Rule struct {
	// Margin is the ratio up to which a difference counts as noise.
	Margin float64
	// Floor is the smallest figure that can be measured. A smaller figure counts as Floor.
	Floor          float64
	HigherIsBetter bool
}

// ClearlyWorse reports whether own is worse than base by more than the margin in more than two thirds of the rounds.
// Both have one figure for each round. Only figures of the same round are compared, because the machine's speed varies.
func (r Rule) ClearlyWorse(own, base []float64) bool {
	if r.HigherIsBetter {
		own, base = base, own
	}
	worse := 0
	for round := range own {
		if own[round] > r.Margin*max(base[round], r.Floor) {
			worse++
		}
	}
	return 3*worse > 2*len(own)
}
