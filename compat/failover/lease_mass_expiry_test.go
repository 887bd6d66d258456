package failover

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/measure"
)

const (
	// One in this many leases has a key. All leases with a key expire at the same time.
	stormShare = 10
	// With more leases than this, etcd takes minutes or lets requests time out.
	stormRealMax = 200_000
	// The number of mass expiries (full size only).
	stormRounds = 7
	// The time allowed for granting one expiring lease and attaching its key.
	stormGrant = 150 * time.Microsecond
	// How long writes are measured before the leases expire, and again after they are gone.
	stormQuiet = 4 * time.Second
	// The interval of polling for remaining leases, long enough not to delay writes.
	stormPollInterval = 100 * time.Millisecond
	// The timeout for expired leases to be revoked.
	stormGoneMax = 60 * time.Second
)

// TestMassLeaseExpiry lets a tenth of all leases, each with a key, expire in the same second while a client writes. It
// also renews leases in bulk while the leader is killed.
func TestMassLeaseExpiry(t *testing.T) {
	harness.BesideOthers(t)
	leases := harness.Scaled(t, "leases", 2000, 1_000_000)
	part := func(name string, run func(*testing.T)) {
		t.Run(name, func(t *testing.T) {
			harness.BesideOthers(t)
			run(t)
		})
	}
	part("etcd", func(t *testing.T) { leaseStorm(t, harness.Real, min(leases, stormRealMax)) })
	part("quorate", func(t *testing.T) { leaseStorm(t, harness.Ours, leases) })
	part("leader killed", func(t *testing.T) { renewalStorm(t, leases/stormShare) })
}

func leaseStorm(t *testing.T, kind harness.Kind, leases int) {
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Minute)
	defer cancel()
	m := withLeases(ctx, t, kind, leases)
	rounds, phase := stormRounds, stormQuiet
	if leases <= stormRealMax {
		rounds = 1
	}
	if leases < stormRealMax {
		phase /= 10
	}
	client := m.Client()
	defer client.Close()
	var n latencyImpact
	for range rounds {
		end := grantMany(ctx, t, m, leases/stormShare, phase)
		time.Sleep(time.Until(end) - phase)
		n.round(t, client, min(phase, time.Until(end)), func() <-chan time.Time {
			return allGone(ctx, t, m, leases/stormShare, end)
		})
	}
	t.Logf("evidence: %s: p99 of puts %v in quiet, %v while %d leases with a key end (%d and %d puts); by rounds: %.2f",
		kind, measure.P99(n.quiet), measure.P99(n.during), leases/stormShare, len(n.quiet), len(n.during), n.ratios)
}

// withLeases starts a member and grants all leases except those that are meant to expire.
func withLeases(ctx context.Context, t *testing.T, kind harness.Kind, leases int) *harness.Member {
	m := harness.LaunchMeasured(t, kind, "--quota-backend-bytes=8000000000", "--log-level=error")
	lease := apicase.NewCaller(t, m).Lease
	granting := measure.Concurrently(t, 256, leases-leases/stormShare, func(int) error {
		_, err := lease.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 3600})
		return err
	})
	now, _, err := m.Memory()
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("evidence: %s: %d leases granted in %.1f s, %d MiB of memory", kind, leases, granting.Seconds(), now)
	return m
}

// grantMany grants leases, each with a key, that all expire in the same second (a TTL cannot be more precise). It
// returns the time of expiry, which lies at least the duration `phase` in the future.
func grantMany(ctx context.Context, t *testing.T, m *harness.Member, leases int, phase time.Duration) time.Time {
	t.Helper()
	c := apicase.NewCaller(t, m)
	end := time.Now().Add(phase + 5*time.Second + time.Duration(leases)*stormGrant)
	measure.Concurrently(t, 256, leases, func(i int) error {
		p, err := c.Lease.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: int64(time.Until(end).Seconds()) + 1})
		if err != nil {
			return err
		}
		_, err = c.KV.Put(ctx, &pb.PutRequest{Key: fmt.Appendf(nil, "leased%d", i), Lease: p.ID})
		return err
	})
	if n := leasedKeys(ctx, t, c); n != int64(leases) {
		left := time.Until(end)
		t.Fatalf("only %d leased keys exist %v before the leases expire", n, left)
	}
	return end
}

// leasedKeys counts the keys of the expiring leases.
func leasedKeys(ctx context.Context, t *testing.T, c *apicase.C) int64 {
	p, err := c.KV.Range(ctx, &pb.RangeRequest{Key: []byte("leased"), RangeEnd: []byte("leasee"), CountOnly: true})
	if err != nil {
		t.Error(err) // not Fatal, because this also runs outside the test's goroutine
	}
	return p.GetCount()
}

// allGone returns a channel that is closed when all leases that expired at end have been revoked, or stormGoneMax after
// end.
func allGone(ctx context.Context, t *testing.T, m *harness.Member, leases int, end time.Time) <-chan time.Time {
	c, gone := apicase.NewCaller(t, m), make(chan time.Time)
	go func() {
		defer close(gone)
		for time.Since(end) < stormGoneMax && leasedKeys(ctx, t, c) > 0 {
			time.Sleep(stormPollInterval)
		}
		if n := leasedKeys(ctx, t, c); n > 0 && m.Kind == harness.Ours { // etcd revokes a thousand a second
			t.Errorf("%d expired leases were not revoked", n)
		}
		t.Logf("evidence: %s: %d leases with a key were gone %.1f s after they ended", m.Kind, leases, time.Since(end).Seconds())
	}()
	return gone
}

// latencyImpact holds the write latencies with and without a disturbance, over several rounds. All three lists are
// sorted.
type latencyImpact struct {
	quiet, during []time.Duration
	// The ratio of the two p99 latencies in each round.
	ratios []float64
}

// round measures writes for one phase, then during the disturbance that begin starts, and then for another phase. The
// baseline is taken on both sides because the speed of a shared disk drifts.
func (n *latencyImpact) round(t *testing.T, client *clientv3.Client, phase time.Duration, begin func() <-chan time.Time) {
	around := measure.WriteLatencies(t, client, time.After(phase))
	beside := measure.WriteLatencies(t, client, begin())
	around = append(around, measure.WriteLatencies(t, client, time.After(phase))...)
	slices.Sort(around)
	n.ratios = append(n.ratios, float64(measure.P99(beside))/float64(measure.P99(around)))
	n.quiet, n.during = append(n.quiet, around...), append(n.during, beside...)
	slices.Sort(n.quiet)
	slices.Sort(n.during)
	slices.Sort(n.ratios)
}
