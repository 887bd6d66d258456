package cluster

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/observe"
)

// lostLog is the text of etcd's panic after a lost log, which operators search for.
const lostLog = "Was the raft log corrupted, truncated, or lost?"

// TestMemberWithLostDataDirExits restarts a member whose data directory is gone. The member must exit with an
// explanation, the leader must report the loss, and the suggested remedy must work.
func TestMemberWithLostDataDirExits(t *testing.T) {
	harness.Parallel(t)
	for _, m := range []clusters.Mix{"QQQ", "EQE", "QEQ"} {
		t.Run(string(m), func(t *testing.T) {
			harness.Parallel(t)
			c := harness.LaunchCluster(t, false, m.Kinds())
			leader, lost := c.Members[0], c.Members[1]
			c.MoveLeader(leader)
			for range 20 {
				fixture.MustPut(t, c.Client(), "a", "1")
			}
			c.Settle()
			id := c.MustID(lost)
			lost.Kill()
			if err := os.RemoveAll(lost.Dir); err != nil {
				t.Fatal(err)
			}
			lost.Existing = true
			if err := lost.Spawn(); err != nil {
				t.Fatal(err)
			}
			select {
			case <-lost.Exited():
			case <-time.After(harness.StartTimeout):
				t.Fatalf("the member keeps running although its WAL is lost:\n%s", lost.LogTail(20))
			}
			if lost.ExitCode() == 0 || !strings.Contains(lost.LastLog(), lostLog) {
				t.Errorf("%s: %s\n%s", lost.Kind, lost.ExitText(), lost.LogTail(5))
			}
			if leader.Kind == harness.Ours && lost.Kind == harness.Ours {
				// On a busy machine, another member may be the leader by now.
				expect.Eventually(t, "the leader counts and logs the lost WAL", func() bool {
					return slices.ContainsFunc(c.Others(lost), func(m *harness.Member) bool {
						return m.Kind == harness.Ours && observe.Scrape(m)["quorate_peer_logs_lost_total"] == 1 &&
							strings.Contains(m.Log(), "a member's log lacks entries that it has acknowledged")
					})
				})
			}
			c.Change(func(ctx context.Context, client *clientv3.Client) error {
				_, err := client.MemberRemove(ctx, id)
				return err
			})
			c.Members = c.Others(lost)
			c.Join(lost.Kind, false)
			c.Agree(3)
		})
	}
}

// TestDatabaseOfAnotherClusterIsRefused copies a restored database over an old one. etcd applies the old log to that
// database, and crashes or serves invalid data. Quorate must report the mismatch and change nothing.
func TestDatabaseOfAnotherClusterIsRefused(t *testing.T) {
	harness.Parallel(t)
	tools, err := harness.LoadTools()
	if err != nil {
		t.Fatal(err)
	}
	m := harness.Launch(t, harness.Ours)
	client := m.Client()
	defer client.Close()
	for range 5 {
		fixture.MustPut(t, client, "a", "1")
	}
	dir := t.TempDir()
	file, restored := filepath.Join(dir, "snapshot"), filepath.Join(dir, "restored")
	if out, err := m.Etcdctl("snapshot", "save", file); err != nil {
		t.Fatal(out, err)
	}
	fixture.MustPut(t, client, "a", "2")
	harness.MustStop(t, m)
	url := "http://127.0.0.1:1"
	restore := exec.Command(tools.Etcdutl, "snapshot", "restore", file, "--data-dir="+restored,
		"--initial-cluster=default="+url, "--initial-advertise-peer-urls="+url)
	if out, err := restore.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	text, err := os.ReadFile(harness.DBFile(restored))
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(harness.DBFile(m.Dir), text, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := m.Spawn(); err != nil {
		t.Fatal(err)
	}
	select {
	case <-m.Exited():
	case <-time.After(harness.StartTimeout):
		t.Fatal("the member is running on the database of another cluster")
	}
	if !strings.Contains(m.LastLog(), "belongs to another cluster than the log") {
		t.Errorf("%s\n%s", m.ExitText(), m.LogTail(5))
	}
	if after, err := os.ReadFile(harness.DBFile(m.Dir)); err != nil || string(after) != string(text) {
		t.Error("the database was changed", err)
	}
}
