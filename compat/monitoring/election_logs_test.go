package monitoring

import (
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

var raftFigure = regexp.MustCompile(`\b[0-9a-f]{12,16}\b|\b[0-9]+\b`)

// electionLines returns the patterns of the raft messages in the logs of a cluster.
func electionLines(t *testing.T, c *harness.Cluster) map[string]bool {
	shapes := map[string]bool{}
	for _, m := range c.Members {
		for _, line := range expect.SplitLines(m.Log()) {
			var one struct{ Level, Logger, Msg string }
			if json.Unmarshal([]byte(line), &one) == nil && one.Logger == "raft" {
				shapes[one.Level+" "+raftFigure.ReplaceAllString(one.Msg, "N")] = true
			}
		}
	}
	return shapes
}

// TestElectionIsLogged kills a leader, and checks that the logs show the candidates, the votes and the winner.
func TestElectionIsLogged(t *testing.T) {
	harness.Parallel(t)
	shapes := fixture.Both(func(kind harness.Kind) map[string]bool {
		c := harness.LaunchCluster(t, false, []harness.Kind{kind, kind, kind})
		// The second move is a real transfer, whichever member was the leader before.
		c.MoveLeader(c.Members[0])
		c.MoveLeader(c.Members[1])
		c.Members[1].Kill()
		c.WaitLeader(c.Others(c.Members[1])...)
		return electionLines(t, c)
	})
	for _, shape := range []string{
		"is starting a new election at term N", "became pre-candidate at term N", "became candidate at term N",
		"[logterm: N, index: N] sent MsgPreVote request to N at term N", "received MsgVoteResp from N at term N",
		"has received N MsgVoteResp votes and N vote rejections", "became leader at term N", "became follower at term N",
		"[logterm: N, index: N, vote: N] cast MsgVote for N [logterm: N, index: N] at term N",
		"[term: N] received a MsgVote message with higher term from N [term: N]",
		"[term N] received MsgTimeoutNow from N and starts an election to get leadership.",
	} {
		for kind, found := range shapes {
			if !found["info N "+shape] {
				t.Errorf("%s does not log %q", harness.Kind(kind), shape)
			}
		}
	}
	for _, shape := range []string{"elected leader N", "lost leader N"} {
		for kind, found := range shapes {
			if !found["info raft.node: N "+shape+" at term N"] {
				t.Errorf("%s does not log %q", harness.Kind(kind), shape)
			}
		}
	}
	// Whether rejections and late responses occur depends on timing.
	known := func(shape string) bool {
		return shapes[harness.Real][shape] || strings.Contains(shape, "reject") || strings.Contains(shape, "ignored") ||
			strings.Contains(shape, "changed leader") || strings.Contains(shape, "switched to configuration")
	}
	for _, shape := range slices.Sorted(maps.Keys(shapes[harness.Ours])) {
		if !known(shape) {
			t.Errorf("Quorate logs %q, but etcd does not", shape)
		}
	}
}
