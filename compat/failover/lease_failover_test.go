package failover

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/measure"
)

const (
	checkpointGate = "--feature-gates=LeaseCheckpoint=true"
	checkpointTTL  = 60 // seconds
	// The time that leader changes may add to a lease: the time since the last checkpoint (a tenth of the TTL), two
	// election timeouts for each of the two changes, and rounding.
	checkpointSlack = 14 * time.Second
)

// TestLeaseCheckpointsKeepRemainingTTL changes the leader twice, the second time by a kill. With lease checkpoints, a
// lease that is not renewed keeps its remaining TTL, and a renewed lease gets its full TTL again.
func TestLeaseCheckpointsKeepRemainingTTL(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, clusters.Mix("QQQ").Kinds(), checkpointGate)
	client := c.Client()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	grant := func() (clientv3.LeaseID, time.Time, time.Time) {
		asked := time.Now()
		p, err := client.Grant(ctx, checkpointTTL)
		if err != nil {
			t.Fatal(err)
		}
		return p.ID, asked, time.Now()
	}
	renewed, _, _ := grant()
	left, asked, told := grant()
	time.Sleep(19 * time.Second)
	next := c.Others(c.WaitLeader())[0]
	c.MoveLeader(next)
	time.Sleep(3 * time.Second)
	if _, err := client.KeepAliveOnce(ctx, renewed); err != nil {
		t.Fatal(err)
	}
	killed := time.Now()
	next.Kill()
	for _, lease := range []struct {
		id          clientv3.LeaseID
		least, most time.Time // the lease's TTL started between these times
	}{{left, asked, told}, {renewed, killed, time.Now().Add(time.Minute)}} {
		before := time.Now()
		p, err := client.TimeToLive(ctx, lease.id)
		if err != nil {
			t.Fatal(err)
		}
		least := checkpointTTL*time.Second - time.Since(lease.least) - time.Second
		most := checkpointTTL*time.Second - before.Sub(lease.most) + checkpointSlack
		if ttl := time.Duration(p.TTL) * time.Second; ttl < least {
			t.Errorf("%v are left of lease %x, less than %v", ttl, lease.id, least)
		} else if ttl > most { // slow elections add time
			harness.Timing(t).Errorf("%v are left of lease %x, more than %v", ttl, lease.id, most)
		}
	}
}

// TestNewLeaderRestartsLeaseTTL compares the default: a new leader gives every lease its full time.
func TestNewLeaderRestartsLeaseTTL(t *testing.T) {
	harness.Parallel(t)
	for _, products := range []clusters.Mix{"EEE", "QQQ"} {
		t.Run(string(products), func(t *testing.T) {
			harness.Parallel(t)
			c := harness.LaunchCluster(t, false, products.Kinds())
			client := c.Client()
			granted, err := client.Grant(t.Context(), checkpointTTL)
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(8 * time.Second)
			moved := time.Now()
			c.MoveLeader(c.Others(c.WaitLeader())[0])
			left, err := client.TimeToLive(t.Context(), granted.ID)
			if err != nil {
				t.Fatal(err)
			}
			if least := checkpointTTL - time.Since(moved).Seconds() - 1; float64(left.TTL) < least {
				t.Errorf("%d s are left, less than %.0f", left.TTL, least)
			}
		})
	}
}

// TestLeaseIsNotShortenedInMixedCluster moves leadership between the products while a client renews late. No checkpoint
// of Quorate may shorten a lease that etcd has renewed since.
func TestLeaseIsNotShortenedInMixedCluster(t *testing.T) {
	harness.Parallel(t)
	const ttl = 9
	c := harness.LaunchCluster(t, false, clusters.Mix("QQE").Kinds(), checkpointGate)
	ours, etcd := c.Members[0], c.Members[2]
	client := c.Client()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	renewed := time.Now()
	// The lease may expire if the test itself comes too late. Any earlier expiry is a lost lease.
	reporter := func() testing.TB { return harness.TimingIf(t, time.Since(renewed) >= ttl*time.Second) }
	renew := func(id clientv3.LeaseID) {
		t.Helper()
		asked := time.Now()
		if p, err := client.KeepAliveOnce(ctx, id); err != nil || p.TTL != ttl {
			reporter().Fatalf("renewed: %v, %v", p, err)
		}
		renewed = asked
	}
	alive := func(id clientv3.LeaseID, why string) {
		t.Helper()
		if p, err := client.TimeToLive(ctx, id); err != nil || p.TTL < 0 {
			reporter().Fatalf("%s: %v, %v", why, p, err)
		}
	}
	c.MoveLeader(ours)
	p, err := client.Grant(ctx, ttl)
	if err != nil {
		t.Fatal(err)
	}
	renew(p.ID)
	time.Sleep(ttl * time.Second * 3 / 4) // the client renews late
	c.MoveLeader(etcd)
	for range 3 {
		renew(p.ID)
		time.Sleep(ttl * time.Second / 2)
		alive(p.ID, "ended by etcd")
	}
	renew(p.ID)
	c.MoveLeader(ours)
	time.Sleep(ttl * time.Second * 3 / 4)
	alive(p.ID, "ended by the leader after etcd")
	c.Agree(3)
}

