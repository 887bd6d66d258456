package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/bbolt"
	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/datadir"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/httpcall"
	"quorate/compat/internal/observe"
)

// TestCluster34IsRefused tries every way of bringing Quorate into a cluster of etcd 3.4, whose members crash on
// its log entries. All are refused with the directory unchanged, except starting Quorate on all members.
func TestCluster34IsRefused(t *testing.T) {
	harness.Parallel(t)
	count := harness.Draw(t, 1, "--snapshot-count=100000", "--snapshot-count=40")[0]
	c := harness.LaunchCluster(t, false, clusters.Mix("444").Kinds(), count, "--strict-reconfig-check=false")
	clusters.FillLog(t, c, c.Members[0], 100)
	for _, m := range c.Members {
		fixture.WaitLogged(t, m, "enabled capabilities for version 3.4")
	}

	// One member is replaced while the others run.
	last := c.Members[2]
	harness.MustStop(t, last)
	before := spawnOurs(t, last)
	refusedUnchanged(t, last, before)
	c.Start(last)

	refusedAsLearner(t, c)

	// Two members are a quorum, but the third may come back as etcd 3.4, and here it does.
	revision := clusters.PutThroughAll(t, c)
	history := historyOf(t, last, revision)
	for _, m := range c.Members {
		harness.MustStop(t, m)
	}
	waiting := map[*harness.Member]string{}
	for _, m := range c.Others(last) {
		waiting[m] = spawnOurs(t, m)
		fixture.WaitLogged(t, m, "waiting for members that may still be etcd 3.4")
	}
	if err := last.Spawn(); err != nil {
		t.Fatal(err)
	}
	for m, before := range waiting {
		refusedUnchanged(t, m, before)
	}
	last.Kill()

	for _, m := range c.Members {
		m.Kind = harness.Ours
	}
	c.Start(c.Members...)
	if after := historyOf(t, last, revision); after != history {
		t.Errorf("the history differs\n%s", expect.Differences(history, after))
	}
	clusters.PutThroughAll(t, c)
	c.Agree(10)
	// From now on a quorum is enough for a start.
	for _, m := range c.Members {
		observe.WaitVersions(t, m, "3.7.0", "3.7.0")
	}
	for _, m := range c.Members {
		harness.MustStop(t, m)
	}
	c.Start(c.Others(last)...)
}

// TestCluster34BootstrapIsRefused founds a cluster with two members of etcd 3.4. If Quorate starts first it cannot
// know their version, and exchanges no messages with them later. If it starts last, it refuses.
func TestCluster34BootstrapIsRefused(t *testing.T) {
	harness.Parallel(t)
	c := harness.NewCluster(t, false, clusters.Mix("44Q").Kinds())
	olds, ours := c.Members[:2], c.Members[2]
	if err := ours.Spawn(); err != nil {
		t.Fatal(err)
	}
	fixture.WaitLogged(t, ours, "serving peer traffic")
	c.Start(olds...)
	fixture.WaitLogged(t, ours, "remote version is too low")
	ours.Kill()
	if err := os.RemoveAll(ours.Dir); err != nil {
		t.Fatal(err)
	}
	if err := ours.Spawn(); err != nil {
		t.Fatal(err)
	}
	fixture.ExpectRefusal(t, ours, "runs etcd 3.4")
	for _, m := range olds {
		fixture.PutKey(t, c.ClientOf(m), "through", m.Name)
	}
}

// spawnOurs starts Quorate on a member's directory, and returns the digests of the files before that.
func spawnOurs(t *testing.T, m *harness.Member) string {
	t.Helper()
	before := datadir.Digests(t, m.Dir)
	m.Kind = harness.Ours
	if err := m.Spawn(); err != nil {
		t.Fatal(err)
	}
	return before
}

// refusedUnchanged expects Quorate to refuse the cluster without changing a file, and switches the member back to etcd
// 3.4.
func refusedUnchanged(t *testing.T, m *harness.Member, before string) {
	t.Helper()
	fixture.ExpectRefusal(t, m, "runs etcd 3.4", "stop all members")
	if after := datadir.Digests(t, m.Dir); after != before {
		t.Errorf("the directory of %s has changed\n%s", m.Name, expect.Differences(before, after))
	}
	m.Kind = harness.Real34
}

