//go:build soak

package backup

import (
	"fmt"
	"math/rand"
	"os"
	"path/filepath"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/measure"
)

const (
	// restoreJudgedMB is the smallest snapshot for which the targets apply. With a small one, elections dominate.
	restoreJudgedMB = 2000
	restoreRatioMax = 0.5
	restorePeakMax  = 512 // MiB
	restoreBatch    = 100 // puts in a transaction
	restoreQuota    = "--quota-backend-bytes=8000000000"
)

// TestRestoreTimeAndMemory measures the time from a snapshot until three members answer
// linearizable reads. Both products raise the revision, and restore all members at once.
func TestRestoreTimeAndMemory(t *testing.T) {
	size := harness.Scaled(t, "MB of snapshot", 8, 2000)
	file, keys := filledSnapshot(t, size, 1024)
	took := map[harness.Kind]float64{}
	for _, kind := range []harness.Kind{harness.Real, harness.Ours} {
		t.Run(kind.String(), func(t *testing.T) {
			c := harness.NewCluster(t, false, []harness.Kind{kind, kind, kind}, restoreQuota)
			begun := time.Now()
			measure.Concurrently(t, 3, 3, func(i int) error { return fixture.RestoreAndServe(c.Members[i-1], file, margin) })
			took[kind] = time.Since(begun).Seconds()
			highest := 0
			for _, m := range c.Members {
				got, err := c.ClientOf(m).Get(t.Context(), "/", clientv3.WithPrefix(), clientv3.WithCountOnly())
				if err != nil || got.Count != int64(keys) || got.Header.Revision <= margin {
					t.Fatalf("%s has %v, want %d keys: %v", m.Name, got, keys, err)
				}
				// The compaction up to the raised revision continues while the member serves, and its memory counts.
				if kind == harness.Ours {
					drill{c, t}.logs(m, "finished scheduled compaction")
				}
				_, peak, err := m.Memory()
				if err != nil {
					t.Fatal(err)
				}
				highest = max(highest, peak)
			}
			t.Logf("evidence: %s serves after %.1f s, with at most %d MiB in a member", kind, took[kind], highest)
			if kind == harness.Ours && highest > restorePeakMax {
				t.Errorf("more than %d MiB", restorePeakMax)
			}
		})
	}
	ratio := took[harness.Ours] / took[harness.Real]
	t.Logf("evidence: Quorate takes %.2f of etcd's time", ratio)
	if size >= restoreJudgedMB && ratio > restoreRatioMax {
		t.Errorf("more than %.2f", restoreRatioMax)
	}
}

// filledSnapshot saves a database of at least this size. Its keys are written once each, in random order.
func filledSnapshot(t *testing.T, megabytes, valueBytes int) (file string, keys int) {
	const writers = 16
	m := harness.Launch(t, harness.Ours, restoreQuota, "--unsafe-no-fsync")
	client := m.Client()
	defer client.Close()
	for size := int64(0); size < int64(megabytes)*1e6; keys += writers * restoreBatch {
		measure.Concurrently(t, writers, writers, func(i int) error {
			random, value := rand.New(rand.NewSource(int64(keys+i))), make([]byte, valueBytes)
			var puts []clientv3.Op
			for range restoreBatch {
				random.Read(value)
				key := fmt.Sprintf("/registry/pods/namespace-%03d/pod-%016x", random.Intn(1000), random.Uint64())
				puts = append(puts, clientv3.OpPut(key, string(value)))
			}
			_, err := client.Txn(t.Context()).Then(puts...).Commit()
			return err
		})
		status, err := m.Status()
		if err != nil {
			t.Fatal(err)
		}
		size = status.DbSizeInUse
	}
	file = filepath.Join(t.TempDir(), "snapshot.db")
	expect.Succeeds(t)(m.Etcdctl("snapshot", "save", file))
	m.Kill()
	// The kernel would otherwise write this directory during the first measurement.
	if err := os.RemoveAll(m.Dir); err != nil {
		t.Fatal(err)
	}
	info, err := os.Stat(file)
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("evidence: a snapshot of %d MB, with %d values of %d bytes", info.Size()/1e6, keys, valueBytes)
	return file, keys
}
