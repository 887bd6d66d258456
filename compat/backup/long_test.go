//go:build soak

package backup

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/measure"
)

// keysUpTo names count different keys.
func keysUpTo(prefix string, count int) func(int) string {
	return func(i int) string {
		if i >= count {
			return ""
		}
		return fmt.Sprintf("%s%08d", prefix, i)
	}
}

// memoryAndDisk returns the resident memory of a member and the size of its directory, in MiB.
func memoryAndDisk(t *testing.T, m *harness.Member) (memory, disk int) {
	t.Helper()
	memory, _, err := m.Memory()
	if err != nil {
		t.Fatal(err)
	}
	_ = filepath.WalkDir(m.Dir, func(_ string, entry fs.DirEntry, err error) error {
		if err == nil {
			if info, err := entry.Info(); err == nil {
				disk += int(info.Size())
			}
		}
		return nil
	})
	return memory, disk >> 20
}

// The store is down for ten minutes. A member without a backup gets the same load, for comparison.
func TestBackupLongOutage(t *testing.T) {
	outage := time.Duration(harness.Scaled(t, "seconds of outage", 20, 600)) * time.Second
	s := newBackupSite(t)
	c, client := s.launch(1)
	members := []*harness.Member{c.Members[0], harness.Launch(t, harness.Ours)}
	s.proxy.Inject(func(string) harness.S3Fault { return harness.S3Reset })
	var p99 [2]float64
	var memory, disk [2]int
	var wg sync.WaitGroup
	for i, m := range members {
		wg.Go(func() {
			p99[i] = measure.P99Millis(measure.PutRandom(t, fixture.Client(t, m), 4, 256, 20*time.Millisecond, measure.KeysDuring(outage)))
			memory[i], disk[i] = memoryAndDisk(t, m)
		})
	}
	wg.Wait()
	t.Logf("evidence: after an outage of %v at 200 puts/s: p99 %.1f ms, %d MiB of memory, %d MiB on disk; without a backup: %.1f ms, %d MiB, %d MiB",
		outage, p99[0], memory[0], disk[0], p99[1], memory[1], disk[1])
	if memory[0] > memory[1]+32 || disk[0] > disk[1]+32 {
		t.Error("the outage costs more than 32 MiB of memory or disk")
	}
	if p99[0] > 1.5*p99[1]+1 {
		harness.Timing(t).Error("the outage delays writes")
	}
	if lag := backupMetric(members[0], "lag_seconds"); lag < 0.9*outage.Seconds() {
		t.Errorf("the reported lag is only %v s", lag)
	}
	last, begun := putRevision(t, client, "last", "v"), time.Now()
	s.proxy.Inject(nil)
	awaitRestorable(t, last, members[0])
	_, peak, _ := members[0].Memory()
	t.Logf("evidence: the backup caught up with %d revisions in %.1f s, with %v gaps and at most %d MiB of memory",
		last, time.Since(begun).Seconds(), backupMetric(members[0], "gaps_total"), peak)
	s.holds("k/1", keyValuesOf(t, client, "k/1"))
	s.run("verify")
}

// Members with and without a backup get the same load in turns. The medians of the rounds are compared.
func TestBackupOverhead(t *testing.T) {
	const rounds, ratioMax = 11, 1.1
	turn := time.Duration(4) * time.Second
	backedUp := harness.Launch(t, harness.Ours, "--backup-to="+harness.NewRemoteBucket(t).URL())
	awaitRestorable(t, 1, backedUp)
	var cpu, p99 [2][]float64
	members := []*harness.Member{backedUp, harness.Launch(t, harness.Ours)}
	clients := []*clientv3.Client{fixture.Client(t, members[0]), fixture.Client(t, members[1])}
	for round := range rounds {
		for _, i := range []int{round % 2, 1 - round%2} {
			before := measure.CPUTime(t, members[i])
			latencies := measure.PutRandom(t, clients[i], 32, 256, 8*time.Millisecond, measure.KeysDuring(turn))
			// The last upload belongs to this turn.
			time.Sleep(time.Second)
			cpu[i] = append(cpu[i], (measure.CPUTime(t, members[i])-before).Seconds()*1e6/float64(len(latencies)))
			p99[i] = append(p99[i], measure.P99Millis(latencies))
		}
	}
	awaitRestorable(t, fixture.MustGet(t, clients[0], "k/0").Header.Revision, backedUp)
	for _, figure := range []struct {
		name   string
		values [2][]float64
	}{{"CPU time per put in µs", cpu}, {"p99 latency in ms", p99}} {
		median := func(i int) float64 { return measure.MedianOf(figure.values[i]) }
		t.Logf("%s, by round: %.1f", figure.name, figure.values)
		t.Logf("evidence: %s, at up to 4,000 puts/s: %.1f with a backup and %.1f without, a ratio of %.2f",
			figure.name, median(0), median(1), median(0)/median(1))
		if median(0) > ratioMax*median(1) {
			harness.Timing(t).Errorf("%s: the ratio exceeds %v", figure.name, ratioMax)
		}
	}
}

