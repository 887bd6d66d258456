package ctl

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/observe"
)

// shrink runs `ctl cluster shrink` against one member, and returns all of its output.
func shrink(t *testing.T, m *harness.Member, args ...string) (string, error) {
	t.Helper()
	args = append([]string{"ctl", "cluster", "shrink", "--endpoints=" + m.Endpoint()}, args...)
	cmd := exec.CommandContext(t.Context(), fixture.OwnTools(t).Ours, args...)
	cmd.Env = harness.CleanEnv()
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// TestCtlClusterWithStalledDisks stalls the followers of an idle cluster, one after the other. They still answer
// heartbeats and status requests. A NOSPACE alarm is active throughout, and must not affect the verdicts.
func TestCtlClusterWithStalledDisks(t *testing.T) {
	harness.Parallel(t)
	c := harness.NewCluster(t, false, clusters.Mix("QQQ").Kinds())
	var disks []*harness.Disk
	for _, m := range c.Members {
		disk, err := harness.AttachDisk(m, fixture.OwnTools(t).Ours)
		if err != nil {
			t.Fatal(err)
		}
		disks = append(disks, disk)
	}
	stall := func(member int) {
		t.Helper()
		if err := disks[member].SetSyncTime(harness.Stalled); err != nil {
			t.Fatal(err)
		}
	}
	c.Start(c.Members...)
	leader := c.Members[0]
	c.MoveLeader(leader)
	alarm := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: c.MustID(leader), Alarm: pb.AlarmType_NOSPACE}
	if _, err := pb.NewMaintenanceClient(c.ClientOf(leader).ActiveConnection()).Alarm(t.Context(), alarm); err != nil {
		t.Fatal(err)
	}
	observe.AwaitStatus(t, leader, "a healthy cluster", func(s observe.ClusterStatus) bool { return s.MayFail == 1 })

	stall(2)
	observe.AwaitStatus(t, leader, "one stalled member", func(s observe.ClusterStatus) bool {
		if s.Code == 0 && s.Members[2].State == "healthy" {
			t.Fatal("the stalled member counts as healthy")
		}
		return s.States() == "healthy, healthy, not serving" && s.HasQuorum && s.MayFail == 0
	})
	expect.Eventually(t, "shrink names the stalled member", func() bool {
		out, err := shrink(t, leader, "m2", "--wait=0s", "--command-timeout=2s")
		if err == nil || strings.Contains(out, "removed") {
			t.Fatalf("shrink removed a member that the quorum needs: %s", out)
		}
		t.Log(out)
		return strings.Contains(out, "would cost the quorum") && strings.Contains(out, `"m3"`)
	})

	stall(1)
	observe.AwaitStatus(t, leader, "no quorum", func(s observe.ClusterStatus) bool {
		if s.HasQuorum {
			t.Fatal("a cluster that cannot commit has a quorum")
		}
		return s.Code == 1
	})
}

// TestCtlClusterShrinkFollowsPriorities removes the leader, which is also the only endpoint. Either of the other
// members is the witness once, so that no order of the members gives the right successor by chance.
func TestCtlClusterShrinkFollowsPriorities(t *testing.T) {
	harness.Parallel(t)
	for name, position := range map[string]int{"m2": 1, "m3": 2} {
		t.Run(name, func(t *testing.T) {
			harness.Parallel(t)
			c := harness.NewCluster(t, false, clusters.Mix("QQQ").Kinds(), "--strict-reconfig-check=false")
			leaving, witness, standby := c.Members[0], c.Members[position], c.Members[3-position]
			witness.Env = []string{"ETCD_LEADER_PRIORITY=never"}
			c.Start(c.Members...)
			c.MoveLeader(leaving)
			observe.AwaitStatus(t, leaving, "a healthy cluster", func(s observe.ClusterStatus) bool { return s.MayFail == 1 })
			out, err := shrink(t, leaving, "m1", "m9", "--wait=1m")
			if err != nil || !strings.HasSuffix(out, "No member has this name or host: \"m9\"\n") ||
				!strings.Contains(out, `"m1" removed`) || strings.Contains(out, `to "`+witness.Name) {
				t.Fatalf("shrink returned %v: %s", err, out)
			}
			expect.Eventually(t, "the standby leads", func() bool { return harness.FindLeader(c.Others(leaving)) == standby })
		})
	}
}

// TestCtlClusterShowsTheBackup gives one member a store that works, and the other two one that does not. The problem
// is shown, but changes no verdict.
func TestCtlClusterShowsTheBackup(t *testing.T) {
	harness.Parallel(t)
	c := harness.NewCluster(t, false, clusters.Mix("QQQ").Kinds(), "--strict-reconfig-check=false")
	working := c.Members[0]
	working.Env = []string{"ETCD_BACKUP_TO=file://" + t.TempDir(), "ETCD_BACKUP_VERIFY_INTERVAL=1h"}
	for _, m := range c.Others(working) {
		m.Env = []string{"ETCD_BACKUP_TO=file://" + os.DevNull + "/store"}
	}
	c.Start(c.Members...)
	wanted := []string{
		fmt.Sprintf("Backup: member %x uploads to timeline ", c.MustID(working)), "Restorable up to ", "Verified ",
		fmt.Sprintf("\nBackup problem: upload fails on member %x;", c.MustID(c.Members[1])), "Healthy voters: 3 of 3.",
	}
	expect.Eventually(t, "the status shows the backup and its problem", func() bool {
		cmd := exec.CommandContext(t.Context(), fixture.OwnTools(t).Ours, "ctl", "cluster", "status", "--endpoints="+working.Endpoint())
		cmd.Env = harness.CleanEnv()
		out, err := cmd.CombinedOutput()
		t.Logf("%s", out)
		return err == nil && !slices.ContainsFunc(wanted, func(part string) bool { return !strings.Contains(string(out), part) })
	})
	if out, err := shrink(t, working, "m3", "--wait=1m"); err != nil || !strings.Contains(out, `"m3" removed`) {
		t.Errorf("shrink returned %v: %s", err, out)
	}
}
