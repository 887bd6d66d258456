package auth

import (
	"context"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// TestRateLimitRejectsOnlyTheNoisyUser lets a rate-limited user send as much as possible, and measures the write
// latency of another user, in turns with and without that load. Only the limited user may be rejected.
func TestRateLimitRejectsOnlyTheNoisyUser(t *testing.T) {
	calls := harness.Scaled(t, "calls with users", 500, 5000)
	limits := fixture.WriteFile(t, filepath.Join(t.TempDir(), "limits"), "users: [{users: [ann], requestsPerSecond: 200}]")
	m := harness.LaunchMeasured(t, harness.Ours, append([]string{"--limits=" + limits}, fixture.CheapBcrypt...)...)
	c := apicase.NewCaller(t, m)
	c.Guarded("role grant r rw k l", "user grant bob r")
	token := map[string]string{"ann": c.Login("ann", "ann!"), "bob": c.Login("bob", "bob!")}
	put := func(ctx context.Context, name string) error {
		_, err := c.KV.Put(fixture.WithToken(ctx, token[name]), &pb.PutRequest{Key: []byte("k" + name), Value: make([]byte, 256)})
		return err
	}
	waits := map[string][]time.Duration{}
	var isLimited atomic.Bool
	for turn := range 10 {
		when := []string{"alone", "beside it"}[turn%2]
		ctx, stop := context.WithCancel(context.Background())
		var noise sync.WaitGroup
		for range 256 * (turn % 2) {
			noise.Go(func() {
				for ctx.Err() == nil {
					if err := put(ctx, "ann"); err != nil {
						isLimited.CompareAndSwap(false, strings.Contains(err.Error(), "too many requests"))
						time.Sleep(10 * time.Millisecond) // the shortest backoff of a realistic client
					}
				}
			})
		}
		if turn == 1 {
			expect.Eventually(t, "the noisy user reaches the rate limit", isLimited.Load)
		}
		if harness.IsScaled(t) {
			time.Sleep(1500 * time.Millisecond) // until the limited user has spent its burst allowance
		}
		for range max(calls/50, 10) {
			begun := time.Now()
			if err := put(ctx, "bob"); err != nil {
				t.Error(err)
			}
			waits[when] = append(waits[when], time.Since(begun))
			time.Sleep(time.Millisecond)
		}
		stop()
		noise.Wait()
	}
	p99 := func(when string) time.Duration {
		slices.Sort(waits[when])
		return waits[when][len(waits[when])*99/100]
	}
	alone, beside := p99("alone"), p99("beside it")
	t.Logf("evidence: writes of a user beside 256 clients of a limited one: p99 %s, alone %s, x%.2f", beside, alone,
		float64(beside)/float64(alone))
}
