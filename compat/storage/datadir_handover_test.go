package storage

import (
	"context"
	"fmt"
	"math/rand"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/cli"
	"quorate/compat/internal/datadir"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/httpcall"
	"quorate/compat/internal/observe"
)

// initialProducts lists the etcd releases that create the initial data directories.
var initialProducts = []harness.Kind{harness.Real35, harness.Real36, harness.Real}

// TestDataDirHandoverKeepsAllData runs Quorate, and then etcd 3.7, on directories of etcd 3.5, 3.6 and 3.7 that contain
// every kind of data. All products must see the same data, and rows that Quorate did not touch must stay byte for byte
// the same. If another member keeps the versions from rising, the original etcd release runs last.
func TestDataDirHandoverKeepsAllData(t *testing.T) {
	harness.Parallel(t)
	for _, first := range harness.Draw(t, 1, initialProducts...) {
		for _, kill := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/killed=%v", first, kill), func(t *testing.T) {
				if !harness.IsScaled(t) {
					harness.Parallel(t) // at full size, parallel runs would compete for the disk
				}
				rounds(t, first, kill)
			})
		}
	}
}

// largeStoreFlags are flags that suit any number of keys.
var largeStoreFlags = []string{"--quota-backend-bytes=8589934592", "--snapshot-count=200"}

func rounds(t *testing.T, first harness.Kind, kill bool) {
	keys := harness.Scaled(t, "keys", 300, 1_000_000)
	m, r, told := launchFilledEtcd(t, first, keys, !kill)
	h := productSwitcher{t: t, m: m, r: r, people: told, points: 12}
	huge := keys > 100_000
	if huge {
		h.points = 3 // each hash reads all rows
	}
	h.to(harness.Ours, kill)
	h.to(harness.Real, false) // rows are compared only when no entry is left to replay from the WAL
	if !huge {
		h.to(harness.Ours, false)
		h.to(harness.Ours, kill)
		h.to(harness.Real, kill)
	}
	if !kill { // the versions have not risen
		h.to(harness.Ours, false)
		h.to(first, false)
	}
	h.end()
	t.Logf("evidence: from %s, killed %v: %s", first, kill, h.summary)
}

// launchFilledEtcd starts an etcd member and fills it. The last result describes its users and roles.
func launchFilledEtcd(t *testing.T, first harness.Kind, keys int, awaits bool) (*harness.Member, *rand.Rand, string) {
	t.Helper()
	r := rand.New(rand.NewSource(harness.Seed(t)))
	m := harness.Launch(t, first, largeStoreFlags...)
	addUsersAndLearners(t, m, awaits)
	fillAllKinds(t, m, r, keys)
	return m, r, describeUsers(t, m)
}

// productSwitcher runs one product after another on the same data directory.
type productSwitcher struct {
	t       *testing.T
	m       *harness.Member
	r       *rand.Rand
	people  string
	points  int64
	kept    string // the rows at the last graceful stop
	summary string
}

// to stops or kills the member, starts another product on its directory, compares the data, and makes small changes.
func (h *productSwitcher) to(next harness.Kind, kill bool) {
	h.t.Helper()
	t, m := h.t, h.m
	before, last := describeData(t, m, h.points), m.Kind
	h.stop(kill)
	m.Kind = next
	begun := time.Now()
	harness.MustStart(t, m)
	took := time.Since(begun)
	if after := describeData(t, m, h.points); after != before {
		t.Fatalf("the data that %s left differs when %s reads it\n%s", last, next, expect.Differences(before, after))
	}
	if next != harness.Ours {
		if now := describeUsers(t, m); now != h.people {
			t.Fatalf("the users changed while %s ran\n%s", last, expect.Differences(h.people, now))
		}
	}
	h.summary += fmt.Sprintf("%s, ", next)
	t.Logf("%s to %s, killed %v: serves after %s; %s", last, next, kill, took.Round(time.Millisecond),
		strings.SplitN(before, "\n", 2)[0])
	touchAllKinds(t, m, h.r)
}

// stop stops or kills the member. After a graceful stop, the rows of users and members must be unchanged.
func (h *productSwitcher) stop(kill bool) {
	h.t.Helper()
	fixture.Halt(h.t, h.m, kill)
	if kill {
		return
	}
	kept := datadir.Rows(h.t, h.m, keptBuckets...)
	if h.kept != "" && kept != h.kept {
		h.t.Fatalf("%s changed the rows of users or members\n%s", h.m.Kind, expect.Differences(h.kept, kept))
	}
	h.kept = kept
}

func (h *productSwitcher) end() {
	h.t.Helper()
	line, _, _ := strings.Cut(describeData(h.t, h.m, 1), "\n")
	h.summary += "equal at each hop; at the end " + line
	h.stop(false)
}

// TestDataDirHandoverAfterKillLosesNoWrite kills products under load at random moments, and starts the next product on
// the same directory. No acknowledged write may be lost.
func TestDataDirHandoverAfterKillLosesNoWrite(t *testing.T) {
	harness.Parallel(t)
	kills := harness.Scaled(t, "kills", 3, 15)
	for _, first := range harness.Draw(t, 1, initialProducts...) {
		t.Run(first.String(), func(t *testing.T) {
			harness.Parallel(t)
			roundsKilled(t, first, kills)
		})
	}
}

