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
	leftOutOfE2E = map[string]string{
		"TestDefragNoSpace":                         "needs gofail to fail at defragOpenFileError and defragdbFail",
		"TestFailoverOnDefrag":                      "needs gofail to sleep at defragBeforeCopy",
		"TestIssue20271":                            "needs gofail to sleep at applyAfterOpenSnapshot",
		"TestLeaseRevokeDuringRenew":                "needs gofail to sleep at beforeCheckpointInLeaseRenew",
		"TestLeaseRevoke_ClientSwitchToOtherMember": "needs gofail to sleep at raftBeforeSave",
		"TestLeaseRevoke_IgnoreOldLeader":           "needs gofail to sleep at raftBeforeSave",
		"TestNoMetricsMissing":                      "requires the metrics of Go's runtime",
		"TestRecoverSnapshotBackend":                "needs gofail to panic at applyBeforeOpenSnapshot",
		"TestReproduce17780":                        "needs gofail to panic at compactBeforeSetFinishedCompact",
		"TestReproduce19406":                        "needs gofail to sleep at compactAfterAcquiredBatchTxLock",
		"TestResumeCompactionOnTombstone":           "needs gofail to panic at compactBeforeSetFinishedCompact",
		"TestSnapDBDirSyncErrorRecovery":            "needs gofail to fail at snapDBDirSyncError",
		"TestSnapDBReceiveCrashWindow":              "needs gofail to sleep at snapDBRenameBeforeDirSync",

		"TestHTTPHealthHandler/overloaded_server_slow_apply":                  "needs gofail to sleep at beforeApplyOneEntryNormal",
		"TestHTTPHealthHandler/raft_loop_deadlock":                            "needs gofail to sleep at raftBeforeSave",
		"TestHTTPHealthHandler/slow_buffer_write_back_with_auth_enabled":      "needs gofail to sleep at beforeWritebackBuf",
		"TestHTTPLivezReadyzHandler/overloaded_server_slow_apply":             "needs gofail to sleep at beforeApplyOneEntryNormal",
		"TestHTTPLivezReadyzHandler/raft_loop_deadlock":                       "needs gofail to sleep at raftBeforeSave",
		"TestHTTPLivezReadyzHandler/slow_buffer_write_back_with_auth_enabled": "needs gofail to sleep at beforeWritebackBuf",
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

	// These need a program of etcd's previous release.
	`TestDowngrade(Upgrade|Cancellation)\w*ClusterOf[13]\w*`,
	`TestReleaseUpgrade(WithRestart)?|TestClusterUpgradeAfterPromotingMembers`,
	`TestMixVersionsSnapshotBy(AddingMember|MockingPartition)/\S+`,
	`TestV2DeprecationSnapshot(Matches|Recover)`,
	`TestEtctlutlMigrate/(Migrate_v3.6_to_v3.6_is_no-op|Upgrade_\d_member_cluster_from_\S+)`,
}, "|") + `)$`)

// slowInCommon has the tests that run only in full size. They take long, or expect something within a second or two, which a
// busy machine can miss.
var slowInCommon = []string{
	"TestAuthJWTExpire", "TestAuthLeaseTimeToLiveExpired", "TestLeaseGrantKeepAliveOnce", "TestLeaseGrantTimeToLiveExpired",
	"TestMemberAdd", "TestMemberRemove", "TestVerifyHashKVAfterCompact", "TestVerifyHashKVAfterCompactOnLastTombstone",
}

// slowInE2E has such tests of e2e.
var slowInE2E = []string{
	"TestClusterVersion", "TestCtlV3AuthCertCNWithWithConcurrentOperation", "TestCtlV3MemberAddAsLearnerWithOneMemberDown",
	"TestCurlV3_MaxStreamsNoTLS_BelowLimit_Large", "TestCurlV3_MaxStreams_BelowLimit_NoTLS_Medium",
	"TestCurlV3_MaxStreams_BelowLimit_TLS_Medium", "TestCurlV3_MaxStreams_ReachLimit_NoTLS_Medium",
	"TestCurlV3_MaxStreams_ReachLimit_NoTLS_Small", "TestCurlV3_MaxStreams_ReachLimit_TLS_Medium",
	"TestCurlV3_MaxStreams_ReachLimit_TLS_Small", "TestForceNewCluster", "TestGracefulShutdown",
	"TestNoErrorLogsDuringNormalOperations", "TestRuntimeReconfigDecreaseClusterSize", "TestRuntimeReconfigGrowClusterSize",
	"TestRuntimeReconfigRollingUpgrade", "TestWatchDelayForEvent", "TestWatchDelayForManualProgressNotification",
	"TestWatchDelayForPeriodicProgressNotification",
}

// leaveOut returns the tests that remain, and the flag that leaves out subtests.
func leaveOut(t *testing.T, s *suite, reasons map[string]string) (tests []string, skip string) {
	names := slices.Sorted(maps.Keys(reasons))
	s.requireTests(t, names)
	for _, name := range names {
		t.Logf("evidence: Left out: %s, which %s.", name, reasons[name])
	}
	tests = slices.DeleteFunc(slices.Clone(s.tests), func(test string) bool { return reasons[test] != "" })
	return tests, "-test.skip=^" + strings.Join(names, "$|^") + "$"
}

// runInParallel runs the tests of a suite, and the slow ones only in full size.
func runInParallel(t *testing.T, name string, leftOut map[string]string, slow []string) {
	s := build(t, name)
	tests, skip := leaveOut(t, s, leftOut)
	s.requireTests(t, slow)
	for _, test := range tests {
		if harness.Full() || !slices.Contains(slow, test) {
			t.Run(test, func(t *testing.T) {
				// These tests allow a delay of only 150 ms under their own load, so they run alone.
				if !strings.HasPrefix(test, "TestWatchDelay") {
					harness.Parallel(t)
				}
				s.run(t, test, skip)
			})
		}
	}
}

func TestEtcdSuiteCommon(t *testing.T) { runInParallel(t, "common", leftOutOfCommon, slowInCommon) }

func TestEtcdSuiteE2E(t *testing.T) { runInParallel(t, "e2e", leftOutOfE2E, slowInE2E) }

// TestEtcdSuiteRobustness runs one test at a time, because each requires a minimal rate of requests. The suite draws its
// faults and settings itself, and COMPAT_SEED does not repeat them.
func TestEtcdSuiteRobustness(t *testing.T) {
	s := build(t, "robustness")
	tests, skip := leaveOut(t, s, leftOutOfRobustness)
	for range harness.Scaled(t, "rounds of robustness", 1, 3) {
		for _, test := range tests {
			t.Run(test, func(t *testing.T) { s.run(t, test, skip) })
		}
	}
}
