package cluster

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/measure"
)

// TestHalfOpenPeerConnectionsAreReplaced makes all connections of a member half-open, as when a router drops their
// state: no data arrives, and neither side is notified. Both products detect this and reconnect. The pinned etcd 3.6
// does not, because its streams have no read timeout, but Quorate members then reach it over other connections.
func TestHalfOpenPeerConnectionsAreReplaced(t *testing.T) {
	harness.Parallel(t)
	clusters.EachMix(t, deadConnections, "QQQ", "QEQ", "Q6Q")
}

func deadConnections(t *testing.T, m clusters.Mix) {
	c := harness.LaunchCluster(t, true, m.Kinds())
	for _, victim := range c.Members[:2] {
		for _, leader := range c.Members[:2] {
			c.MoveLeader(leader)
			c.Settle()
			c.Net.Deaden(victim)
			begun := time.Now()
			fixture.WriteThrough(t, c.Others(victim)[1])
			others := time.Since(begun)
			fixture.WriteThrough(t, victim)
			t.Logf("evidence: %s: %s is deaf, %s leads: the others write after %s, it does after %s", m,
				victim.Name+" "+victim.Kind.String(), leader.Name, measure.RoundMillis(others), measure.RoundMillis(time.Since(begun)))
			c.Agree(3)
		}
	}
}

// TestHeldWritesAvoidDeadStream makes the connections of a follower half-open, so that it loses its leader and holds a
// burst of writes. It sends them when it hears the leader again, and all must arrive. A follower of etcd 3.7 is left
// out: it redials by itself, so it can hear a leader of either product before that leader has redialed.
func TestHeldWritesAvoidDeadStream(t *testing.T) {
	harness.Parallel(t)
	for _, members := range []clusters.Mix{"Q6Q", "EQE", "QQQ"} {
		t.Run(string(members), func(t *testing.T) {
			harness.Parallel(t)
			c := harness.LaunchCluster(t, true, members.Kinds())
			leader, follower := c.Members[0], c.Members[1]
			c.MoveLeader(leader)
			c.Settle()
			// etcd's client could repeat a write.
			conn := expect.ResultOf(follower.Dial())(t)
			defer conn.Close()
			stalls := harness.WatchStalls(t)
			c.Net.Deaden(follower)
			fixture.WriteThrough(t, leader)
			time.Sleep(4500 * time.Millisecond)
			results := make(chan error, 200)
			for range cap(results) {
				go func() {
					_, err := pb.NewKVClient(conn).Put(t.Context(), &pb.PutRequest{Key: []byte("held")})
					results <- err
				}()
			}
			for range cap(results) {
				if err := <-results; err != nil {
					stalls.Timing().Fatalf("a write failed: %v", err)
				}
			}
		})
	}
}

// TestBrokenSnapshotTransferRestarts breaks the connection during a snapshot transfer. The partial file must be
// removed, and the next snapshot must bring the member up to date.
func TestBrokenSnapshotTransferRestarts(t *testing.T) {
	harness.Parallel(t)
	clusters.EachMix(t, func(t *testing.T, m clusters.Mix) {
		c, lagging, leader, before := startPartialSnapshot(t, m)
		c.Net.Isolate(lagging, harness.Link{Cut: true})
		expect.Eventually(t, "the partial snapshot is removed", func() bool { return len(partialSnapshots(lagging)) == 0 })
		c.Net.Heal()
		requireCaughtUp(t, c, lagging, before)
		t.Logf("evidence: %s: a snapshot from %s to %s was cut, and another came", m, leader.Kind, lagging.Kind)
	}, "QQE", "EQQ")
}

// TestNewSnapshotOvertakesStuckTransfer lets a new leader send a snapshot while the transfer from the old leader is
// stuck, and then resumes the stuck transfer.
func TestNewSnapshotOvertakesStuckTransfer(t *testing.T) {
	harness.Parallel(t)
	clusters.EachMix(t, func(t *testing.T, m clusters.Mix) {
		c, lagging, leader, before := startPartialSnapshot(t, m)
		c.Net.Set(leader, lagging, harness.Link{Hold: true})
		next := c.Others(leader, lagging)[0]
		c.MoveLeader(next)
		expect.Eventually(t, "a snapshot from the new leader is installed", func() bool {
			return clusters.SnapshotsInstalled(t, lagging) > before
		})
		c.Net.Heal()
		requireCaughtUp(t, c, lagging, before)
		t.Logf("evidence: %s: one from %s was stuck, one from %s came", m, leader.Kind, next.Kind)
	}, "QEQ", "EQQ")
}

