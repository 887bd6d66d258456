package expect

import (
	"fmt"
	"strings"
)

func SplitLines(text string) []string { return strings.Split(text, "\n") }

func JoinLines(lines []string) string { return strings.Join(lines, "\n") }

// SideBySide formats two transcripts as a diff: equal lines once, and differing lines from both.
func SideBySide(theirs, ours string) string {
	left, right := strings.Split(theirs, "\n"), strings.Split(ours, "\n")
	var out strings.Builder
	for i := range max(len(left), len(right)) {
		var l, r string
		if i < len(left) {
			l = left[i]
		}
		if i < len(right) {
			r = right[i]
		}
		if l == r {
			fmt.Fprintf(&out, "         %s\n", l)
			continue
		}
		fmt.Fprintf(&out, "etcd:    %s\nquorate: %s\n", l, r)
	}
	return out.String()
}

// Differences returns only the lines in which two states differ.
func Differences(before, after string) string {
	var out strings.Builder
	left, right := strings.Split(before, "\n"), strings.Split(after, "\n")
	for i := range max(len(left), len(right)) {
		var l, r string
		if i < len(left) {
			l = left[i]
		}
		if i < len(right) {
			r = right[i]
		}
		if l != r {
			fmt.Fprintf(&out, "before: %s\nafter:  %s\n", l, r)
		}
		if out.Len() > 4000 {
			break
		}
	}
	return out.String()
}
