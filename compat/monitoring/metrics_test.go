package monitoring

import (
	"fmt"
	"sort"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/kvop"
	"quorate/compat/internal/observe"
)

// counted reports whether a sample counts operations, and must therefore increase equally in both servers.
func counted(name string) bool {
	for _, prefix := range []string{"etcd_mvcc_put_total", "etcd_mvcc_range_total", "etcd_mvcc_txn_total",
		"etcd_mvcc_delete_total", "etcd_debugging_mvcc_total_put_size_in_bytes",
		"etcd_debugging_lease_granted_total", "etcd_debugging_lease_revoked_total",
		"etcd_debugging_lease_renewed_total", "etcd_debugging_lease_ttl_total",
		"etcd_server_apply_duration_seconds_count", "etcd_server_request_duration_seconds_count",
		"etcd_server_range_duration_seconds_count", "etcd_debugging_mvcc_keys_total",
		"etcd_debugging_mvcc_db_compaction_total_duration_milliseconds_count",
		"grpc_server_handled_total"} {
		if strings.HasPrefix(name, prefix) {
			return true
		}
	}
	return false
}

// TestMetricsCountersMatchEtcd sends the same requests to etcd and Quorate, and compares how much each counter
// increases.
func TestMetricsCountersMatchEtcd(t *testing.T) {
	harness.Parallel(t)
	p := fixture.LaunchPair(t)
	for _, one := range []apicase.Case{
		{Name: "puts", Run: func(c *apicase.C) {
			c.Put("a=1", "b=22")
			c.PutReq(&pb.PutRequest{Key: []byte("a"), Value: []byte("333"), PrevKv: true})
			c.PutReq(&pb.PutRequest{Key: []byte("a"), IgnoreValue: true})
			c.PutReq(&pb.PutRequest{Key: []byte("nothing"), IgnoreValue: true})
			c.PutReq(&pb.PutRequest{Key: []byte("a"), Lease: 404})
			c.PutReq(&pb.PutRequest{})
		}},
		{Name: "deletes", Run: func(c *apicase.C) {
			c.Put("a=1", "b=2", "c=3")
			for _, q := range []*pb.DeleteRangeRequest{{Key: []byte("a")}, {Key: []byte("a")},
				{Key: []byte("b"), RangeEnd: []byte("z"), PrevKv: true}, {}} {
				_, err := c.KV.DeleteRange(c.Ctx, q)
				c.Log("%s", harness.Error(err))
			}
		}},
		{Name: "ranges", Run: func(c *apicase.C) {
			c.Put("a=1", "b=2")
			for _, q := range []*pb.RangeRequest{{Key: []byte("a")}, {Key: []byte("a"), Serializable: true},
				{Key: []byte("a"), RangeEnd: []byte("z"), CountOnly: true}, {Key: []byte("a"), RangeEnd: []byte("z"), Limit: 1},
				{Key: []byte("a"), Revision: 1 << 40}, {}, {Key: []byte("a"), RangeEnd: []byte("z"), SortOrder: 2}} {
				_, err := c.KV.Range(c.Ctx, q)
				c.Log("%s", harness.Error(err))
			}
		}},
		{Name: "transactions", Run: func(c *apicase.C) {
			c.Put("a=1")
			held := &pb.Compare{Key: []byte("a"), Target: pb.Compare_VERSION, TargetUnion: &pb.Compare_Version{Version: 1}}
			c.Txn(kvop.Then(kvop.Put("b", "1")))
			c.Txn(kvop.Then(kvop.Put("b", "1"), kvop.Get("a")))
			c.Txn(&pb.TxnRequest{Compare: []*pb.Compare{held}, Success: []*pb.RequestOp{kvop.Put("c", "1")}})
			c.Txn(&pb.TxnRequest{Compare: []*pb.Compare{kvop.Never(), held, held}, Failure: []*pb.RequestOp{kvop.Put("c", "1")}})
			c.Txn(&pb.TxnRequest{Compare: []*pb.Compare{held, held, kvop.Never()}, Failure: []*pb.RequestOp{kvop.Get("c")}})
			c.Txn(&pb.TxnRequest{Compare: []*pb.Compare{held}, Success: []*pb.RequestOp{
				kvop.Sub(&pb.TxnRequest{Compare: []*pb.Compare{held}, Success: []*pb.RequestOp{
					kvop.PutOp(&pb.PutRequest{Key: []byte("a"), Value: []byte("long"), PrevKv: true})}}),
				kvop.DelOp(&pb.DeleteRangeRequest{Key: []byte("b"), RangeEnd: []byte("d"), PrevKv: true})}})
			c.Txn(kvop.Then(kvop.PutOp(&pb.PutRequest{Key: []byte("a"), IgnoreLease: true, Value: []byte("x")}),
				kvop.PutOp(&pb.PutRequest{Key: []byte("gone"), IgnoreValue: true})))
			c.Txn(kvop.Then(kvop.PutOp(&pb.PutRequest{Key: []byte("a"), PrevKv: true, Lease: 404})))
			c.Txn(kvop.Then(kvop.RangeOp(&pb.RangeRequest{Key: []byte("a"), Revision: 1 << 40})))
			c.Txn(kvop.Then())
			c.Txn(kvop.Then(kvop.Get("a")))
			c.Txn(kvop.Then(kvop.Put("a", "1"), kvop.Put("a", "2")))
		}},
		{Name: "leases", Run: func(c *apicase.C) {
			c.Grant(71, 1000)
			c.Grant(71, 1000)
			c.Grant(72, 60)
			for _, key := range []string{"a", "b", "c"} {
				c.PutReq(&pb.PutRequest{Key: []byte(key), Lease: 71})
			}
			c.Revoke(71)
			c.Revoke(72)
			c.Revoke(73)
		}},
		{Name: "compaction", Run: func(c *apicase.C) {
			c.Put("a=1", "a=2")
			c.Compact(c.Base+2, true)
			c.Compact(c.Base+1, false)
		}},
	} {
		t.Run(one.Name, func(t *testing.T) {
			grown := fixture.Both(func(kind harness.Kind) string {
				before := observe.Scrape(p[kind])
				output := apicase.Run(one, p[kind])
				var lines []string
				for name, value := range observe.Scrape(p[kind]) {
					if one.Name == "compaction" && name == "etcd_mvcc_range_total" {
						continue // etcd reads its own revision here, and counts that as a range
					}
					if counted(name) && value != before[name] {
						lines = append(lines, fmt.Sprint(name, " +", value-before[name]))
					}
				}
				sort.Strings(lines)
				return expect.JoinLines(lines) + "\n" + output
			})
			if grown[0] != grown[1] {
				t.Errorf("etcd:\n%s\nquorate:\n%s", grown[0], grown[1])
			}
		})
	}
	t.Run("expiry", func(t *testing.T) { metricsExpiry(t, p) })
}

// metricsExpiry checks that an expired lease counts as a revocation, and its keys as deletions.
func metricsExpiry(t *testing.T, p fixture.Pair) {
	grown := fixture.Both(func(kind harness.Kind) string {
		before := observe.Scrape(p[kind])
		apicase.Run(apicase.Case{Run: func(c *apicase.C) {
			c.Grant(81, 1)
			c.PutReq(&pb.PutRequest{Key: []byte("a"), Lease: 81})
			c.PutReq(&pb.PutRequest{Key: []byte("b"), Lease: 81})
		}}, p[kind])
		const revoked, deleted = "etcd_debugging_lease_revoked_total", "etcd_mvcc_delete_total"
		after := observe.Scrape(p[kind])
		deletes := after[deleted]
		for range 100 {
			if after[revoked] != before[revoked] {
				break
			}
			time.Sleep(100 * time.Millisecond)
			after = observe.Scrape(p[kind])
		}
		return fmt.Sprint(after[revoked]-before[revoked], " revoked, ", after[deleted]-deletes, " deleted")
	})
	if grown[0] != grown[1] {
		t.Errorf("etcd: %s\nquorate: %s", grown[0], grown[1])
	}
}
