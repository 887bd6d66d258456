package cluster

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// changedSettings has another value for each consensus, lease and size setting that both products have.
var changedSettings = []string{
	"--heartbeat-interval=50", "--election-timeout=2000", "--pre-vote=false", "--initial-election-tick-advance=false",
	"--strict-reconfig-check=false", "--max-learners=3", "--snapshot-count=50", "--snapshot-catchup-entries=20",
	"--feature-gates=LeaseCheckpoint=true,LeaseCheckpointPersist=true", "--auth-token-ttl=7",
	"--quota-backend-bytes=500000000", "--max-request-bytes=4000000", "--max-txn-ops=512", "--max-wals=1",
	"--max-snapshots=1", "--backend-batch-limit=7", "--backend-batch-interval=20ms", "--compaction-batch-limit=3",
}

// changedOwnSettings is the same for the settings that only Quorate has.
var changedOwnSettings = []string{"--auto-move-leader=false", "--leader-priority=5", "--memory-limit=256MiB"}

// restartWith restarts a member with additional flags.
func restartWith(t *testing.T, c *harness.Cluster, m *harness.Member, flags ...string) {
	t.Helper()
	harness.MustStop(t, m)
	m.Flags = slices.Concat(m.Flags, flags)
	c.Start(m)
}

// TestSettingsChangeMemberByMember changes settings on one member at a time under load: all of them at once, or in a
// full-size run one after the other.
func TestSettingsChangeMemberByMember(t *testing.T) {
	harness.Parallel(t)
	clusters.EachMix(t, func(t *testing.T, mix clusters.Mix) {
		c := harness.LaunchCluster(t, false, mix.Kinds())
		l := expect.ResultOf(harness.NewLoad(harness.Endpoints(c.Running())))(t)
		// With all its checks and these settings, etcd applies more slowly than the other two members commit. It could
		// not finish its start under the full load, and promise 12 does not cover it.
		if !harness.Full() || slices.Contains(mix.Kinds(), harness.Real) {
			l.IdlePace = clusters.IdlePace
		}
		l.Start(3, harness.Seed(t))
		all := slices.Concat(changedSettings, changedOwnSettings)
		together := len(all)
		if harness.Full() {
			together = 1
		}
		for flags := range slices.Chunk(all, together) {
			for _, m := range c.Members {
				restartWith(t, c, m, slices.DeleteFunc(slices.Clone(flags), func(flag string) bool {
					return m.Kind != harness.Ours && slices.Contains(changedOwnSettings, flag)
				})...)
				clusters.Progress(t, l, 100)
				if slices.Contains(flags, "--max-request-bytes=4000000") {
					putAboveDefaultLimit(t, c, m)
				}
			}
		}
		clusters.Finish(t, c, l, 10)
	}, "QQQ", "QEQ", "EQQ")
}

// putAboveDefaultLimit writes a value that members with the default limit would not propose, but must apply.
func putAboveDefaultLimit(t *testing.T, c *harness.Cluster, m *harness.Member) {
	t.Helper()
	fixture.WriteThrough(t, m)
	fixture.PutKey(t, c.ClientOf(m), "large", largest+largest[:100_000])
}

// TestWriteBeyondOwnQuota sends a write that exceeds the quota of another member, which must still apply it.
func TestWriteBeyondOwnQuota(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, clusters.Mix("QQE").Kinds())
	strict := c.Members[0]
	restartWith(t, c, strict, "--quota-backend-bytes=1000000")
	c.MoveLeader(c.Members[1])
	client := c.ClientOf(c.Members[1])
	fixture.PutKey(t, client, "large", largest)
	expect.Eventually(t, "the alarm is raised", func() bool {
		listed, err := client.AlarmList(t.Context())
		return err == nil && len(listed.Alarms) == 1
	})
	for _, m := range c.Members {
		if read := expect.ResultOf(c.ClientOf(m).Get(t.Context(), "large"))(t); read.Count != 1 {
			t.Errorf("%s lacks the write", m.Name)
		}
	}
}

