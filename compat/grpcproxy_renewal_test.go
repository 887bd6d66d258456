package compat

import (
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/harness"
)

// A client counts the TTL from its own request, so the response to an earlier request must not answer it.
func TestGrpcProxyAnswersNoRenewalWithAnEarlierOne(t *testing.T) {
	t.Parallel()
	c := harness.LaunchCluster(t, false, mix("Q").kinds())
	member, ctx, must := c.WaitLeader(), proxyContext(t), succeeds(t)
	leases := pb.NewLeaseClient(startProxy(t, gatewayBins(t)[1], harness.Endpoints(c.Members)).dial())
	request := &pb.LeaseKeepAliveRequest{ID: resultOf(leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 600}))(t).ID}
	renewals := resultOf(leases.LeaseKeepAlive(ctx))(t)
	must(nil, renewals.Send(request))
	must(renewals.Recv())

	// The frozen member keeps the second renewal in flight while the third one reaches the proxy.
	signalMember(t, member, syscall.SIGSTOP)
	must(nil, renewals.Send(request))
	must(nil, renewals.Send(request))
	time.Sleep(200 * time.Millisecond)
	signalMember(t, member, syscall.SIGCONT)
	must(renewals.Recv())
	must(renewals.Recv())
	if count := scrape(member)["etcd_debugging_lease_renewed_total"]; count < 3 {
		t.Errorf("the proxy confirmed 3 renewals, but the member made %v", count)
	}
}