const (
	stormTTL     = 15 // seconds
	stormConns   = 4
	stormStreams = 50 // on each connection
)

// renewalStorm renews leases over a few connections with many streams, and kills the leader. All leases are then
// renewed at the new leader at once, while a client writes. No lease may expire.
func renewalStorm(t *testing.T, leases int) {
	c := harness.LaunchCluster(t, false, clusters.Mix("QQQ").Kinds(), "--log-level=error")
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Minute)
	defer cancel()
	var clients []pb.LeaseClient
	for range stormConns {
		clients = append(clients, pb.NewLeaseClient(c.Client().ActiveConnection()))
	}
	ttl := int64(stormTTL + leases/2000) // allow for the time that the test needs to renew all leases
	granting := measure.Concurrently(t, 256, leases, func(i int) error {
		_, err := clients[i%stormConns].LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: int64(i), TTL: ttl})
		return err
	})
	storm := func() time.Duration {
		begun := time.Now()
		var all sync.WaitGroup
		var lost atomic.Int64
		for stream := range stormConns * stormStreams {
			all.Go(func() {
				for next := 1 + stream; next <= leases; {
					next = renewals(ctx, clients[stream%stormConns], next, leases, &lost)
					if ctx.Err() != nil {
						t.Error(ctx.Err())
						return
					}
				}
			})
		}
		all.Wait()
		if n := lost.Load(); n > 0 {
			t.Fatalf("%d of %d leases have expired", n, leases)
		}
		return time.Since(begun)
	}
	first, second := storm(), storm()
	writer := c.Client()
	end := make(chan time.Time)
	worst := make(chan time.Duration, 1)
	go func() { worst <- longestPause(ctx, writer, end) }()
	killed := time.Now()
	c.WaitLeader().Kill()
	after := storm()
	for time.Since(killed) < time.Duration(ttl)*time.Second*3/2 {
		time.Sleep(time.Duration(ttl) * time.Second / 4)
		storm()
	}
	close(end)
	t.Logf("evidence: %d leases granted in %.1f s, renewed in %.1f s first and %.1f s then, and in %.1f s after the leader was killed; longest pause of a writer %.1f s",
		leases, granting.Seconds(), first.Seconds(), second.Seconds(), after.Seconds(), (<-worst).Seconds())
}

// renewals pipelines the renewals of a stream's leases, starting at first, and returns the first lease that got no
// response.
func renewals(ctx context.Context, client pb.LeaseClient, first, leases int, lost *atomic.Int64) int {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := client.LeaseKeepAlive(ctx)
	if err != nil {
		time.Sleep(10 * time.Millisecond)
		return first
	}
	const step = stormConns * stormStreams
	go func() {
		for id := first; id <= leases; id += step {
			if stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(id)}) != nil {
				return
			}
		}
	}()
	for ; first <= leases; first += step {
		p, err := stream.Recv()
		if err != nil {
			time.Sleep(10 * time.Millisecond)
			return first
		}
		if p.TTL <= 0 {
			lost.Add(1)
		}
	}
	return first
}

// longestPause writes until end fires, and returns the longest gap between two successful writes.
func longestPause(ctx context.Context, client *clientv3.Client, end <-chan time.Time) time.Duration {
	var worst time.Duration
	last := time.Now()
	for i := 0; ; i++ {
		select {
		case <-end:
			return max(worst, time.Since(last))
		default:
		}
		call, cancel := context.WithTimeout(ctx, 2*time.Second)
		if _, err := client.Put(call, fmt.Sprint("beside", i%100), "x"); err == nil {
			worst, last = max(worst, time.Since(last)), time.Now()
		}
		cancel()
	}
}

// TestLeaseSurvivesFrozenLeader freezes the leader for longer than the TTL of a lease, which a client renews
// through the others. A request that waited at the frozen member must not find the lease expired.
func TestLeaseSurvivesFrozenLeader(t *testing.T) {
	harness.Parallel(t)
	const ttl = 10 // seconds
	c := harness.LaunchCluster(t, false, clusters.Mix("QQQ").Kinds())
	leader := c.WaitLeader()
	asking, renewing := apicase.NewCaller(t, leader), c.ClientOf(c.Others(leader)...)
	asking.Grant(7, ttl)
	asking.Must(syscall.Kill(leader.Pid(), syscall.SIGSTOP))
	thaw := time.AfterFunc((ttl+1)*time.Second, func() { _ = syscall.Kill(leader.Pid(), syscall.SIGCONT) })
	defer thaw.Stop()
	c.WaitLeader(c.Others(leader)...)
	_, err := renewing.KeepAlive(t.Context(), 7)
	asking.Must(err)
	response, err := asking.Lease.LeaseTimeToLive(asking.Ctx, &pb.LeaseTimeToLiveRequest{ID: 7})
	if err != nil || response.TTL <= 0 {
		t.Errorf("the resumed leader responded with %v, %v", response, err)
	}
}