// TestNewMemberKeepsTTLOfOldGrant lets a member with a minimum TTL of 60 s join after etcd has granted a shorter lease.
func TestNewMemberKeepsTTLOfOldGrant(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, clusters.Mix("E").Kinds())
	first := c.Members[0]
	lease := expect.ResultOf(c.ClientOf(first).Grant(t.Context(), 50))(t)
	changeInPlace(t, c, first, harness.Ours)
	c.Flags = append(c.Flags, "--election-timeout=40000")
	added := c.Join(harness.Ours, false)
	c.MoveLeader(added)
	if renewed := expect.ResultOf(c.ClientOf(added).KeepAliveOnce(t.Context(), lease.ID))(t); renewed.TTL != lease.TTL {
		t.Errorf("granted for %d s, and renewed for %d s", lease.TTL, renewed.TTL)
	}
}

// TestNewEtcdMemberSeesItsPublication adds etcd members. One whose snapshot contains its own entry waits for a timeout.
func TestNewEtcdMemberSeesItsPublication(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, clusters.Mix("Q").Kinds(), "--max-learners=4", "--strict-reconfig-check=false")
	for range 4 {
		if added := c.JoinThrough(c.Members[:1], harness.Real, true); strings.Contains(added.Log(), "failed to publish") {
			t.Errorf("%s has published itself twice", added.Name)
		}
	}
}

// TestProposerDecidesLeaseTTL grants leases through members with different minimum TTLs. Each member then leads, and
// must know the TTLs that the clients were told.
func TestProposerDecidesLeaseTTL(t *testing.T) {
	harness.Parallel(t)
	// An election timeout of 40 s gives a minimum of 60 s.
	const asked, raised = 50, 60
	c := harness.LaunchCluster(t, false, clusters.Mix("QQQ").Kinds())
	restartWith(t, c, c.Members[0], "--election-timeout=40000")
	for i, expected := range []int64{raised, asked} {
		lease := expect.ResultOf(c.ClientOf(c.Members[i]).Grant(t.Context(), asked))(t)
		for _, leader := range c.Members {
			c.MoveLeader(leader)
			renewed := expect.ResultOf(c.ClientOf(leader).KeepAliveOnce(t.Context(), lease.ID))(t)
			if lease.TTL != expected || renewed.TTL != expected {
				t.Errorf("granted for %d s, and renewed by %s for %d s; expected %d s", lease.TTL, leader.Name, renewed.TTL, expected)
			}
		}
	}
}

// TestLearnerBeyondOwnLimit adds a learner through the only member whose limit allows it. If that member runs etcd,
// its entry has no limit, so the others refuse the learner until it starts.
func TestLearnerBeyondOwnLimit(t *testing.T) {
	harness.Parallel(t)
	for _, mix := range []clusters.Mix{"QQQ", "EQQ"} {
		t.Run(string(mix), func(t *testing.T) {
			harness.Parallel(t)
			c := harness.LaunchCluster(t, false, mix.Kinds(), "--strict-reconfig-check=false")
			generous, strict := c.Members[0], c.Members[1]
			for _, m := range c.Others(generous) {
				restartWith(t, c, m, "--max-learners=0")
			}
			c.MoveLeader(generous)
			url := fmt.Sprint("unix://", strict.Name, ":1")
			if _, err := c.ClientOf(strict).MemberAddAsLearner(t.Context(), []string{url}); !errors.Is(err, rpctypes.ErrTooManyLearners) {
				t.Errorf("a member that allows no learner answered %v", err)
			}
			c.Agree(1)
			learner := c.JoinThrough([]*harness.Member{generous}, harness.Ours, true)
			c.Settle()
			c.MoveLeader(strict)
			c.Promote(learner)
			c.Agree(1)
			clusters.RestartAll(t, c)
		})
	}
}

// TestRefusedLearnerStaysRefused lets a member with a higher limit join after etcd has proposed a learner too many.
func TestRefusedLearnerStaysRefused(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, clusters.Mix("E").Kinds())
	first := c.Members[0]
	restartWith(t, c, first, "--max-learners=0")
	if _, err := c.ClientOf(first).MemberAddAsLearner(t.Context(), []string{"unix://refused:1"}); !errors.Is(err, rpctypes.ErrTooManyLearners) {
		t.Fatalf("a member that allows no learner answered %v", err)
	}
	changeInPlace(t, c, first, harness.Ours)
	c.Join(harness.Ours, false)
	c.Agree(1)
}
