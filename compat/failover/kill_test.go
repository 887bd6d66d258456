package failover

import (
	"slices"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/measure"
)

// TestLeaderKillsLoseNoWrite repeatedly kills the leader under load. A new leader must be elected soon, no acknowledged
// write may be lost, the application's watch must have no gap, and all members must agree.
func TestLeaderKillsLoseNoWrite(t *testing.T) {
	harness.Parallel(t)
	rounds := harness.Scaled(t, "kills", 3, 100)
	clusters.EachMix(t, func(t *testing.T, m clusters.Mix) { leaderKills(t, m, rounds) }, "QQQ")
}

// TestLeaseExtensionAfterLeaderKill checks that an early election does not make leases expire sooner than with etcd,
// which waits an election timeout for the leader and then extends each lease by another one.
func TestLeaseExtensionAfterLeaderKill(t *testing.T) {
	harness.Parallel(t)
	for _, members := range []clusters.Mix{"QQQ", "EEE"} {
		t.Run(string(members), func(t *testing.T) {
			harness.Parallel(t)
			const ttl, electionSeconds = 600, 4
			c := harness.LaunchCluster(t, false, members.Kinds(), "--election-timeout=4000")
			leader := c.WaitLeader()
			others := c.Others(leader)
			lease := expect.ResultOf(c.ClientOf(leader).Grant(t.Context(), ttl))(t).ID
			c.Settle()
			killed := time.Now()
			leader.Kill()
			newLeader(t, c, others, killed)
			client := c.ClientOf(others[0])
			expect.ResultOf(client.Put(t.Context(), "key", "in the new term"))(t)
			if members == "QQQ" { // in etcd, a renewal ends the extension
				expect.ResultOf(client.KeepAliveOnce(t.Context(), lease))(t)
			}
			left := expect.ResultOf(client.TimeToLive(t.Context(), lease))(t).TTL
			extension := time.Since(killed).Seconds() + float64(left-ttl)
			// The TTL is rounded down, and the election timeout counts from the last heartbeat.
			if want := 2*electionSeconds - 2.0; extension < want {
				t.Errorf("the lease expires its TTL plus %.1f s after the kill, want at least %.0f s", extension, want)
			}
		})
	}
}

func leaderKills(t *testing.T, m clusters.Mix, rounds int) {
	seed := harness.Seed(t)
	c := harness.LaunchCluster(t, false, m.Kinds(), "--snapshot-count=1000")
	l := clusters.StartPatientLoad(t, c, 6, seed, time.Minute) // one request may span several kills
	var elections, silences []time.Duration
	for round := range rounds {
		clusters.Progress(t, l, 200)
		leader := c.WaitLeader()
		others := c.Others(leader)
		begun := time.Now()
		leader.Kill()
		elections = append(elections, newLeader(t, c, others, begun))
		clusters.Progress(t, l, 100)
		silences = append(silences, time.Since(begun))
		c.Start(leader)
		if t.Failed() {
			t.Fatalf("in round %d", round)
		}
	}
	clusters.Finish(t, c, l, 100)
	slices.Sort(elections)
	slices.Sort(silences)
	late := 0
	for _, took := range elections {
		if took > 2*harness.ElectionTimeout {
			late++
		}
	}
	t.Logf("evidence: %s: %d leaders killed; the next one led after %s (median), %s (longest); %d took "+
		"longer than two election timeouts; 100 more writes were answered after %s (median), %s (longest)",
		m, rounds, measure.RoundMillis(measure.Median(elections)), measure.RoundMillis(elections[len(elections)-1]), late,
		measure.RoundMillis(measure.Median(silences)), measure.RoundMillis(silences[len(silences)-1]))
	// In either product, two members that campaign at the same moment split the vote. A few elections on a busy machine
	// therefore prove nothing, and only longer runs are judged.
	if rounds >= 20 && late*20 > rounds {
		harness.Timing(t).Errorf("%d of %d elections took longer than two election timeouts: %v", late, rounds, elections)
	}
}

// newLeader waits until one of the members is the leader, and returns the time since begun.
func newLeader(t *testing.T, c *harness.Cluster, members []*harness.Member, begun time.Time) time.Duration {
	t.Helper()
	c.WaitLeader(members...)
	return time.Since(begun)
}
