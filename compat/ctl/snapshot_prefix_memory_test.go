package ctl

import (
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"

	"quorate/compat/harness"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/measure"
)

// TestSnapshotPrefixMemoryIsBounded saves large values, many small keys and many leases. The order of the keys is
// unrelated to that of their revisions. Even the default sizes need several runs of the sort.
func TestSnapshotPrefixMemoryIsBounded(t *testing.T) {
	harness.BesideOthers(t)
	const peakMaxMiB = 256
	megabytes := harness.Scaled(t, "MB", 40, 2000)
	for _, shape := range []struct {
		name                           string
		transactions, keys, valueBytes int
		isLeased                       bool
	}{
		{"values of 10 kB", megabytes, 100, 10_000, false},
		{"values of 1 MB", megabytes, 1, 1_000_000, false},
		{"small keys", harness.Scaled(t, "keys", 50_000, 10_000_000) / 1000, 1000, 8, false},
		{"a lease for each key", harness.Scaled(t, "leases", 200, 200_000), 1, 8, true},
	} {
		t.Run(shape.name, func(t *testing.T) {
			flags := []string{"--quota-backend-bytes=20000000000", "--max-txn-ops=1000"}
			source := harness.Launch(t, harness.Ours, flags...)
			client, e := fixture.Client(t, source), newExplorer(t, source.Endpoint())
			measure.Concurrently(t, 16, shape.transactions, func(i int) error {
				var options []clientv3.OpOption
				if shape.isLeased {
					options = append(options, clientv3.WithLease(orPanic(client.Grant(t.Context(), 100_000)).ID))
				}
				var puts []clientv3.Op
				for j := range shape.keys {
					name, value := sha256.Sum256(fmt.Append(nil, i, j)), rand.Text()[:8]
					puts = append(puts, clientv3.OpPut(fmt.Sprintf("/a/%x", name[:8]), strings.Repeat(value, shape.valueBytes/8), options...))
				}
				_, err := client.Txn(t.Context()).Then(puts...).Commit()
				return err
			})
			began := time.Now()
			peak := e.peakMiB(saveTenant)
			took, file := time.Since(began), filepath.Join(e.Dir, "a.db")
			t.Logf("evidence: %s: %d keys, a file of %d MB, saved in %.1f s within %d MiB", shape.name,
				shape.transactions*shape.keys, orPanic(os.Stat(file)).Size()/1e6, took.Seconds(), peak)
			if peak == 0 || peak > peakMaxMiB {
				t.Errorf("ctl used %d MiB, want at most %d", peak, peakMaxMiB)
			}
			want := checksumOf(t, client, 10*shape.keys)
			source.Kill()
			orPanic(0, os.RemoveAll(source.Dir))
			restored := harness.Launch(t, harness.Ours, append(flags, "--restore-from="+file)...)
			if got := checksumOf(t, fixture.Client(t, restored), 10*shape.keys); got != want {
				t.Errorf("the restored keys have the checksum %s, want %s", got, want)
			}
		})
	}
}

// peakMiB runs a command, and returns its peak memory. The usage that wait reports would include the test's own.
func (e explorer) peakMiB(args []string) (peak int) {
	cmd := exec.Command(e.Tool[0], slices.Concat(e.Tool[1:], args)...)
	_, printed := e.follow(cmd)
	for ; ; time.Sleep(2 * time.Millisecond) {
		status := string(orPanic(os.ReadFile(fmt.Sprintf("/proc/%d/status", cmd.Process.Pid))))
		_, rest, isRunning := strings.Cut(status, "VmHWM:")
		if !isRunning {
			break
		}
		orPanic(fmt.Sscan(rest, &peak))
	}
	if err := cmd.Wait(); err != nil {
		e.t.Fatalf("%v\n%s", err, printed())
	}
	return (peak + 1023) >> 10
}

// checksumOf covers all keys with their values, revisions and leases. It reads them in pages.
func checksumOf(t *testing.T, client *clientv3.Client, pageKeys int) string {
	hash := sha256.New()
	for from := "\x00"; ; {
		page := orPanic(client.Get(t.Context(), from, clientv3.WithFromKey(), clientv3.WithLimit(int64(pageKeys))))
		for _, row := range page.Kvs {
			hash.Write(orPanic(proto.Marshal(row)))
			from = string(row.Key) + "\x00"
		}
		if !page.More {
			return fmt.Sprintf("%x", hash.Sum(nil))
		}
	}
}
