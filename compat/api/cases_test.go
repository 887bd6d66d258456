package api

import (
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

var cases []apicase.Case

// register adds the cases of a group; it is called from init functions.
func register(group string, list ...apicase.Case) {
	for _, one := range list {
		one.Name = group + "/" + one.Name
		cases = append(cases, one)
	}
}

// compare runs a case on both servers and fails the test when the transcripts differ.
func compare(t *testing.T, one apicase.Case, p fixture.Pair) {
	t.Helper()
	out := fixture.Both(func(k harness.Kind) string { return apicase.Run(one, p[k]) })
	for k, m := range p {
		if !m.Running() {
			t.Errorf("%s ended during the case: %s\n%s", harness.Kind(k), m.ExitText(), m.LogTail(30))
		}
	}
	if out[0] != out[1] {
		t.Errorf("answers differ\n%s", expect.SideBySide(out[0], out[1]))
	} else if strings.Contains(out[0], "ABORTED:") {
		t.Errorf("the case did not run to its end on either server:\n%s", out[0])
	} else if testing.Verbose() {
		t.Logf("\n%s", out[0])
	}
}

// TestResponsesMatchEtcd runs every case against etcd and Quorate.
func TestResponsesMatchEtcd(t *testing.T) {
	harness.Parallel(t)
	shared := fixture.LaunchPair(t)
	for _, one := range cases {
		t.Run(one.Name, func(t *testing.T) {
			if one.Own || len(one.Flags) > 0 {
				harness.Parallel(t)
				compare(t, one, fixture.LaunchPair(t, one.Flags...))
				return
			}
			compare(t, one, shared)
			for _, m := range shared {
				if !m.Running() {
					harness.MustStart(t, m) // one crash should not hide the other cases
				}
			}
		})
	}
	if len(cases) < 200 {
		t.Errorf("only %d cases are registered", len(cases))
	}
}
