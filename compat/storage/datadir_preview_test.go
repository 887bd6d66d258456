package storage

import (
	"math/rand"
	"path/filepath"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/observe"
	"quorate/compat/internal/workload"
)

// TestDataDirOfEtcd38 checks that Quorate refuses a directory of etcd's next release without changing it, and opens the
// directory after the remedy that it names.
func TestDataDirOfEtcd38(t *testing.T) {
	harness.Parallel(t)
	if fixture.RealTwice() {
		t.Skip("checks Quorate's own error messages")
	}
	m := harness.Launch(t, harness.Real38, "--snapshot-count=40")
	observe.WaitVersions(t, m, "3.8.0", "3.8.0")
	workload.Run(t, m, rand.New(rand.NewSource(harness.Seed(t))), 100)
	workload.DisarmAlarms(t, m)
	for _, isKilled := range []bool{false, true} {
		harness.MustEnd(t, m, isKilled)
		untouchedBy(t, m, "version 3.8.0", "etcdctl downgrade enable 3.7")
		m.Kind = harness.Real38
		harness.MustStart(t, m)
	}

	downgradeTo(t, m, "3.7")
	before := workload.State(t, m)
	for _, kind := range []harness.Kind{harness.Ours, harness.Real} {
		harness.MustStop(t, m)
		m.Kind = kind
		harness.MustStart(t, m)
		if after := workload.State(t, m); after != before {
			t.Fatalf("%s reads other data\n%s", kind, expect.Differences(before, after))
		}
	}
}

// TestDataDirOfEtcd38WithUnappliedUpgrade simulates a crash of etcd just after the upgrade to its next release, when
// only the log has the new cluster version. Quorate must not serve, and etcd must still be able to.
func TestDataDirOfEtcd38WithUnappliedUpgrade(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours)
	observe.WaitVersions(t, m, "3.7.0", "3.7.0")
	harness.MustStop(t, m)
	old := filepath.Join(t.TempDir(), "db")
	harness.CopyDir(t, harness.DBFile(m.Dir), old)
	m.Kind = harness.Real38
	harness.MustStart(t, m)
	observe.WaitVersions(t, m, "3.8.0", "3.8.0")
	m.Kill()
	harness.CopyDir(t, old, harness.DBFile(m.Dir))

	m.Kind = harness.Ours
	refused(t, m, "version", "3.8")
	m.Kind = harness.Real38
	harness.MustStart(t, m)
	observe.WaitVersions(t, m, "3.8.0", "3.8.0")
}
