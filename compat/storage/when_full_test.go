package storage

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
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
	// The last puts may have filled the database again, and their compaction would remove the revision that Agree reads.
	expect.Eventually(t, "the database is no longer nearly full", func() bool {
		expect.Succeeds(t)(client.Defragment(t.Context(), follower.Endpoint()))
		return expect.ResultOf(follower.Status())(t).DbSizeInUse <= smallQuota/100*80
	})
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

// TestAlarmEndsIfLittleHistoryIsInTheWay has so many current values that history below 5 % of the quota keeps the usage
// above the level at which the alarm is cleared.
func TestAlarmEndsIfLittleHistoryIsInTheWay(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours, smallQuotaFlags...)
	client := fixture.Client(t, m)
	for i := 0; inUse(t, client, m) < smallQuota*88/100; i++ {
		fixture.MustPut(t, client, fmt.Sprint(i), percentOfQuota)
	}
	for err := error(nil); !errors.Is(err, rpctypes.ErrNoSpace); {
		if _, err = client.Put(t.Context(), "0", percentOfQuota); !errors.Is(err, rpctypes.ErrNoSpace) {
			expect.Succeeds(t)(nil, err)
		}
	}
	harness.MustStop(t, m)
	m.Flags = append(m.Flags, whenFull)
	harness.MustStart(t, m)
	expect.Eventually(t, "writes succeed again", func() bool {
		_, err := client.Put(t.Context(), "small", "v")
		return err == nil
	})
}

// TestDefragNearQuotaFillsPages ages a database until the gaps in its pages take much of the quota.
func TestDefragNearQuotaFillsPages(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours, smallQuotaFlags...)
	client, value := fixture.Client(t, m), strings.Repeat("v", 690)
	const keys, perTxn = 7000, 100
	write := func(numbers []int) int64 {
		var puts []clientv3.Op
		for _, number := range numbers {
			puts = append(puts, clientv3.OpPut(fmt.Sprint(number), value))
		}
		return expect.ResultOf(client.Txn(t.Context()).Then(puts...).Commit())(t).Header.Revision
	}
	random := rand.New(rand.NewPCG(1, 1))
	for numbers := range slices.Chunk(random.Perm(keys), perTxn) {
		write(numbers)
	}
	fresh := inUse(t, client, m)
	for round := 0; inUse(t, client, m) < smallQuota*83/100; round++ {
		if round == 500 {
			t.Fatal("the database does not age")
		}
		expect.Succeeds(t)(client.Compact(t.Context(), write(random.Perm(keys)[:perTxn]), clientv3.WithCompactPhysical()))
	}
	before := expect.ResultOf(client.HashKV(t.Context(), m.Endpoint(), 0))(t).Hash
	expect.Succeeds(t)(client.Defragment(t.Context(), m.Endpoint()))
	after := expect.ResultOf(client.HashKV(t.Context(), m.Endpoint(), 0))(t).Hash
	if packed := inUse(t, client, m); packed > fresh*105/100 || after != before {
		t.Errorf("%d bytes are in use, and were %d at first; the hash is %d, and was %d", packed, fresh, after, before)
	}
}

// inUse returns the size of the pages in use. A hash commits the database, so that the size is current.
func inUse(t *testing.T, client *clientv3.Client, m *harness.Member) int64 {
	expect.Succeeds(t)(pb.NewMaintenanceClient(client.ActiveConnection()).Hash(t.Context(), &pb.HashRequest{}))
	return expect.ResultOf(m.Status())(t).DbSizeInUse
}

// TestAlarmOfARemovedMemberIsCleared removes the only member whose quota is too small. A client's alarm for another
// removed member must stay.
func TestAlarmOfARemovedMemberIsCleared(t *testing.T) {
	harness.Parallel(t)
	c := harness.NewCluster(t, false, []harness.Kind{harness.Ours, harness.Ours, harness.Ours})
	stays, full, other := c.Members[0], c.Members[1], c.Members[2]
	full.Flags = append(full.Flags, "--quota-backend-bytes=100000")
	c.Start(c.Members...)
	c.Settle()
	client, fullID, otherID := fixture.Client(t, stays), c.MustID(full), c.MustID(other)
	hasOnly := func(id uint64) func() bool {
		return func() bool {
			listed, err := client.AlarmList(t.Context())
			return err == nil && len(listed.Alarms) == 1 && listed.Alarms[0].MemberID == id
		}
	}
	expect.Succeeds(t)(client.Put(t.Context(), "large", strings.Repeat("v", 200_000)))
	expect.Eventually(t, "the alarm of the full member", hasOnly(fullID))
	alarm := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: otherID, Alarm: pb.AlarmType_NOSPACE}
	expect.Succeeds(t)(pb.NewMaintenanceClient(client.ActiveConnection()).Alarm(t.Context(), alarm))
	for _, id := range []uint64{otherID, fullID} {
		expect.Eventually(t, "the removal", func() bool {
			_, err := client.MemberRemove(t.Context(), id)
			return err == nil || errors.Is(err, rpctypes.ErrMemberNotFound)
		})
	}
	expect.Eventually(t, "only the client's alarm", hasOnly(otherID))
	expect.Succeeds(t)(client.AlarmDisarm(t.Context(), &clientv3.AlarmMember{}))
	expect.Succeeds(t)(client.Put(t.Context(), "small", "v"))
}
