package clusters

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/observe"
)

// LagFlags keep the raft log so short that a member needs a snapshot after missing a few hundred entries.
var LagFlags = []string{"--snapshot-count=100", "--snapshot-catchup-entries=20"}

const LagEntries = 500

func SnapshotsInstalled(t *testing.T, m *harness.Member) int {
	t.Helper()
	count, err := harness.Installed(m.Dir)
	if err != nil {
		t.Fatalf("%s, %s: %v", m.Name, m.Kind, err)
	}
	return count
}

// CutOff isolates a member, and waits until it has lost its leader. No later entry is then queued for it.
func CutOff(t *testing.T, c *harness.Cluster, m *harness.Member) {
	t.Helper()
	c.Net.Isolate(m, Cut)
	expect.Eventually(t, "the member has no leader", func() bool {
		return observe.MetricOf(t, m.ClientURL()+"/metrics", "etcd_server_has_leader") == 0
	})
}

// FillLog writes n entries through a member.
func FillLog(t *testing.T, c *harness.Cluster, m *harness.Member, n int) {
	t.Helper()
	client := c.ClientOf(m)
	defer client.Close()
	const writers = 8
	var wg sync.WaitGroup
	for w := range writers {
		wg.Go(func() {
			for i := range n / writers {
				ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
				_, err := client.Put(ctx, fmt.Sprintf("fill/%d/%d", w, i%20), strings.Repeat("f", 1000))
				cancel()
				if err != nil {
					t.Errorf("filling: %v", err)
					return
				}
			}
		})
	}
	wg.Wait()
	if t.Failed() {
		t.FailNow()
	}
}
