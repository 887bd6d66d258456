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
	// Files are purged and counted as the log grows, so the writes go on.
	expect.Eventually(t, "the first WAL file is gone, and later ones are counted", func() bool {
		keySet{200, 50_000}.write(t, m, 0)
		first, _ := filepath.Glob(harness.WALDir(m.Dir) + "/0000000000000000-*.wal")
		return len(first) == 0 && metric("quorate_purge_backlog_files") > 0
	})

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
