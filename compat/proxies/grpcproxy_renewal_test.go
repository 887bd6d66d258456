package proxies

import (
	"fmt"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/observe"
)

// A client counts the TTL from its own request, so the response to an earlier request must not answer it.
func TestGrpcProxyAnswersNoRenewalWithAnEarlierOne(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, clusters.Mix("Q").Kinds())
	member, ctx, must := c.WaitLeader(), proxyContext(t), expect.Succeeds(t)
	leases := pb.NewLeaseClient(fixture.StartProxy(t, fixture.ServerBinaries(t)[1], harness.Endpoints(c.Members)).Dial())
	request := &pb.LeaseKeepAliveRequest{ID: expect.ResultOf(leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 600}))(t).ID}
	renewals := expect.ResultOf(leases.LeaseKeepAlive(ctx))(t)
	must(nil, renewals.Send(request))
	must(renewals.Recv())

	// The frozen member keeps the second renewal in flight while the third one reaches the proxy.
	fixture.SignalMember(t, member, syscall.SIGSTOP)
	must(nil, renewals.Send(request))
	must(nil, renewals.Send(request))
	time.Sleep(200 * time.Millisecond)
	fixture.SignalMember(t, member, syscall.SIGCONT)
	must(renewals.Recv())
	must(renewals.Recv())
	if count := observe.Scrape(member)["etcd_debugging_lease_renewed_total"]; count < 3 {
		t.Errorf("the proxy confirmed 3 renewals, but the member made %v", count)
	}
}

// The renewals fill every queue and flow-control window between the proxy and a frozen member. Responses are larger than
// requests, so the proxy must read them before it can send again.
func TestGrpcProxyAnswersMoreRenewalsThanItsQueuesHold(t *testing.T) {
	harness.Parallel(t)
	const streams, each = 40, 3000
	member, ctx, must := harness.Launch(t, harness.Ours), proxyContext(t), expect.Succeeds(t)
	leases := pb.NewLeaseClient(fixture.StartProxy(t, fixture.ServerBinaries(t)[1], []string{member.Endpoint()}).Dial())
	first := expect.ResultOf(leases.LeaseKeepAlive(ctx))(t)
	must(nil, first.Send(&pb.LeaseKeepAliveRequest{ID: 1}))
	must(first.Recv())

	fixture.SignalMember(t, member, syscall.SIGSTOP)
	var sent, answered sync.WaitGroup
	for stream := range int64(streams) {
		renewals := expect.ResultOf(leases.LeaseKeepAlive(ctx))(t)
		sent.Go(func() {
			for n := range int64(each) {
				// Recv reports the error of a broken stream.
				_ = renewals.Send(&pb.LeaseKeepAliveRequest{ID: 1<<62 + stream*each + n})
			}
		})
		answered.Go(func() {
			for n := range each {
				if _, err := renewals.Recv(); err != nil {
					t.Errorf("stream %d ended after %d responses: %v", stream, n, err)
					return
				}
			}
		})
	}
	sent.Wait()
	// The member stays frozen while the proxy forwards what it has received. A slow machine only makes the test easier.
	time.Sleep(1500 * time.Millisecond)
	fixture.SignalMember(t, member, syscall.SIGCONT)
	answered.Wait()
}

// A renewal is the only call while the proxy's member is frozen. The periodic probe would be too late for many leases,
// so the slow renewal must cause the failover.
func TestSlowRenewalMovesGrpcProxyFromFrozenMember(t *testing.T) {
	harness.Parallel(t)
	for _, one := range []struct{ isLeader, hasStream bool }{{false, true}, {true, true}, {false, false}} {
		t.Run(fmt.Sprintf("leader=%t/stream=%t", one.isLeader, one.hasStream), func(t *testing.T) {
			harness.Parallel(t)
			c := harness.LaunchCluster(t, false, clusters.Mix("QQQ").Kinds())
			p := fixture.StartProxy(t, fixture.ServerBinaries(t)[1], harness.Endpoints(c.Members))
			ctx, conn, must := proxyContext(t), p.Dial(), expect.Succeeds(t)
			first := memberBehind(t, ctx, c, conn)
			if one.isLeader {
				c.MoveLeader(first)
			} else {
				c.MoveLeader(c.Others(first)[0])
			}
			c.Settle()
			request := &pb.LeaseKeepAliveRequest{ID: int64(expect.ResultOf(c.ClientOf(first).Grant(ctx, 600))(t).ID)}
			renewals := expect.ResultOf(pb.NewLeaseClient(conn).LeaseKeepAlive(ctx))(t)
			if one.hasStream {
				must(nil, renewals.Send(request))
				must(renewals.Recv())
			}

			fixture.SignalMember(t, first, syscall.SIGSTOP)
			defer first.Kill()
			must(nil, renewals.Send(request))
			if ttl := expect.ResultOf(renewals.Recv())(t).TTL; ttl != 600 {
				t.Errorf("the renewal has the TTL %d", ttl)
			}
			p.Until("switching to another member")
			if log := string(expect.ResultOf(os.ReadFile(p.Log))(t)); !strings.Contains(log, "much slower than another") {
				harness.Timing(t).Errorf("the proxy has waited for its probe\n%s", log)
			}
		})
	}
}
