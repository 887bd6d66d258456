package compat

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"quorate/compat/harness"
)

// A mix lists the product of each member of a cluster, one letter per member: E is etcd 3.7, Q is Quorate, R is
// Quorate's last release, and a digit is the minor version of another etcd.
type mix string

func (m mix) kinds() []harness.Kind {
	var kinds []harness.Kind
	for _, letter := range m {
		kinds = append(kinds, kindOf(letter))
	}
	return kinds
}

func kindOf(letter rune) harness.Kind {
	switch letter {
	case 'E':
		return harness.Real
	case '4':
		return harness.Real34
	case '5':
		return harness.Real35
	case '6':
		return harness.Real36
	case '8':
		return harness.Real38
	case 'Q':
		return harness.Ours
	case 'R':
		return harness.Released
	}
	panic(fmt.Sprintf("no product has the letter %q", letter))
}

// eachMix runs a test for one randomly chosen mix, or for all mixes in a full-size run. If COMPAT_MIX is set, the test
// runs for every mix listed there instead.
func eachMix(t *testing.T, run func(*testing.T, mix), mixes ...mix) {
	t.Helper()
	if text := os.Getenv("COMPAT_MIX"); text != "" {
		mixes = nil
		for _, name := range strings.Split(text, ",") {
			mixes = append(mixes, mix(name))
		}
	} else {
		mixes = harness.Draw(t, 1, mixes...)
	}
	for _, one := range mixes {
		t.Run(string(one), func(t *testing.T) { run(t, one) })
	}
}

// startLoad starts a simulated application on a cluster.
func startLoad(t *testing.T, c *harness.Cluster, workers int, seed int64) *harness.Load {
	t.Helper()
	return startPatientLoad(t, c, workers, seed, harness.GiveUpAfter)
}

// startPatientLoad is like startLoad, but retries each request for the given time.
func startPatientLoad(t *testing.T, c *harness.Cluster, workers int, seed int64, giveUp time.Duration) *harness.Load {
	t.Helper()
	l, err := harness.NewLoad(harness.Endpoints(c.Running()))
	if err != nil {
		t.Fatal(err)
	}
	l.GiveUp = giveUp
	l.Start(workers, seed)
	return l
}

// progress waits until the given number of further writes is acknowledged.
func progress(t *testing.T, l *harness.Load, writes int64) {
	t.Helper()
	if err := l.WaitFor(writes, 30*time.Second); err != nil {
		t.Fatalf("the load makes no progress: %v", err)
	}
}

// finish stops the load. It requires that the application noticed only delays, that all members agree, and that their
// history matches the responses that the application received.
func finish(t *testing.T, c *harness.Cluster, l *harness.Load, hashes int) {
	t.Helper()
	for _, problem := range l.Stop() {
		t.Errorf("the load: %s", problem)
	}
	revision := c.Agree(hashes)
	for _, wrong := range l.Check(c.SameHistory(revision)) {
		t.Errorf("the history: %s", wrong)
	}
	t.Logf("%s; revision %d", l.Summary(), revision)
}
