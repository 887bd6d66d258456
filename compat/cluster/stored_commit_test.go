package cluster

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
)

// TestForcedRestartKeepsWritesUpToStoredCommitIndex checks each event that stores a commit index which came without
// entries. etcd's --force-new-cluster drops all entries after the stored index. Quorate needs no such event.
func TestForcedRestartKeepsWritesUpToStoredCommitIndex(t *testing.T) {
	harness.Parallel(t)
	const value = "the acknowledged value"
	for _, one := range []struct {
		name, commitInterval string
		store                func(t *testing.T, m *harness.Member)
	}{
		{"none", "1h", func(*testing.T, *harness.Member) {}},
		{"stop", "1h", func(t *testing.T, m *harness.Member) { harness.MustStop(t, m) }},
		{"next write", "1h", func(t *testing.T, m *harness.Member) {
			expect.Succeeds(t)(m.Etcdctl("put", "other", "value", "--command-timeout=30s"))
		}},
		{"database commit", "100ms", func(t *testing.T, m *harness.Member) {
			expect.Eventually(t, "the database has the value", func() bool {
				return bytes.Contains(expect.ResultOf(os.ReadFile(harness.DBFile(m.Dir)))(t), []byte(value))
			})
		}},
	} {
		t.Run(one.name, func(t *testing.T) {
			c := harness.LaunchCluster(t, false, clusters.Mix("QQQ").Kinds(), "--backend-batch-interval="+one.commitInterval)
			survivor := c.Others(c.WaitLeader(c.Members...))[0]
			expect.Succeeds(t)(survivor.Etcdctl("put", "key", value, "--command-timeout=30s"))
			one.store(t, survivor)
			killAll(c.Running())
			for _, kind := range []harness.Kind{harness.Ours, harness.Real} {
				if kind == harness.Real && one.name == "none" {
					continue
				}
				forced := survivor.Clone(kind, filepath.Join(t.TempDir(), "forced"))
				forced.Flags = slices.Concat(quickElections, []string{"--force-new-cluster"})
				harness.CopyDir(t, survivor.Dir, forced.Dir)
				harness.Cleanup(t, forced)
				harness.MustStart(t, forced)
				requireValue(t, value, forced)
				forced.Kill()
			}
		})
	}
}
