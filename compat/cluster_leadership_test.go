package compat

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
)

// TestClusterLeaderPriority runs a preferred member, an etcd member and a member that is never to lead. When the last
// one alone has the newest write, it must be elected, and then pass leadership on.
func TestClusterLeaderPriority(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, false, mix("QEQ").kinds())
	preferred, etcd, small := c.Members[0], c.Members[1], c.Members[2]
	preferred.Flags = []string{"--leader-priority=5"}
	small.Env = []string{"ETCD_LEADER_PRIORITY=never"}
	leads := func(m *harness.Member) {
		t.Helper()
		eventually(t, m.Name+" leads", func() bool { return harness.FindLeader(c.Running()) == m })
	}
	c.Start(preferred, small)
	leads(preferred)
	c.Start(etcd)
	c.Settle()
	etcd.Kill()
	writeThrough(t, preferred)
	const transfers = "quorate_leader_priority_transfers_total"
	before := scrape(small)[transfers]
	preferred.Kill()
	c.Start(etcd)
	leads(etcd)
	if after := scrape(small)[transfers]; after <= before {
		t.Errorf("%s is still %v", transfers, after)
	}
	waitLogged(t, small, "another member has a higher priority; transferring leadership")
	c.Start(preferred)
	c.Settle()
	awaitStatus(t, etcd, "priorities", func(s clusterStatus) bool {
		var priorities []string
		for _, m := range s.Members {
			priorities = append(priorities, m.Priority)
		}
		return slices.Equal(priorities, []string{"5", "0", "never"})
	})
}

// clusterStatus is the output of `ctl cluster status -w json`, with the exit code and stderr.
type clusterStatus struct {
	HasQuorum       bool
	Leader          string
	Voters, MayFail int
	Members         []struct {
		ID, Name, Role, State, Priority string
		Lag                             *int
		Disk, Network                   *struct{ Seconds float64 }
	}
	code   int
	stderr string
}

// states lists the states of the members, which are sorted by name.
func (s clusterStatus) states() string {
	var states []string
	for _, m := range s.Members {
		states = append(states, m.State)
	}
	return strings.Join(states, ", ")
}

// awaitStatus runs `ctl cluster status` against one member until its result is accepted.
func awaitStatus(t *testing.T, m *harness.Member, what string, accept func(clusterStatus) bool, flags ...string) {
	t.Helper()
	if len(flags) == 0 {
		flags = []string{"--endpoints=" + m.Endpoint()}
	}
	args := append([]string{"ctl", "cluster", "status", "-w=json", "--command-timeout=2s"}, flags...)
	eventually(t, "the status shows "+what, func() bool {
		cmd := exec.CommandContext(t.Context(), ownTools(t).Ours, args...)
		var stderr bytes.Buffer
		cmd.Env, cmd.Stderr = harness.CleanEnv(), &stderr
		out, _ := cmd.Output()
		s := clusterStatus{code: cmd.ProcessState.ExitCode(), stderr: stderr.String()}
		t.Logf("exit code %d: %s%s", s.code, out, s.stderr)
		if s.code != 2 {
			if err := json.Unmarshal(out, &s); err != nil {
				t.Fatal(err)
			}
			if s.HasQuorum != (s.code == 0) {
				t.Fatal("the exit code contradicts the output")
			}
		}
		return accept(s)
	})
}

// TestCtlClusterStatus follows a mixed cluster from full health to the loss of its quorum.
func TestCtlClusterStatus(t *testing.T) {
	t.Parallel()
	c := harness.LaunchCluster(t, false, mix("EQQ").kinds(), "--strict-reconfig-check=false")
	etcd, ours, victim := c.Members[0], c.Members[1], c.Members[2]
	c.Join(harness.Ours, true)
	awaitStatus(t, etcd, "a healthy cluster", func(s clusterStatus) bool {
		if s.states() != "healthy, healthy, healthy, healthy" {
			return false
		}
		for _, m := range s.Members {
			if m.Lag == nil || *m.Lag != 0 || m.Disk == nil || (m.Role == "leader") != (m.ID == s.Leader) {
				return false
			}
		}
		return s.Leader == fmt.Sprintf("%x", c.MustID(c.WaitLeader())) && s.Voters == 3 && s.MayFail == 1 &&
			s.Members[3].Role == "learner" && s.Members[1].Network != nil
	})
	paused(t, victim, func() {
		awaitStatus(t, ours, "a hung member", func(s clusterStatus) bool {
			return s.states() == "healthy, healthy, unreachable, healthy" && s.HasQuorum && s.MayFail == 0 &&
				s.Members[2].Lag == nil && s.Members[2].Disk == nil
		})
	})
	c.Change(func(ctx context.Context, client *clientv3.Client) error {
		_, err := client.MemberAdd(ctx, []string{local("http", harness.FreePort())})
		return err
	})
	victim.Kill()
	awaitStatus(t, ours, "no quorum", func(s clusterStatus) bool {
		return strings.HasPrefix(s.states(), "unstarted, no leader, no leader, unreachable") && s.code == 1 &&
			s.Voters == 4 && s.Leader == ""
	})
	awaitStatus(t, victim, "nothing", func(s clusterStatus) bool {
		return s.code == 2 && strings.Contains(s.stderr, "cannot read the member list")
	})
}

// TestCtlClusterStatusWithUsers reads the status and the metrics over TLS, as a user without the root role.
func TestCtlClusterStatusWithUsers(t *testing.T) {
	t.Parallel()
	for _, kind := range mix("EQ").kinds() {
		s, flags := withUserCertificates(t)
		secure := local("https", harness.FreePort())
		m := harness.Prepare(t, kind, flags...)
		m.Flags = append(m.Flags, "--listen-client-urls="+m.ClientURL()+","+secure, "--advertise-client-urls="+secure)
		harness.MustStart(t, m)
		for _, line := range []string{"user add root:pw", "user grant-role root root", "user add bob:pw", "auth enable"} {
			if _, err := m.Etcdctl(strings.Fields(line)...); err != nil {
				t.Fatal(err)
			}
		}
		m.Root = "pw"
		awaitStatus(t, m, "a single member", func(s clusterStatus) bool {
			return s.HasQuorum && s.states() == "healthy" && s.Members[0].Disk != nil
		}, append(s.ctlFlags("cn-ann"), "--endpoints="+secure, "--user=bob:pw")...)
	}
}
