package harness

import (
	"fmt"
	"testing"
)

func TestFreePortsAreReservedAndDistinct(t *testing.T) {
	seen := map[int]bool{}
	for range 3 * portsPerBlock {
		port := FreePort()
		if seen[port] || tryLock(fmt.Sprint("ports-", port-port%portsPerBlock)) != nil {
			t.Fatalf("the port %d was returned twice, or another process could reserve it", port)
		}
		seen[port] = true
	}
}

func TestParentsLeaveTheirSlotsToSubtests(t *testing.T) {
	Parallel(t)
	t.Run("child", func(child *testing.T) {
		Parallel(child)
		if releaseSlot(t.Name()) {
			child.Error("the parent still held its slot")
		}
	})
}
