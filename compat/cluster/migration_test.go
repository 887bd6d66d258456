package cluster

import (
	"slices"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/measure"
)

type migrationWay struct {
	name string
	step func(*testing.T, *harness.Cluster, *harness.Member, harness.Kind)
}

// TestRollingMigrationUnderLoad migrates a cluster from product to product, one member at a time. An application must
// notice only delays: no request fails for good, no revision goes backwards, and its watch has no gap. The letters of a
// mix give the order of the products.
func TestRollingMigrationUnderLoad(t *testing.T) {
	harness.Parallel(t)
	rounds := harness.Scaled(t, "migrations", 1, 10)
	for _, way := range harness.Draw(t, 1, []migrationWay{
		{"in place", changeInPlace},
		{"by replacement", changeByReplacement},
	}...) {
		t.Run(way.name, func(t *testing.T) {
			harness.Parallel(t)
			clusters.EachMix(t, func(t *testing.T, m clusters.Mix) {
				for range rounds {
					migrate(t, m, way.step)
				}
			}, "EQE", "5Q5", "5QE")
		})
	}
}

func migrate(t *testing.T, m clusters.Mix, step func(*testing.T, *harness.Cluster, *harness.Member, harness.Kind)) {
	seed := harness.Seed(t)
	kinds := m.Kinds()
	c := harness.LaunchCluster(t, false, []harness.Kind{kinds[0], kinds[0], kinds[0]}, "--snapshot-count=500",
		"--snapshot-catchup-entries=100")
	l := startLoad(t, c, 6, seed)
	clusters.Progress(t, l, 300)
	begun := time.Now()
	for at, kind := range kinds[1:] {
		// Followers first, the leader last, so that leadership moves as seldom as possible.
		leader := c.WaitLeader()
		olds := append(c.Others(leader), leader)
		// While one 3.5 or 3.6 member remains, the others can still go back to that release.
		left := 0
		if !kind.HoldsVersion() && slices.ContainsFunc(kinds[at+2:], harness.Kind.HoldsVersion) {
			left = 1
		}
		for _, old := range olds[:len(olds)-left] {
			if old.Kind != kind {
				step(t, c, old, kind)
				clusters.Progress(t, l, 100)
			}
		}
		changed := 0
		for _, now := range c.Members {
			if now.Kind == kind && now.Running() {
				changed++
			}
		}
		if changed != len(c.Members)-left {
			t.Errorf("an unexpected number of members (%d) run %s", changed, kind)
		}
		clusters.Progress(t, l, 300)
	}
	took := time.Since(begun)
	clusters.Finish(t, c, l, 100)
	t.Logf("evidence: %s: three members changed %d times under load in %s: %s", m, len(kinds)-1,
		took.Round(time.Second/10), l.Summary())
	clusters.RestartAll(t, c)
}

// changeInPlace stops a member and starts the other product on its directory.
func changeInPlace(t *testing.T, c *harness.Cluster, old *harness.Member, kind harness.Kind) {
	t.Helper()
	from, begun := old.Kind, time.Now()
	harness.MustStop(t, old)
	stopped := time.Since(begun)
	if err := harness.CheckDir(old.Dir); err != nil {
		t.Errorf("the directory that %s leaves: %v", old.Kind, err)
	}
	old.Kind, begun = kind, time.Now()
	c.Start(old)
	t.Logf("%s stopped in %s, %s served after %s", from, measure.RoundMillis(stopped), kind, measure.RoundMillis(time.Since(begun)))
}

// changeByReplacement adds a learner, promotes it, and then removes the old member.
func changeByReplacement(t *testing.T, c *harness.Cluster, old *harness.Member, kind harness.Kind) {
	t.Helper()
	joined := c.Join(kind, true)
	c.Promote(joined)
	if c.WaitLeader() == old {
		c.MoveLeader(joined)
	}
	c.Remove(old)
}
