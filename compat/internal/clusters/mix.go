// Package clusters runs a test on each mix of products, and checks that the members agree.
package clusters

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/fixture"
)

// A Mix lists the product of each member of a cluster, one letter per member: E is etcd 3.7, Q is Quorate, R is
// Quorate's last release, and a digit is the minor version of another etcd.
type Mix string

func (m Mix) Kinds() []harness.Kind {
	var kinds []harness.Kind
	for _, letter := range m {
		kinds = append(kinds, KindOf(letter))
	}
	return kinds
}

func KindOf(letter rune) harness.Kind {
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

// EachMix runs a test for one randomly chosen mix, or for all mixes in a full-size run. If COMPAT_MIX is set, the test
// runs for every mix listed there instead.
func EachMix(t *testing.T, run func(*testing.T, Mix), mixes ...Mix) {
	t.Helper()
	if text := os.Getenv("COMPAT_MIX"); text != "" {
		mixes = nil
		for _, name := range strings.Split(text, ",") {
			mixes = append(mixes, Mix(name))
		}
	} else {
		mixes = harness.Draw(t, 1, mixes...)
	}
	for _, one := range mixes {
		t.Run(string(one), func(t *testing.T) { run(t, one) })
	}
}

// IdlePace is the pause of a load's workers while a test waits for something other than their writes.
const IdlePace = 40 * time.Millisecond

// StartPatientLoad starts a load on the running members, which retries each request for the given time.
func StartPatientLoad(t *testing.T, c *harness.Cluster, workers int, seed int64, giveUp time.Duration) *harness.Load {
	t.Helper()
	l, err := harness.NewLoad(harness.Endpoints(c.Running()))
	if err != nil {
		t.Fatal(err)
	}
	l.GiveUp = giveUp
	if !harness.Full() {
		// Leave the CPU to other tests while this one waits for the members' timers.
		l.IdlePace = IdlePace
	}
	l.Start(workers, seed)
	return l
}

// Progress waits until the given number of further writes is acknowledged.
func Progress(t *testing.T, l *harness.Load, writes int64) {
	t.Helper()
	if err := l.WaitFor(writes, 30*time.Second); err != nil {
		t.Fatalf("the load makes no progress: %v", err)
	}
}

// Finish stops the load. It requires that the application noticed only delays, that all members agree, and that their
// history matches the responses that the application received.
func Finish(t *testing.T, c *harness.Cluster, l *harness.Load, hashes int) {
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

// Check puts a key and checks that all members agree.
func Check(t *testing.T, c *harness.Cluster) {
	t.Helper()
	client := c.Client()
	fixture.MustPut(t, client, "a", "1")
	list, err := client.MemberList(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	names := map[string]bool{}
	for _, m := range list.Members {
		names[m.Name] = true
	}
	if len(names) != len(c.Members) {
		t.Errorf("members: %v", list.Members)
	}
	c.SameHistory(c.Settle())
}

var (
	Cut  = harness.Link{Cut: true}
	Hold = harness.Link{Hold: true}
)

// RestartAll kills one member and stops the others, starts all again, and compares once more.
func RestartAll(t *testing.T, c *harness.Cluster) {
	t.Helper()
	for i, m := range c.Members {
		if i == 0 {
			m.Kill()
		} else {
			harness.MustStop(t, m)
		}
	}
	for _, m := range c.Members {
		if err := harness.CheckDir(m.Dir); err != nil {
			t.Errorf("%s, %s: %v", m.Name, m.Kind, err)
		}
	}
	c.Start(c.Members...)
	c.Agree(50)
}

// PutThroughAll checks that every member accepts a write, and returns the revision that all members have applied.
func PutThroughAll(t *testing.T, c *harness.Cluster) int64 {
	t.Helper()
	for _, m := range c.Members {
		fixture.PutKey(t, c.ClientOf(m), "through", m.Name)
	}
	return c.Settle()
}

func (m Mix) Ours() bool { return strings.ContainsRune(string(m), 'Q') }
