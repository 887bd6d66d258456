package failover

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/restarts"
)

// The links are delayed, so that forwarded writes are in flight while the leadership is transferred.
func TestRestartPlannedStopFailsNoRequest(t *testing.T) {
	harness.Parallel(t)
	c := restarts.Launch(t, "QQQ", 10*time.Millisecond)
	for range 2 {
		l := c.StartLoad(t, c.Members, restarts.Timeout)
		c.RestartLeader(t, l, false)
		l.Wait().ExpectNoFailures(t)
	}
	c.CheckWrites(t)
}

// The followers forward their writes to the leader, and must repeat exactly those that died with it.
func TestRestartKillFailsNoRequestOnSurvivors(t *testing.T) {
	harness.Parallel(t)
	c := restarts.Launch(t, "QQQ", 0)
	for range 2 {
		l := c.StartLoad(t, c.Others(c.WaitLeader()), restarts.Timeout)
		c.RestartLeader(t, l, true)
		l.Wait().ExpectNoFailures(t)
	}
	c.CheckWrites(t)
}

// Each product loses its leadership once while the other forwards writes to it. Requests may fail, as they do on etcd.
func TestRestartMixedClusterAppliesNoWriteTwice(t *testing.T) {
	harness.Parallel(t)
	clusters.EachMix(t, func(t *testing.T, m clusters.Mix) {
		c := restarts.Launch(t, m, 0)
		for _, leader := range []*harness.Member{c.Members[0], c.Members[2]} {
			c.MoveLeader(leader)
			// A short timeout spares the test the wait for lost writes.
			l := c.StartLoad(t, c.Others(leader), harness.ElectionTimeout)
			c.RestartLeader(t, l, true)
			l.Wait()
		}
		c.CheckWrites(t)
	}, "QQE", "QEE")
}

// The Go client sends a write again after DeadlineExceeded. A member may therefore use that code only for a write that
// it has never proposed, and not for one that is in the log of a leader that has lost its quorum.
func TestRestartTimeoutInvitesNoSecondWrite(t *testing.T) {
	harness.Parallel(t)
	for _, kind := range slowTestKinds() {
		t.Run(kind.String(), func(t *testing.T) {
			harness.Parallel(t)
			c := harness.LaunchCluster(t, false, []harness.Kind{kind, kind, kind})
			leader := c.WaitLeader()
			conn := expect.ResultOf(leader.Plain())(t)
			put := func(key string, code *codes.Code) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte(key)})
				*code = status.Code(err)
			}
			for _, follower := range c.Others(leader) {
				follower.Kill()
			}
			var proposed, held codes.Code
			var early sync.WaitGroup
			early.Go(func() { put("proposed", &proposed) })
			expect.Eventually(t, "the leader steps down", func() bool { return harness.FindLeader([]*harness.Member{leader}) == nil })
			put("held back", &held)
			early.Wait()
			for key, code := range map[string]codes.Code{"proposed": proposed, "held back": held} {
				if code == codes.DeadlineExceeded && walContains(t, leader, key) {
					t.Errorf("the write of %q ended with %v, although it is in the log", key, code)
				}
			}
			// On a busy machine, the leader may step down before the first write arrives.
			if proposed != codes.Unavailable || held != codes.DeadlineExceeded {
				harness.Timing(t).Fatalf("the proposed write ended with %v, and the one without a leader with %v", proposed, held)
			}
		})
	}
}

// walContains reports whether a text occurs in a member's WAL.
func walContains(t *testing.T, m *harness.Member, text string) bool {
	t.Helper()
	segments := expect.ResultOf(filepath.Glob(filepath.Join(m.Dir, "member", "wal", "*.wal")))(t)
	if len(segments) == 0 {
		t.Fatalf("%s has no WAL", m.Name)
	}
	return slices.ContainsFunc(segments, func(path string) bool {
		return bytes.Contains(expect.ResultOf(os.ReadFile(path))(t), []byte(text))
	})
}

// The followers' election timeout is so long that they can act only on reset and refused connections. One follower
// alone must not depose the leader; when the leader is gone for both, they must elect.
func TestRestartElectionNeedsAQuorumOfWitnesses(t *testing.T) {
	harness.Parallel(t)
	stalls := harness.WatchStalls(t)
	const followersTimeout = 50 * time.Second
	c := harness.NewCluster(t, true, clusters.Mix("QQQ").Kinds())
	leader, followers := c.Members[0], c.Members[1:]
	for _, m := range followers {
		m.Flags = []string{fmt.Sprint("--election-timeout=", followersTimeout.Milliseconds()),
			"--initial-election-tick-advance=false"}
	}
	c.Start(c.Members...)
	c.MoveLeader(leader)
	// Nothing is written from here on, so no vote is denied for an outdated log.
	c.Settle()
	termOf := func(m *harness.Member) uint64 { return expect.ResultOf(m.Status())(t).RaftTerm }
	term := termOf(leader)

	accept := c.Net.Refuse(leader)
	c.Net.Set(followers[0], leader, harness.Link{Cut: true})
	time.Sleep(harness.ElectionTimeout) // the duration of the fault
	c.Net.Heal()
	if err := accept(); err != nil {
		t.Fatal(err)
	}
	fixture.WriteThrough(t, followers[0])
	c.Settle()
	if now := termOf(followers[0]); now != term {
		stalls.Timing().Fatalf("the term has grown from %d to %d, although a quorum had a leader", term, now)
	}

	c.Net.Refuse(leader)
	leader.Kill()
	for deadline := time.Now().Add(followersTimeout / 2); harness.FindLeader(followers) == nil; {
		if time.Now().After(deadline) {
			t.Fatal("the followers wait for their election timeout")
		}
		time.Sleep(20 * time.Millisecond)
	}
}
