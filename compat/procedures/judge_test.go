package procedures

import (
	"strings"
	"testing"
)

// A shortfall is the way in which one end is worse than another.
type shortfall string

const (
	notWorse     shortfall = ""
	moreSides    shortfall = "has more serving sides"
	lostKeys     shortfall = "serves without the keys"
	fewerMembers shortfall = "has fewer serving members"
)

// compare judges an end by that of the reference. A good end is never worse than one in which nothing serves.
func compare(got, reference end) shortfall {
	switch {
	case got.isHarmful() && len(got.sides) > len(reference.sides):
		return moreSides
	case got.isHarmful() && !got.hasKeys && reference.hasKeys:
		return lostKeys
	case reference.isGood() && got.serving() < reference.serving():
		return fewerMembers
	}
	return notWorse
}

func parseEnd(text string) end {
	if text == "none" {
		return end{}
	}
	sides, lacksKeys := strings.CutSuffix(text, withoutKeys)
	return end{strings.Split(sides, "|"), !lacksKeys}
}

func TestEndsAreComparedBySidesKeysAndMembers(t *testing.T) {
	for _, c := range []struct {
		got, reference string
		want           shortfall
	}{
		{"123", "123", notWorse},
		{"23", "12", notWorse},
		{"123", "12", notWorse},
		{"12", "123", fewerMembers},
		{"none", "1", fewerMembers},
		{"1|23", "123", moreSides},
		{"1|23", "none", moreSides},
		{"1|2|3", "1|23", moreSides},
		{"1|23", "123 without keys", moreSides},
		{"1 without keys", "none", moreSides},
		{"123 without keys", "12", lostKeys},
		{"1 without keys", "1|23", lostKeys},
		{"1", "none", notWorse},
		{"1", "1|23", notWorse},
		{"none", "1|23", notWorse},
		{"1|2", "1|23", notWorse},
		{"none", "123 without keys", notWorse},
		{"12 without keys", "123 without keys", notWorse},
	} {
		if got := compare(parseEnd(c.got), parseEnd(c.reference)); got != c.want {
			t.Errorf("%s against %s: got %q, want %q", c.got, c.reference, got, c.want)
		}
	}
}
