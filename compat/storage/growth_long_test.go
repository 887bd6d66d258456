//go:build soak

package storage

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/observe"
)

// inTurnWithLimit runs a subtest for each product. Quorate's flags include a memory limit, which etcd does not have.
func inTurnWithLimit(t *testing.T, limitMiB int, run func(*testing.T, harness.Kind, []string)) {
	limit := fmt.Sprintf("--memory-limit=%dMiB", limitMiB)
	t.Run("quorate", func(t *testing.T) { run(t, harness.Ours, []string{roomyQuota, limit}) })
	t.Run("etcd", func(t *testing.T) { run(t, harness.Real, []string{roomyQuota}) })
}

// overwrite starts writers that each put the same keys in one transaction, again and again, until the test ends. It
// returns the count of acknowledged puts.
func overwrite(t *testing.T, m *harness.Member, writers int, set keySet, pause time.Duration) *atomic.Int64 {
	kv, txn := apicase.NewCaller(t, m).KV, &pb.TxnRequest{}
	for i := range set.keys {
		put := &pb.PutRequest{Key: fmt.Appendf(nil, "hot/%d", i), Value: make([]byte, set.valueBytes)}
		txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}})
	}
	var puts atomic.Int64
	var all sync.WaitGroup
	t.Cleanup(all.Wait)
	for range writers {
		all.Go(func() {
			for ; t.Context().Err() == nil; time.Sleep(pause) {
				if _, err := kv.Txn(t.Context(), txn); err == nil {
					puts.Add(int64(set.keys))
				} else if m.Kind == harness.Ours && t.Context().Err() == nil {
					t.Errorf("a write failed: %v", err)
					return
				}
			}
		})
	}
	return &puts
}

// TestGrowthNewMember adds a learner to a member with up to 2 GB of data, while clients write up to 16 MB/s.
func TestGrowthNewMember(t *testing.T) {
	const limit = 512
	megabytes := harness.Scaled(t, "MB for a new member", 50, 2000)
	inTurnWithLimit(t, limit, func(t *testing.T, kind harness.Kind, flags []string) {
		if megabytes < 2000 { // with the defaults, the log of a small run would still be complete
			flags = append(flags, "--snapshot-count=100", "--snapshot-catchup-entries=100")
		}
		c := harness.NewCluster(t, false, []harness.Kind{kind}, flags...)
		c.Env, c.Learns = []string{"ETCD_VERIFY="}, 10*time.Minute
		leader := c.Members[0]
		leader.Env = c.Env
		c.Start(leader)
		keySet{megabytes * 20, 50_000}.write(t, leader, 0)
		puts, begun := overwrite(t, leader, 8, keySet{1, 20_000}, 10*time.Millisecond), time.Now()
		joined := c.Join(kind, true)
		for ; ; time.Sleep(100 * time.Millisecond) {
			ahead, _ := leader.Status()
			behind, _ := joined.Status()
			if ahead != nil && behind.GetRaftAppliedIndex()+50 >= ahead.RaftAppliedIndex {
				break
			}
			if time.Since(begun) > c.Learns {
				t.Fatal("the new member does not catch up")
			}
		}
		took, written, snapshots := time.Since(begun), puts.Load(), 0.0
		for name, value := range observe.Scrape(leader) {
			for _, state := range []string{"success", "failures", "inflights_total"} {
				if strings.HasPrefix(name, "etcd_network_snapshot_send_"+state) {
					snapshots += value
				}
			}
		}
		peak := peakMiB(t, leader)
		t.Logf("evidence: %s: a new member got %d MB in %.1f s, during %d puts of 20 kB; snapshots: %v; the leader's peak: %d MiB",
			kind, megabytes, took.Seconds(), written, snapshots, peak)
		if kind == harness.Ours && (snapshots != 1 || peak > limit || written == 0) {
			t.Errorf("expected one snapshot under writes, within %d MiB", limit)
		}
	})
}

// TestGrowthOverwrites overwrites 128 keys as fast as possible, in both products at the same time.
// It compacts after a fixed number of revisions. With a fixed time, the retained history would follow the write rate.
func TestGrowthOverwrites(t *testing.T) {
	const revisionsPerCompaction = 1000
	duration := time.Duration(harness.Scaled(t, "seconds", 20, 600)) * time.Second
	fixture.Both(func(kind harness.Kind) bool {
		return t.Run(kind.String(), func(t *testing.T) {
			m := harness.LaunchMeasured(t, kind)
			client, puts := fixture.Client(t, m), overwrite(t, m, 16, keySet{128, 100}, 0)
			var largest [5]int64 // the largest file in each fifth of the run, in MiB
			compactAt, begun := int64(1), time.Now()
			for ; time.Since(begun) < duration; time.Sleep(50 * time.Millisecond) {
				fifth := min(5*time.Since(begun)/duration, 4)
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				status, err := client.Status(ctx, m.Endpoint())
				if err == nil && status.Header.Revision >= compactAt+revisionsPerCompaction {
					_, err = client.Compact(ctx, compactAt)
					compactAt = status.Header.Revision
				}
				cancel()
				if status != nil {
					largest[fifth] = max(largest[fifth], status.DbSize>>20)
				}
				if err != nil && kind == harness.Ours {
					t.Fatal(err)
				}
			}
			t.Logf("evidence: %s: %d overwrites in %v; the largest size in each fifth of that time: %v MiB",
				kind, puts.Load(), duration, largest)
			// Steady growth would make the last fifth 2.5 times as large as the second.
			if kind == harness.Ours && (2*largest[4] > 3*slices.Max(largest[:2]) || puts.Load() == 0) {
				t.Error("the size is not flat")
			}
		})
	})
}

// TestGrowthDeletion deletes up to 1 GB of values that four watchers ask for.
func TestGrowthDeletion(t *testing.T) {
	const limit = 300
	megabytes := harness.Scaled(t, "deleted MB", 20, 1000)
	inTurnWithLimit(t, limit, func(t *testing.T, kind harness.Kind, flags []string) {
		m, set := harness.LaunchMeasured(t, kind, flags...), keySet{megabytes * 20, 50_000}
		set.write(t, m, 0)
		// Without fragments, etcd and this process would each need several more copies of the data.
		watch := watchGRPC(0, true)
		wait, begun := startWatchers(t, m, set.keys, watch, watch, watch, watch), time.Now()
		expect.Succeeds(t)(fixture.Client(t, m).Delete(t.Context(), firstKey, clientv3.WithPrefix()))
		wait()
		peak := peakMiB(t, m)
		t.Logf("evidence: %s: four watchers got the %d MB of a deletion in %.1f s; peak: %d MiB",
			kind, megabytes, time.Since(begun).Seconds(), peak)
		if kind == harness.Ours && peak > limit {
			t.Errorf("the peak exceeds %d MiB", limit)
		}
	})
}
