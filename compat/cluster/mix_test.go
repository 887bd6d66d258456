package cluster

import (
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
)

// startLoad starts a simulated application on a cluster.
func startLoad(t *testing.T, c *harness.Cluster, workers int, seed int64) *harness.Load {
	t.Helper()
	return clusters.StartPatientLoad(t, c, workers, seed, harness.GiveUpAfter)
}
