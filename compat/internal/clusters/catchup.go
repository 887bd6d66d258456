package clusters

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"quorate/compat/harness"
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