func roundsKilled(t *testing.T, first harness.Kind, kills int) {
	r := rand.New(rand.NewSource(harness.Seed(t)))
	m := harness.Launch(t, first, "--snapshot-count=150")
	l := &ledger{last: map[string]ack{}, trying: map[string]string{}}
	for round := range kills {
		ctx, cancel := context.WithCancel(context.Background())
		var group sync.WaitGroup
		for id := range 8 {
			client := m.Client()
			group.Go(func() {
				defer client.Close()
				if id == 0 {
					l.compactor(ctx, client)
				} else {
					l.writer(ctx, client, id, round)
				}
			})
		}
		goal := l.count.Load() + 50 + int64(r.Intn(600))
		for deadline := time.Now().Add(time.Minute); l.count.Load() < goal; time.Sleep(time.Millisecond) {
			if time.Now().After(deadline) || !m.Running() {
				t.Fatalf("the load stopped at %d of %d writes\n%s", l.count.Load(), goal, m.LogTail(20))
			}
		}
		m.Kill()
		cancel()
		group.Wait()
		killed := m.Kind
		switch {
		case killed != harness.Ours:
			m.Kind = harness.Ours
		case r.Intn(3) > 0: // after Quorate, usually start etcd, and sometimes Quorate again
			m.Kind = harness.Real
		}
		harness.MustStart(t, m)
		l.check(t, m)
		if t.Failed() {
			t.Fatalf("%s was killed, %s started: round %d, %d writes", killed, m.Kind, round, l.count.Load())
		}
	}
	fixture.Halt(t, m, false)
	t.Logf("evidence: from %s: %d products killed under load on one directory, %d acknowledged writes, none missing",
		first, kills, l.count.Load())
}

// TestDataDirDowngradesTo35AndBack takes one directory from etcd 3.7 to Quorate, 3.6 and 3.5, and up again. It uses
// `etcdctl downgrade`, which lowers the cluster and storage versions, and `migrate` of both tools, which lowers only
// the storage version.
func TestDataDirDowngradesTo35AndBack(t *testing.T) {
	harness.Parallel(t)
	m, r, told := launchFilledEtcd(t, harness.Real, 100, false)
	h := productSwitcher{t: t, m: m, r: r, people: told, points: 6}
	h.to(harness.Ours, false)
	downgradeTo(t, m, "3.6")
	migrations(t, &h)
	h.to(harness.Real36, false)
	downgradeTo(t, m, "3.5")
	h.to(harness.Real35, true)
	waitLowered(t, m)
	h.to(harness.Ours, true)
	observe.WaitVersions(t, m, "3.7.0", "3.7.0")
	h.to(harness.Real, false)
	h.end()
	t.Logf("evidence: 3.7 to ours, 3.6, 3.5, ours and 3.7 on one directory: %s", h.summary)
}

// downgradeTo downgrades a single member to a version, and waits until the downgrade is complete.
func downgradeTo(t *testing.T, m *harness.Member, version string) {
	t.Helper()
	waitLowered(t, m) // only one downgrade may be in progress
	if out, err := m.Etcdctl("downgrade", "enable", version); err != nil {
		t.Fatal(err, out)
	}
	observe.WaitVersions(t, m, version+".0", version+".0")
}

// waitLowered waits until no downgrade is in progress. A downgrade ends when all members have the target version. Until
// then the versions stay low, whichever product starts on the directory.
func waitLowered(t *testing.T, m *harness.Member) {
	t.Helper()
	told := ""
	for deadline := time.Now().Add(30 * time.Second); time.Now().Before(deadline); time.Sleep(50 * time.Millisecond) {
		if told = httpcall.Answer(m.PeerURL() + "/downgrade/enabled"); told == "200 false" {
			return
		}
	}
	t.Fatalf("the downgrade of %s has not finished: %s", m.Kind, told)
}

// migrations migrates copies of a stopped member's directory up and down with both tools. Their output and results must
// be equal, and the older etcd must start on Quorate's result.
func migrations(t *testing.T, h *productSwitcher) {
	t.Helper()
	tools, err := harness.LoadTools()
	if err != nil {
		t.Fatal(err)
	}
	before := describeData(t, h.m, h.points)
	h.stop(false)
	var left [2]string
	for i, tool := range [][]string{{tools.Etcdutl}, {tools.Ours, "utl"}} {
		copied := h.m.Clone(harness.Real36, filepath.Join(t.TempDir(), "copy"))
		harness.CopyDir(t, h.m.Dir, copied.Dir)
		for _, target := range []string{"3.7", "3.6", "3.5", "3.6", "3.7", "3.6"} {
			args := append(tool[1:], "migrate", "--data-dir", copied.Dir, "--target-version", target)
			out, err := exec.Command(tool[0], args...).CombinedOutput()
			left[i] += fmt.Sprintf("%s: %s%v\n%s", target, cli.MaskLog(string(out)), err,
				strings.ReplaceAll(datadir.Rows(t, copied, "meta", "cluster"), copied.Dir, "DIR"))
		}
		if tool[0] != tools.Ours {
			continue
		}
		// etcd 3.6 refuses storage version 3.7 whatever the cluster version is, and accepts storage version 3.6.
		harness.MustStart(t, copied)
		if after := describeData(t, copied, h.points); after != before {
			t.Fatalf("the data differ after migrate\n%s", expect.Differences(before, after))
		}
		copied.Kill()
	}
	if left[0] != left[1] {
		t.Fatalf("the two tools migrate differently\n%s", expect.Differences(left[0], left[1]))
	}
	harness.MustStart(t, h.m)
}
