package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/cli"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

const contradicted = "the leader's log contradicts the entries that this member has committed"

// TestContradictedMemberKeepsItsWrites takes a majority back to older copies of its directories. The remaining member must
// exit at every start, and its advice must give access to the writes that only it has.
func TestContradictedMemberKeepsItsWrites(t *testing.T) {
	harness.Parallel(t)
	for _, one := range []struct {
		name          string
		mix           clusters.Mix
		terms, writes int // how far the copies get beyond the survivor's term, and how much they write before it returns
	}{
		{"same term", "QQQ", 0, 1},
		{"later term", "QQQ", 1, 1},
		{"snapshot", "QQQ", 1, 400},
		{"leader of etcd", "EEQ", 1, 1},
	} {
		t.Run(one.name, func(t *testing.T) {
			c := harness.LaunchCluster(t, false, one.mix.Kinds(), clusters.LagFlags...)
			majority, survivor := c.Members[:2], c.Members[2]
			write := func(value string, count int) {
				client := c.ClientOf(majority...)
				for range count {
					fixture.MustPut(t, client, "key", value)
				}
			}
			term := func(m *harness.Member) int { return int(expect.ResultOf(m.Status())(t).RaftTerm) }
			write("early", 1)
			c.Settle()
			killAll(c.Members)
			for _, m := range majority {
				fixture.CopyAll(t, m.Dir, m.Dir+"-copy")
			}
			c.Start(majority...)
			c.Start(survivor)
			write("later", 50)
			c.Settle()
			last := term(survivor)
			harness.MustStop(t, survivor)
			killAll(majority)

			for _, m := range majority {
				expect.Succeeds(t)(nil, os.RemoveAll(m.Dir))
				expect.Succeeds(t)(nil, os.Rename(m.Dir+"-copy", m.Dir))
			}
			c.Start(majority...)
			for term(c.WaitLeader(majority...)) < last+one.terms {
				c.MoveLeader(c.Others(survivor, c.WaitLeader(majority...))[0])
			}
			write("other", one.writes)
			expect.Succeeds(t)(nil, survivor.Spawn())
			fixture.ExpectRefusal(t, survivor, contradicted, "utl rescue "+survivor.Dir)
			requireValue(t, "other", majority...)

			// The mark alone stops the next start. A snapshot may have arrived before the exit.
			killAll(majority)
			expect.Succeeds(t)(nil, survivor.Spawn())
			fixture.ExpectRefusal(t, survivor, contradicted, "utl rescue "+survivor.Dir)
			received := filepath.Join(survivor.Dir, "member", "snap", fmt.Sprintf("%016x.snap.db", 1000))
			fixture.CopyAll(t, harness.DBFile(majority[0].Dir), received)

			reader := harness.NewMember(harness.Ours, filepath.Join(t.TempDir(), "new"))
			harness.Cleanup(t, reader)
			cli.RunRescue(t, []string{survivor.Dir}, "--output-dir", reader.Dir)
			harness.MustStart(t, reader)
			requireValue(t, "later", reader)

			// The operator may also choose this member's history in place.
			startForced(c, survivor)
			harness.MustStop(t, survivor)
			c.Start(survivor)
			requireValue(t, "later", survivor)
		})
	}
}
