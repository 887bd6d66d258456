package storage

import (
	"fmt"
	"math/rand"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/observe"
	"quorate/compat/internal/workload"
)

// TestDataDirIsInterchangeableWithEtcd moves data directories between etcd and Quorate.
func TestDataDirIsInterchangeableWithEtcd(t *testing.T) {
	harness.Parallel(t)
	for _, first := range harness.Draw(t, 1, harness.Real, harness.Ours) {
		for _, mode := range harness.Draw(t, 2, "stop", "kill", "kill with snapshots") {
			t.Run(fmt.Sprintf("hops from %s, %s", first, mode), func(t *testing.T) {
				harness.Parallel(t)
				hops(t, first, mode)
			})
		}
		t.Run(fmt.Sprintf("log of several segments from %s", first), func(t *testing.T) {
			harness.Parallel(t)
			segments(t, first)
		})
		t.Run(fmt.Sprintf("live directory of %s is locked", first), func(t *testing.T) {
			harness.Parallel(t)
			locked(t, first)
		})
		t.Run(fmt.Sprintf("restored from a snapshot of %s", first), func(t *testing.T) {
			harness.Parallel(t)
			restored(t, first)
		})
		t.Run(fmt.Sprintf("defragmented by etcdutl, from %s", first), func(t *testing.T) {
			harness.Parallel(t)
			defragmented(t, first)
		})
	}
	t.Run("same identities", sameIdentities)
	t.Run("another page size", largePages)
}

// hops runs etcd and Quorate in turn on the same directory.
func hops(t *testing.T, first harness.Kind, mode string) {
	var flags []string
	if strings.Contains(mode, "snapshots") {
		flags = append(flags, "--snapshot-count=40")
	}
	m := harness.Launch(t, first, flags...)
	r := rand.New(rand.NewSource(int64(first) + 1))
	for hop := range 5 {
		workload.DisarmAlarms(t, m)
		workload.Run(t, m, r, 150)
		before := workload.State(t, m)
		fixture.Halt(t, m, strings.HasPrefix(mode, "kill"))
		if hop != 3 { // in one hop, a server reopens the directory that it wrote itself
			m.Kind = m.Kind.Other()
		}
		harness.MustStart(t, m)
		if after := workload.State(t, m); after != before {
			t.Fatalf("hop %d, now on %s: the data differ\n%s", hop, m.Kind, expect.Differences(before, after))
		}
	}
	fixture.Halt(t, m, false)
}

// segments fills more than one 64 MB segment of the log.
func segments(t *testing.T, first harness.Kind) {
	m := harness.Launch(t, first, "--snapshot-count=30")
	client := m.Client()
	defer client.Close()
	value := strings.Repeat("v", 1_400_000)
	for i := range 100 {
		if _, err := client.Put(t.Context(), fmt.Sprint("k", i%7), value); err != nil {
			t.Fatal(err)
		}
	}
	before := workload.State(t, m)
	fixture.Halt(t, m, true)
	files, err := filepath.Glob(filepath.Join(harness.WALDir(m.Dir), "*.wal"))
	if err != nil || len(files) < 2 {
		t.Errorf("%s left %d segments (%v)", first, len(files), err)
	}
	for range 2 {
		m.Kind = m.Kind.Other()
		harness.MustStart(t, m)
		if after := workload.State(t, m); after != before {
			t.Fatalf("now on %s: the data differ\n%s", m.Kind, expect.Differences(before, after))
		}
		fixture.Halt(t, m, false)
	}
}

// locked starts a second server on a directory that the first one is using.
func locked(t *testing.T, first harness.Kind) {
	m := harness.Launch(t, first)
	client := m.Client()
	defer client.Close()
	put := func(key string) {
		t.Helper()
		if _, err := client.Put(t.Context(), key, "v"); err != nil {
			t.Fatal(err)
		}
	}
	put("before")
	for _, kind := range []harness.Kind{harness.Ours, harness.Real} {
		second := harness.NewMember(kind, t.TempDir())
		second.Dir = m.Dir
		t.Cleanup(second.Kill)
		if err := second.Spawn(); err != nil {
			t.Fatal(err)
		}
		if err := second.WaitReady(1500 * time.Millisecond); err == nil {
			t.Fatalf("%s serves from the live directory of %s", kind, first)
		}
		if kind == harness.Ours && !fixture.RealTwice() {
			fixture.ExpectRefusal(t, second, "in use by another process")
		}
		second.Kill()
		put("during")
	}
	before := workload.State(t, m)
	m.Kill()
	harness.MustStart(t, m)
	if after := workload.State(t, m); before != after {
		t.Fatalf("the attempt changed the data\n%s", expect.Differences(before, after))
	}
}

