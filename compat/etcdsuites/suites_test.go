package etcdsuites

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"quorate/compat/harness"
)

// A test may be left out only if it needs gofail or Go's internals.
var (
	leftOutOfCommon = map[string]string{
		"TestAuthority": "reads the log that Go's HTTP/2 library writes with GODEBUG=http2debug",
	}
	leftOutOfRobustness = map[string]string{
		"TestRobustnessRegression/Issue14370": "needs gofail to panic at raftBeforeSave",
		"TestRobustnessRegression/Issue14685": "needs gofail to panic at defragBeforeCopy",
		"TestRobustnessRegression/Issue17529": "needs gofail to sleep at beforeSendWatchResponse",
		"TestRobustnessRegression/Issue17780": "needs gofail to panic at compactBeforeSetFinishedCompact",
		"TestRobustnessRegression/Issue18089": "needs gofail to sleep at beforeSendWatchResponse",
		"TestRobustnessRegression/Issue19179": "needs gofail to panic at compactBeforeSetFinishedCompact",
	}
)

// skippedOnEtcd matches the tests that the suite skips whatever the server is. Any other skip is a failure.
var skippedOnEtcd = regexp.MustCompile(`^(` + strings.Join([]string{
	`Test(Downgrade|MoveLeader|Snapshot)With\w+Auth`,                                            // not written yet
	`TestVerifyHashKVAfter(Compact|TwoCompactsOnTombstone|CompactOnLastTombstone)/(\S+/)?NoTLS`, // one member
	`TestKVGetStream/[^/]+/\S+`,                                                                 // options that RangeStream does not have
}, "|") + `)$`)

// onlyInFullSize has the tests that take long, or that expect something within a second or two, which a busy machine
// can miss.
var onlyInFullSize = []string{
	"TestAuthJWTExpire", "TestAuthLeaseTimeToLiveExpired", "TestLeaseGrantKeepAliveOnce", "TestLeaseGrantTimeToLiveExpired",
	"TestMemberAdd", "TestMemberRemove", "TestVerifyHashKVAfterCompact", "TestVerifyHashKVAfterCompactOnLastTombstone",
}

func leaveOut(t *testing.T, s *suite, reasons map[string]string) []string {
	names := slices.Sorted(maps.Keys(reasons))
	s.requireTests(t, names)
	for _, name := range names {
		t.Logf("evidence: Left out: %s, which %s.", name, reasons[name])
	}
	return names
}

func TestEtcdSuiteCommon(t *testing.T) {
	s := build(t, "common")
	leftOut := leaveOut(t, s, leftOutOfCommon)
	s.requireTests(t, onlyInFullSize)
	for _, test := range s.tests {
		if !slices.Contains(leftOut, test) && (harness.Full() || !slices.Contains(onlyInFullSize, test)) {
			t.Run(test, func(t *testing.T) {
				harness.Parallel(t)
				s.run(t, test)
			})
		}
	}
}

// TestEtcdSuiteRobustness runs one test at a time, because each requires a minimal rate of requests. The suite draws its
// faults and settings itself, and COMPAT_SEED does not repeat them.
func TestEtcdSuiteRobustness(t *testing.T) {
	s := build(t, "robustness")
	skip := "-test.skip=^" + strings.Join(leaveOut(t, s, leftOutOfRobustness), "$|^") + "$"
	for range harness.EnvInt(t, "COMPAT_ROBUSTNESS_ROUNDS", 1) {
		for _, test := range s.tests {
			t.Run(test, func(t *testing.T) { s.run(t, test, skip) })
		}
	}
}