func refusedAsLearner(t *testing.T, c *harness.Cluster) {
	t.Helper()
	learner := harness.Prepare(t, harness.Ours)
	learner.Name, learner.Existing = "learner", true
	learner.Initial = c.Members[0].Initial + ",learner=" + learner.PeerURL()
	client := c.Client()
	added, err := client.MemberAddAsLearner(t.Context(), []string{learner.PeerURL()})
	if err != nil {
		t.Fatal(err)
	}
	if err := learner.Spawn(); err != nil {
		t.Fatal(err)
	}
	fixture.ExpectRefusal(t, learner, "runs etcd 3.4", "stop all members")
	if _, err := os.Stat(filepath.Join(learner.Dir, "member")); !os.IsNotExist(err) {
		t.Errorf("the refused learner has left files: %v", err)
	}
	c.Change(func(ctx context.Context, client *clientv3.Client) error {
		_, err := client.MemberRemove(ctx, added.Member.ID)
		if err != nil && strings.Contains(err.Error(), "member not found") {
			return nil // the response to an earlier attempt was lost
		}
		return err
	})
}

func historyOf(t *testing.T, m *harness.Member, revision int64) string {
	t.Helper()
	events, err := m.History(revision)
	if err != nil {
		t.Fatal(err)
	}
	var lines []string
	for _, event := range events {
		lines = append(lines, fmt.Sprint(event))
	}
	return expect.JoinLines(lines)
}

// TestCluster35StaleMembers gives Quorate a database in which a voter is marked as a learner, as some
// releases of 3.5 left it after a promotion. etcd 3.5 takes its members from the v2 store and does not
// notice. Quorate must count the same quorum, on such a directory and after such a snapshot.
func TestCluster35StaleMembers(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, clusters.Mix("555").Kinds(), clusters.LagFlags...)
	leader, ours, voter := c.Members[0], c.Members[1], c.MustID(c.Members[2])
	c.Settle()
	harness.MustStop(t, ours)
	markAsLearner(t, ours, voter)
	ours.Kind = harness.Ours
	c.Start(ours)
	c.Agree(1)

	harness.MustStop(t, leader)
	markAsLearner(t, leader, voter)
	c.Start(leader)
	c.MoveLeader(leader)
	before := clusters.SnapshotsInstalled(t, ours)
	ours.Kill()
	clusters.FillLog(t, c, leader, clusters.LagEntries)
	c.Start(ours)
	c.Agree(1)
	if clusters.SnapshotsInstalled(t, ours) == before {
		harness.Timing(t).Errorf("no snapshot was needed")
	}
}

// TestCluster35V2Keys lets etcd 3.5 send a snapshot with a key of the v2 API, which Quorate would lose.
func TestCluster35V2Keys(t *testing.T) {
	harness.Parallel(t)
	c := harness.NewCluster(t, false, clusters.Mix("55Q").Kinds(), clusters.LagFlags...)
	olds, ours := c.Members[:2], c.Members[2]
	for _, m := range olds {
		m.Flags = append([]string{"--enable-v2"}, clusters.LagFlags...)
	}
	c.Start(olds...)
	if code, err := httpcall.SendV2(olds[0], httpcall.V2Call{Method: "PUT", Path: "/v2/keys/a", Form: "value=1"}); code != 201 {
		t.Fatal(code, err)
	}
	clusters.FillLog(t, c, olds[0], clusters.LagEntries)
	if err := ours.Spawn(); err != nil {
		t.Fatal(err)
	}
	fixture.WaitLogged(t, ours, "it has keys of the v2 API")
	if count := clusters.SnapshotsInstalled(t, ours); count != 0 {
		t.Errorf("%d snapshots were installed", count)
	}
}

// markAsLearner changes a member's row in the database of a stopped member.
func markAsLearner(t *testing.T, m *harness.Member, id uint64) {
	t.Helper()
	db, err := bbolt.Open(harness.DBFile(m.Dir), 0o600, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	err = db.Update(func(tx *bbolt.Tx) error {
		members, key := tx.Bucket([]byte("members")), fmt.Appendf(nil, "%x", id)
		var row map[string]json.RawMessage
		if err := json.Unmarshal(members.Get(key), &row); err != nil {
			return err
		}
		row["isLearner"] = json.RawMessage("true")
		changed, err := json.Marshal(row)
		if err != nil {
			return err
		}
		return members.Put(key, changed)
	})
	if err != nil {
		t.Fatal(err)
	}
}