// restored starts etcd and Quorate on the output of `etcdutl snapshot restore`.
func restored(t *testing.T, first harness.Kind) {
	m := harness.Launch(t, first)
	workload.Run(t, m, rand.New(rand.NewSource(3)), 150)
	workload.DisarmAlarms(t, m)
	c := &apicase.C{M: m, Ctx: t.Context()}
	c.Text = strings.NewReplacer()
	conn, err := m.Dial()
	if err != nil {
		t.Fatal(err)
	}
	c.Maint = pb.NewMaintenanceClient(conn)
	file := filepath.Join(t.TempDir(), "file.db")
	if err := os.WriteFile(file, c.Snapshot(), 0o600); err != nil {
		t.Fatal(err)
	}
	fixture.Halt(t, m, false)
	for _, more := range [][]string{nil, {"--bump-revision=1000", "--mark-compacted"}} {
		for range 2 {
			if err := os.RemoveAll(m.Dir); err != nil {
				t.Fatal(err)
			}
			args := append([]string{"snapshot", "restore", file, "--data-dir", m.Dir, "--name", "m1",
				"--initial-cluster", "m1=" + m.PeerURL(), "--initial-advertise-peer-urls", m.PeerURL()},
				more...)
			if out, err := harness.Etcdutl(args...); err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
			harness.MustStart(t, m)
			before := workload.State(t, m)
			fixture.Halt(t, m, false)
			m.Kind = m.Kind.Other()
			harness.MustStart(t, m)
			if after := workload.State(t, m); before != after {
				t.Fatalf("now on %s: the data differ\n%s", m.Kind, expect.Differences(before, after))
			}
			fixture.Halt(t, m, true)
		}
	}
}

// defragmented rewrites the database with `etcdutl defrag`, which uses bbolt's own writer.
func defragmented(t *testing.T, first harness.Kind) {
	m := harness.Launch(t, first)
	workload.Run(t, m, rand.New(rand.NewSource(4)), 200)
	before := workload.State(t, m)
	fixture.Halt(t, m, false)
	for range 2 {
		if _, err := harness.Etcdutl("defrag", "--data-dir", m.Dir); err != nil {
			t.Fatal(err)
		}
		m.Kind = m.Kind.Other()
		harness.MustStart(t, m)
		if after := workload.State(t, m); after != before {
			t.Fatalf("now on %s: the data differ\n%s", m.Kind, expect.Differences(before, after))
		}
		fixture.Halt(t, m, false)
	}
}

// sameIdentities checks that a new member computes the same IDs as etcd from the same flags.
func sameIdentities(t *testing.T) {
	m := harness.Prepare(t, harness.Real, "--initial-cluster-token=some-token")
	var seen [2]string
	for kind := range seen {
		m.Kind = harness.Kind(kind)
		harness.MustStart(t, m)
		if m.Kind == harness.Real {
			// etcd sets its storage version in the background, and reports 3.5 until then.
			observe.WaitVersions(t, m, "3.7.0", "3.7.0")
		}
		client := m.Client()
		p, err := client.MemberList(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		s, err := client.Status(t.Context(), m.Endpoint())
		if err != nil {
			t.Fatal(err)
		}
		client.Close()
		seen[kind] = fmt.Sprintf("cluster %x, members %v, term %d, index %d, revision %d, storage %s",
			p.Header.ClusterId, p.Members, s.RaftTerm, s.RaftIndex, s.Header.Revision, s.StorageVersion)
		fixture.Halt(t, m, false)
		if err := os.RemoveAll(m.Dir); err != nil {
			t.Fatal(err)
		}
	}
	if seen[0] != seen[1] {
		t.Errorf("fresh members differ\n%s", expect.SideBySide(seen[0], seen[1]))
	}
}

// largePages checks that the page size is read from the database file.
func largePages(t *testing.T) {
	m := harness.Launch(t, harness.Real)
	workload.Run(t, m, rand.New(rand.NewSource(5)), 200)
	before := workload.State(t, m)
	fixture.Halt(t, m, false)
	if err := harness.Repage(harness.DBFile(m.Dir), 16384); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		m.Kind = m.Kind.Other()
		harness.MustStart(t, m)
		if after := workload.State(t, m); after != before {
			t.Fatalf("now on %s: the data differ\n%s", m.Kind, expect.Differences(before, after))
		}
		fixture.Halt(t, m, false)
	}
}
