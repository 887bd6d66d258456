package storage

import (
	"os"
	"path/filepath"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/observe"
)

// TestDiskSpaceIsReturned checks that old WAL files go while a client writes, and that the database file shrinks while
// none does.
func TestDiskSpaceIsReturned(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours, "--max-wals=1", "--max-snapshots=1", "--snapshot-count=100")
	metric := func(name string) float64 { return observe.MetricOf(t, m.ClientURL()+"/metrics", name) }
	keySet{6800, 50_000}.write(t, m, 0)
	if first, _ := filepath.Glob(harness.WALDir(m.Dir) + "/0000000000000000-*.wal"); len(first) > 0 {
		harness.Timing(t).Errorf("after 340 MB, %s still exists", first[0])
	}
	if files := metric("quorate_purge_backlog_files"); files == 0 {
		harness.Timing(t).Errorf("the files since the last purge are not counted")
	}

	client := fixture.Client(t, m)
	fixture.MustPut(t, client, "last", "at the end of the file")
	deleted := expect.ResultOf(client.Delete(t.Context(), firstKey, clientv3.WithPrefix()))(t)
	expect.Succeeds(t)(client.Compact(t.Context(), deleted.Header.Revision))
	expect.Eventually(t, "the file has shrunk, and no backlog is left", func() bool {
		return expect.ResultOf(os.Stat(harness.DBFile(m.Dir)))(t).Size() < 16<<20 &&
			metric("quorate_shrink_backlog_bytes")+metric("quorate_lease_expiry_backlog_seconds") == 0
	})
	harness.MustStop(t, m)
	if err := harness.CheckDB(harness.DBFile(m.Dir)); err != nil {
		t.Error(err)
	}
}