// runForPeak runs a command, and returns its peak memory in MiB. The figure that wait reports would include the memory
// of this process, which the child shares until it executes the program.
func runForPeak(t *testing.T, cmd *exec.Cmd) (peak int) {
	t.Helper()
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	for ; ; time.Sleep(20 * time.Millisecond) {
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", cmd.Process.Pid))
		_, rest, _ := strings.Cut(string(status), "VmHWM:")
		// A process that has exited has no such line.
		if _, err := fmt.Sscan(rest, &peak); err != nil {
			break
		}
	}
	if err := cmd.Wait(); err != nil || peak == 0 {
		t.Fatalf("%v, with a peak of %d KiB\n%s", err, peak, &out)
	}
	return peak >> 10
}

// A base of 350 MB and 130,000 later revisions with 230 MB are restored. The scale applies to both.
func TestBackupRestoreSize(t *testing.T) {
	percent := harness.Scaled(t, "percent of 580 MB", 5, 100)
	// Values of this size fill the pages of the database, so each takes about 2,100 bytes.
	const valueBytes = 1770
	keys, revisions := 1660*percent, 1300*percent
	s := newBackupSite(t)
	m := harness.Launch(t, harness.Ours, "--quota-backend-bytes=17179869184")
	client := fixture.Client(t, m)
	measure.PutRandom(t, client, 128, valueBytes, 0, keysUpTo("base/", keys))
	harness.MustStop(t, m)
	m.Flags = s.flags(m.Flags...)
	harness.MustStart(t, m)
	catchUp := func(revision int) {
		for deadline := time.Now().Add(20 * time.Minute); backupMetric(m, "restorable_revision") < float64(revision); time.Sleep(time.Second) {
			if time.Now().After(deadline) {
				t.Fatalf("revision %d is not backed up", revision)
			}
		}
	}
	catchUp(1 + keys)
	measure.PutRandom(t, client, 128, valueBytes, 0, keysUpTo("log/", revisions))
	catchUp(1 + keys + revisions)
	harness.MustStop(t, m)
	bases := s.bucket.List("/base/")
	if len(bases) != 1 {
		t.Fatalf("the restore would not read the whole log, because there are several bases: %v", bases)
	}

	restored := harness.Prepare(t, harness.Ours, "--quota-backend-bytes=17179869184")
	cmd, begun := s.command(append([]string{"restore"}, restoreFlags(restored)...)...), time.Now()
	peak := runForPeak(t, cmd)
	took := time.Since(begun)
	t.Logf("evidence: a base of %d MB and %d revisions with %d MB are restored in %.1f s, with %.1f s of CPU time and at most %d MiB of memory",
		bases[0].Size/1e6, revisions, revisions*valueBytes/1e6, took.Seconds(),
		(cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()).Seconds(), peak)
	if percent <= 100 && peak >= 300 {
		t.Error("the restore needs 300 MiB or more")
	}
	if percent <= 100 && took >= 10*time.Second {
		harness.Timing(t).Error("the restore takes 10 s or more")
	}
	harness.MustStart(t, restored)
	found, err := fixture.Client(t, restored).Get(t.Context(), "", clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil || found.Count != int64(keys+revisions) {
		t.Errorf("want %d keys: %v, %v", keys+revisions, found, err)
	}
}

// The requests of two clusters with default settings, one of them idle, are counted.
// The full size covers two periods of listing and merging.
func TestBackupRequestsPerDay(t *testing.T) {
	const dollarsPerPutOrList, dollarsPerGet = 0.005 / 1000, 0.0004 / 1000
	counted := time.Duration(harness.Scaled(t, "seconds counted", 30, 610)) * time.Second
	busy, idle := newBackupSite(t), newBackupSite(t)
	_, client := busy.launch(3)
	idle.launch(3)
	// The uploads of the start are not counted.
	time.Sleep(5 * time.Second)
	before := []map[string]int{busy.proxy.Requests(), idle.proxy.Requests()}
	measure.PutRandom(t, client, 1, 256, 100*time.Millisecond, measure.KeysDuring(counted))
	t.Log("evidence: | three members | PUT per day | LIST per day | GET per day | DELETE per day | dollars per 30 days |")
	t.Log("evidence: |---|---|---|---|---|---|")
	for i, s := range []*backupSite{busy, idle} {
		daily := func(kind string) float64 {
			return float64(s.proxy.Requests()[kind]-before[i][kind]) * 24 / counted.Hours()
		}
		t.Logf("evidence: | %s | %.0f | %.0f | %.0f | %.0f | %.2f |", []string{"10 puts/s", "idle"}[i],
			daily("PUT"), daily("LIST"), daily("GET"), daily("DELETE"),
			30*((daily("PUT")+daily("LIST"))*dollarsPerPutOrList+daily("GET")*dollarsPerGet))
		if uploadsMax := []float64{1.1 * 24 * 3600, 0}[i]; daily("PUT") > uploadsMax {
			t.Errorf("more than %.0f uploads per day", uploadsMax)
		}
	}
}
