package api

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/observe"
)

// TestPhysicalCompactionOutlastsRequestTimeout makes a compaction take longer than the server's request timeout. A
// client that asked to wait for the compaction must still get a successful response when the rows are removed.
func TestPhysicalCompactionOutlastsRequestTimeout(t *testing.T) {
	harness.Parallel(t)
	out := fixture.Both(func(kind harness.Kind) string {
		m := harness.Launch(t, kind, "--compaction-batch-limit=100", "--compaction-sleep-interval=1s")
		client := m.Client()
		defer client.Close()
		last := fixture.FillRevisions(t, client, 1000)
		began := time.Now()
		_, err := client.Compact(t.Context(), last, clientv3.WithCompactPhysical())
		return fmt.Sprintf("%v, after more than other requests have: %v", err, time.Since(began) > 7*time.Second)
	})
	if out[0] != out[1] || !strings.HasPrefix(out[0], "<nil>") {
		t.Error(expect.SideBySide(out[0], out[1]))
	}
}

// TestCompactionPausesOnlyAfterFullBatches compacts fewer rows than one batch, which etcd does without any pause.
func TestCompactionPausesOnlyAfterFullBatches(t *testing.T) {
	harness.Parallel(t)
	for _, m := range fixture.LaunchPair(t, "--compaction-batch-limit=30000", "--compaction-sleep-interval=1000h",
		"--backend-batch-interval=1000h", "--backend-batch-limit=100000000") {
		client := m.Client()
		defer client.Close()
		ctx, cancel := context.WithTimeout(t.Context(), harness.ReadMax)
		defer cancel()
		expect.Succeeds(t)(client.Compact(ctx, putAndDelete(t, client, 0, 100), clientv3.WithCompactPhysical()))
	}
}

// TestCompactionKeepsUpWithAnyFlags writes and compacts under flags that alone would allow one batch in a lifetime.
func TestCompactionKeepsUpWithAnyFlags(t *testing.T) {
	harness.Parallel(t)
	const rounds, transactions = 20, 10
	for _, batch := range []string{"1", "1000", "10000", "1000000000"} {
		m := harness.Launch(t, harness.Ours, "--compaction-batch-limit="+batch, "--compaction-sleep-interval=1000h")
		client := m.Client()
		defer client.Close()
		for round := range rounds {
			expect.Succeeds(t)(client.Compact(t.Context(), putAndDelete(t, client, round, transactions)))
		}
		expect.Eventually(t, "batches of "+batch+" have removed most rows", func() bool {
			removed := observe.MetricOf(t, m.ClientURL()+"/metrics", "etcd_debugging_mvcc_db_compaction_keys_total")
			return removed > 0.7*rounds*transactions*2*128
		})
	}
}

// putAndDelete writes 128 new keys and deletes them, n times. It returns the last revision.
func putAndDelete(t *testing.T, client *clientv3.Client, round, n int) (revision int64) {
	for i := range n {
		var puts []clientv3.Op
		for key := range 128 {
			puts = append(puts, clientv3.OpPut(fmt.Sprintf("job/%d/%d/%d", round, i, key), ""))
		}
		expect.Succeeds(t)(client.Txn(t.Context()).Then(puts...).Commit())
		revision = expect.ResultOf(client.Delete(t.Context(), "job/", clientv3.WithPrefix()))(t).Header.Revision
	}
	return revision
}
