package storage

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/observe"
)

const (
	smallQuota     = 8 << 20
	whenFull       = "--auto-compaction-when-full"
	whenFullMetric = "quorate_compactions_when_full_total"
)

var (
	smallQuotaFlags = []string{fmt.Sprint("--quota-backend-bytes=", smallQuota), "--auto-compaction-retention=1h"}
	percentOfQuota  = strings.Repeat("v", smallQuota/100)
)

// TestFullFollowerCompacts overwrites one key with twice the quota of a follower, whose leader runs etcd. Many small
// revisions come first, so the first halvings free little.
func TestFullFollowerCompacts(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, clusters.Mix("E").Kinds())
	c.Flags = append(append(c.Flags, smallQuotaFlags...), whenFull)
	follower := c.Join(harness.Ours, false)
	clusters.FillLog(t, c, follower, 500)
	client := c.ClientOf(follower)
	for i := range 200 {
		fixture.MustPut(t, client, "/app/busy/key", percentOfQuota)
		if i%5 == 0 {
			// The status counts only committed rows, and a defragmentation commits.
			expect.Succeeds(t)(client.Defragment(t.Context(), follower.Endpoint()))
			expect.Eventually(t, "there is room", func() bool { return expect.ResultOf(follower.Status())(t).DbSizeInUse < smallQuota*82/100 })
		}
	}
	expect.Eventually(t, "the prefix is logged", func() bool { return strings.Contains(follower.Log(), `history":"/app/busy/"`) })
	c.Agree(1)
}

// TestFullDatabaseKeepsLittleHistory fills the database with current values, and then with history until writes fail.
// The flag must end the alarm, and leave the newest history.
func TestFullDatabaseKeepsLittleHistory(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours, smallQuotaFlags...)
	client := fixture.Client(t, m)
	var last int64
	for i := 0; ; i++ {
		put, err := client.Put(t.Context(), fmt.Sprint(min(i, 80)), percentOfQuota)
		if errors.Is(err, rpctypes.ErrNoSpace) {
			break
		}
		last = expect.ResultOf(put, err)(t).Header.Revision
	}
	expect.Succeeds(t)(client.Get(t.Context(), "0", clientv3.WithRev(2)))
	harness.MustStop(t, m)
	m.Flags = append(m.Flags, whenFull)
	harness.MustStart(t, m)
	expect.Eventually(t, "writes succeed again", func() bool {
		_, err := client.Put(t.Context(), "small", "v")
		return err == nil
	})
	expect.Succeeds(t)(client.Get(t.Context(), "0", clientv3.WithRev(last-1)))
	if count := observe.MetricOf(t, m.ClientURL()+"/metrics", whenFullMetric); count == 0 || count > 6 {
		t.Errorf("%v compactions", count)
	}
}
