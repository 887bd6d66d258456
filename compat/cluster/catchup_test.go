package cluster

import (
	"errors"
	"fmt"
	"math/rand"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// TestLaggingMemberCatchesUpBySnapshot lets a member fall behind the start of the leader's log, for each pair of
// products. The member must receive a snapshot, and end up with the same data as the others.
func TestLaggingMemberCatchesUpBySnapshot(t *testing.T) {
	harness.Parallel(t)
	clusters.EachMix(t, catchUp, "QEQ", "6QQ", "5QQ")
}

func catchUp(t *testing.T, m clusters.Mix) {
	harness.Seed(t)
	c := harness.LaunchCluster(t, false, m.Kinds(), clusters.LagFlags...)
	shown := map[string]bool{}
	for _, leader := range c.Members {
		for _, lagging := range c.Others(leader) {
			pair := fmt.Sprintf("%s to %s", leader.Kind, lagging.Kind)
			if shown[pair] {
				continue
			}
			shown[pair] = true
			restartAsLeader(t, c, leader)
			before := clusters.SnapshotsInstalled(t, lagging)
			lagging.Kill()
			clusters.FillLog(t, c, leader, clusters.LagEntries)
			c.Start(lagging)
			c.Agree(30)
			if clusters.SnapshotsInstalled(t, lagging) == before {
				t.Errorf("%s: no snapshot was needed\n%s", pair, lagging.LogTail(20))
			}
		}
	}
	clusters.RestartAll(t, c)
	t.Logf("evidence: %s: snapshots went %v", m, slices.Sorted(keysOf(shown)))
}

// TestSnapshotToFullDiskIsExplainedAndRepeated sends a snapshot to a member that has no space for it. Both members must
// log the reason for each attempt, and the member must catch up once there is space.
func TestSnapshotToFullDiskIsExplainedAndRepeated(t *testing.T) {
	harness.Parallel(t)
	disk := fixture.SmallDisk(t, 64)
	c := harness.LaunchCluster(t, false, clusters.Mix("QQQ").Kinds(), clusters.LagFlags...)
	leader := c.WaitLeader(c.Members...)
	full := c.Others(leader)[0]
	harness.MustStop(t, full)
	client := c.ClientOf(leader)
	for i := range 20 { // more than the sockets can buffer
		fixture.PutKey(t, client, fmt.Sprint("large/", i), strings.Repeat("l", 1_000_000))
	}
	clusters.FillLog(t, c, leader, clusters.LagEntries)
	snap, ballast := filepath.Join(full.Dir, "member", "snap"), filepath.Join(disk, "ballast")
	moved := filepath.Join(disk, "snap")
	if err := errors.Join(os.CopyFS(moved, os.DirFS(snap)), os.RemoveAll(snap), os.Symlink(moved, snap),
		os.WriteFile(ballast, make([]byte, 60<<20), 0o600), full.Spawn()); err != nil {
		t.Fatal(err)
	}
	for m, message := range map[*harness.Member]string{
		leader: "failed to send database snapshot", full: "failed to save incoming database snapshot",
	} {
		expect.Eventually(t, "three times: "+message, func() bool {
			lines := regexp.MustCompile(message+`.*(?i:no space left on device)`).FindAllString(m.Log(), -1)
			return len(lines) >= 3
		})
	}
	if broken := regexp.MustCompile(`failed to send database snapshot.*(?i:broken pipe|reset)`).FindString(leader.Log()); broken != "" {
		t.Errorf("the leader did not learn the reason: %s", broken)
	}
	if err := os.Remove(ballast); err != nil {
		t.Fatal(err)
	}
	if err := full.WaitReady(harness.StartTimeout); err != nil {
		t.Fatal(err)
	}
	c.Settle()
}

func keysOf(set map[string]bool) func(func(string) bool) {
	return func(yield func(string) bool) {
		for key := range set {
			if !yield(key) {
				return
			}
		}
	}
}

// restartAsLeader restarts a member and makes it the leader. An etcd leader keeps its whole log for 30 seconds after
// sending a snapshot, and the restart ends that period.
func restartAsLeader(t *testing.T, c *harness.Cluster, leader *harness.Member) {
	t.Helper()
	harness.MustStop(t, leader)
	c.Start(leader)
	c.Settle()
	c.MoveLeader(leader)
}

// TestSnapshotInstallSurvivesKill kills a member at various moments while it installs a snapshot, and starts the other
// product on its directory. Either product must be able to finish an installation that the other began.
func TestSnapshotInstallSurvivesKill(t *testing.T) {
	harness.Parallel(t)
	rounds := harness.Scaled(t, "kills during installs", 3, 40)
	clusters.EachMix(t, func(t *testing.T, m clusters.Mix) { installKilled(t, m, rounds) }, "QEQ")
}

func installKilled(t *testing.T, m clusters.Mix, rounds int) {
	r := rand.New(rand.NewSource(harness.Seed(t)))
	c := harness.LaunchCluster(t, true, m.Kinds(), clusters.LagFlags...)
	lagging := c.Members[len(c.Members)-1]
	client := c.ClientOf(c.Others(lagging)...)
	for i := range 200 { // data for the snapshot
		fixture.PutKey(t, client, fmt.Sprintf("large/%d", i), strings.Repeat("l", 20_000))
	}
	stages := map[string]int{}
	got := 0
	for round := range rounds {
		leader := c.Members[round%(len(c.Members)-1)]
		restartAsLeader(t, c, leader)
		before := clusters.SnapshotsInstalled(t, lagging)
		lagging.Kill()
		clusters.FillLog(t, c, leader, clusters.LagEntries)
		c.Net.Set(leader, lagging, harness.Link{Rate: 20 << 20})
		if err := lagging.Spawn(); err != nil {
			t.Fatal(err)
		}
		stages[killAtStage(lagging, stage(r.Intn(int(stageCount))), r)]++
		c.Net.Heal()
		lagging.Kill()
		if slices.Contains(m.Kinds(), harness.Ours) && !lagging.Kind.HoldsVersion() && r.Intn(2) == 0 {
			lagging.Kind = lagging.Kind.Other()
		}
		c.Start(lagging)
		c.Agree(20)
		got += clusters.SnapshotsInstalled(t, lagging) - before
		if t.Failed() {
			t.Fatalf("in round %d", round)
		}
	}
	if got == 0 {
		t.Errorf("no snapshot was installed in %d rounds", rounds)
	}
	t.Logf("evidence: %s: %d kills of a member that gets a snapshot (%v), %d snapshots in its log at the end",
		m, rounds, stages, got)
	clusters.RestartAll(t, c)
}

// stage is a step of a snapshot installation, as seen from the member's files.
type stage int

const (
	stageAny      stage = iota // at some time after the start
	stagePartial               // part of the new database has arrived
	stageComplete              // the new database is complete, next to the old one
	stageRenamed               // the new database has replaced the old one
	stageCount
)

// killAtStage waits for a stage, kills the member, and returns the name of the stage that was reached.
func killAtStage(m *harness.Member, wanted stage, r *rand.Rand) string {
	dir := m.Dir + "/member/snap"
	begun := time.Now()
	limit := 4 * time.Second
	if wanted == stageAny {
		limit = time.Duration(r.Intn(800)) * time.Millisecond
	}
	complete := false
	for time.Since(begun) < limit {
		files, _ := os.ReadDir(dir)
		partial, whole := false, false
		for _, file := range files {
			name := file.Name()
			whole = whole || strings.HasSuffix(name, ".snap.db")
			partial = partial || strings.HasPrefix(name, "tmp") || strings.HasSuffix(name, ".tmp")
		}
		complete = complete || whole
		switch {
		case wanted == stagePartial && partial:
			m.Kill()
			return "while the database arrives"
		case wanted == stageComplete && whole:
			m.Kill()
			return "when the database has arrived"
		case wanted == stageRenamed && complete && !whole:
			m.Kill()
			return "when the database is in place"
		}
		time.Sleep(200 * time.Microsecond)
	}
	m.Kill()
	return "at any time"
}