// TestDeposedLeaderEndsSnapshotTransfer moves leadership during a slow transfer. The former leader must close it.
func TestDeposedLeaderEndsSnapshotTransfer(t *testing.T) {
	harness.Parallel(t)
	c, lagging, leader, before := startPartialSnapshot(t, "QQQ")
	c.Net.Set(leader, lagging, harness.Link{Rate: 64 << 10})
	c.MoveLeader(c.Others(leader, lagging)[0])
	fixture.WaitLogged(t, leader, "cancelled sending a database snapshot")
	c.Net.Heal()
	requireCaughtUp(t, c, lagging, before)
}

// largest is a value that brings a put close to the request size limit.
var largest = strings.Repeat("m", 3<<19-100)

// TestMemberOnSlowLinkCatchesUp writes maximum-size values while one member's link is so slow that every queue to it
// fills, and then writes more while that member is down. The writes must not stall, and the member must catch up from
// the log.
func TestMemberOnSlowLinkCatchesUp(t *testing.T) {
	harness.Parallel(t)
	clusters.EachMix(t, slowPeer, "QEQ", "EQQ")
}

func slowPeer(t *testing.T, m clusters.Mix) {
	c := harness.LaunchCluster(t, true, m.Kinds())
	leader, slow := c.Members[0], c.Members[2]
	c.MoveLeader(leader)
	before := clusters.SnapshotsInstalled(t, slow)
	c.Net.Set(leader, slow, harness.Link{Rate: 128 << 10})
	client := c.ClientOf(leader)
	begun := time.Now()
	write := func() {
		for i := range 60 {
			fixture.PutKey(t, client, fmt.Sprint("large/", i%7), largest)
		}
	}
	write()
	took := time.Since(begun)
	revision := func(m *harness.Member) int64 {
		status, err := m.Status()
		if err != nil {
			t.Fatal(err)
		}
		return status.Header.Revision
	}
	behind := revision(leader) - revision(slow)
	if behind < 30 {
		harness.Timing(t).Errorf("the slow member is behind by only %d of 60 writes", behind)
	}
	_, peak, err := leader.Memory()
	if err != nil {
		t.Fatal(err)
	}
	c.Net.Heal()
	c.Agree(10)
	harness.MustStop(t, slow)
	write()
	c.Start(slow)
	c.Agree(10)
	if clusters.SnapshotsInstalled(t, slow) != before {
		t.Error("the slow member caught up from a snapshot instead of the log")
	}
	t.Logf("evidence: %s: 60 writes of 1.5 MB in %s beside a slow member, which was %d behind; %s had %d MiB",
		m, measure.RoundMillis(took), behind, leader.Kind, peak)
}

// startPartialSnapshot makes the first member send a snapshot to the last member, and returns when a part has arrived.
func startPartialSnapshot(t *testing.T, m clusters.Mix) (c *harness.Cluster, lagging, leader *harness.Member, before int) {
	t.Helper()
	c = harness.LaunchCluster(t, true, m.Kinds(), clusters.LagFlags...)
	leader, lagging = c.Members[0], c.Members[len(c.Members)-1]
	client := c.ClientOf(leader)
	for i := range 40 {
		fixture.PutKey(t, client, fmt.Sprint("large/", i), strings.Repeat("l", 400_000))
	}
	restartAsLeader(t, c, leader)
	before = clusters.SnapshotsInstalled(t, lagging)
	lagging.Kill()
	clusters.FillLog(t, c, leader, clusters.LagEntries)
	c.Net.Set(leader, lagging, harness.Link{Rate: 4 << 20})
	if err := lagging.Spawn(); err != nil {
		t.Fatal(err)
	}
	expect.Eventually(t, "part of a snapshot has arrived", func() bool { return len(partialSnapshots(lagging)) > 0 })
	return c, lagging, leader, before
}

// requireCaughtUp requires that a member has caught up by a snapshot, and that no partial snapshot files remain.
func requireCaughtUp(t *testing.T, c *harness.Cluster, lagging *harness.Member, before int) {
	t.Helper()
	if err := lagging.WaitReady(30 * time.Second); err != nil {
		t.Fatal(err)
	}
	c.Agree(10)
	if clusters.SnapshotsInstalled(t, lagging) == before {
		t.Error("no snapshot was installed")
	}
	expect.Eventually(t, "no partial snapshot remains", func() bool { return len(partialSnapshots(lagging)) == 0 })
	clusters.RestartAll(t, c)
}

// partialSnapshots lists the temporary files of the snapshots that a member is receiving.
func partialSnapshots(m *harness.Member) []string {
	found, _ := filepath.Glob(m.Dir + "/member/snap/tmp*")
	return found
}
