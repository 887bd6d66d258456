package compat

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"quorate/compat/harness"
)

// TestClusterPaused freezes all members for longer than the read timeout of their streams, as a
// paused machine does. They must keep the streams, because closing them loses forwarded writes.
func TestClusterPaused(t *testing.T) {
	t.Parallel()
	c := harness.LaunchCluster(t, false, mix("QQQ").kinds())
	signalAll := func(signal syscall.Signal) {
		for _, m := range c.Members {
			if err := syscall.Kill(m.Pid(), signal); err != nil {
				t.Fatal(err)
			}
		}
	}
	c.Settle()
	signalAll(syscall.SIGSTOP)
	time.Sleep(6 * time.Second)
	signalAll(syscall.SIGCONT)
	putThroughAll(t, c)
	for _, m := range c.Members {
		for line := range strings.Lines(m.Log()) {
			if strings.Contains(line, "lost TCP streaming connection") && strings.Contains(line, "i/o timeout") {
				t.Errorf("%s: %s", m.Name, line)
			}
		}
	}
}
