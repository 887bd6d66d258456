package failover

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/observe"
	"quorate/compat/internal/testcert"
)

// renewLease7 is the request with which a follower forwards a renewal of lease 7.
const renewLease7 = "POST /leases HTTP/1.1\r\nHost: leader\r\nContent-Length: 2\r\n\r\n\x08\x07"

// renewalsAtOnce exceeds the number of renewals that a Quorate follower forwards at once.
const renewalsAtOnce = 1200

// TestFollowerForwardsManyRenewals renews many leases at once through a follower, which forwards them to the leader
// over TLS.
func TestFollowerForwardsManyRenewals(t *testing.T) {
	harness.Parallel(t)
	clusters.EachMix(t, func(t *testing.T, m clusters.Mix) {
		s := testcert.NewDir(t)
		// The long election timeout keeps the leader in place when a busy machine delays its heartbeats.
		c := harness.NewCluster(t, false, m.Kinds(), "--election-timeout=3000")
		testcert.Secure(c, "--peer-cert-file="+s.Path("good.pem"), "--peer-key-file="+s.Path("good-key.pem"),
			"--peer-trusted-ca-file="+s.Path("ca.pem"), "--peer-client-cert-auth")
		c.Start(c.Members...)
		leader, follower := c.Members[0], c.Members[1]
		c.MoveLeader(leader)
		client := c.ClientOf(follower)
		granted := make([]clientv3.LeaseID, renewalsAtOnce)
		var wg sync.WaitGroup
		for worker := range 16 {
			wg.Go(func() {
				for i := worker; i < renewalsAtOnce; i += 16 {
					if lease, err := client.Grant(t.Context(), 600); err == nil {
						granted[i] = lease.ID
					}
				}
			})
		}
		wg.Wait()
		var renewed atomic.Int64
		for _, id := range granted {
			wg.Go(func() {
				ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
				defer cancel()
				if p, err := client.KeepAliveOnce(ctx, id); err == nil && p.TTL > 0 {
					renewed.Add(1)
				}
			})
		}
		wg.Wait()
		if renewed.Load() != renewalsAtOnce {
			// An etcd follower makes a TLS handshake for each renewal, which a busy machine cannot finish in time.
			harness.TimingIf(t, follower.Kind != harness.Ours).Errorf("%d of %d leases were renewed\n%s", renewed.Load(), renewalsAtOnce, leader.LogTail(5))
		}
		if now := c.WaitLeader(); now != leader {
			t.Errorf("%s has lost the leadership", leader.Name)
		}
		c.Agree(3)
	}, "QQQ", "QEE", "EQE")
}

// A forwarded renewal takes effect even if the follower has closed the connection before the leader reads it.
func TestAbandonedRenewalTakesEffect(t *testing.T) {
	harness.Parallel(t)
	clusters.EachMix(t, func(t *testing.T, m clusters.Mix) {
		c := harness.LaunchCluster(t, false, m.Kinds())
		leader := c.WaitLeader()
		leases := clientv3.RetryLeaseClient(c.ClientOf(leader))
		expect.ResultOf(leases.LeaseGrant(t.Context(), &pb.LeaseGrantRequest{ID: 7, TTL: 600}))(t)
		fixture.SignalMember(t, leader, syscall.SIGSTOP)
		conn := expect.ResultOf(net.Dial("tcp", strings.TrimPrefix(leader.PeerURL(), "http://")))(t)
		expect.ResultOf(io.WriteString(conn, renewLease7))(t)
		conn.Close()
		fixture.SignalMember(t, leader, syscall.SIGCONT)
		expect.Eventually(t, "the lease is renewed", func() bool {
			return observe.MetricOf(t, leader.ClientURL()+"/metrics", "etcd_debugging_lease_renewed_total") == 1
		})
	}, "Q", "E")
}

// Under a low open-file limit, followers may use the descriptors that clients leave unused. When those run out, the
// leader still serves renewals and clients.
func TestRenewalsUnderALowFileLimit(t *testing.T) {
	harness.Parallel(t)
	leader := fixture.LaunchAfter(t, "ulimit -n 1024", "--raft-read-timeout=10m")
	client := leader.Client()
	defer client.Close()
	expect.ResultOf(clientv3.RetryLeaseClient(client).LeaseGrant(t.Context(), &pb.LeaseGrantRequest{ID: 7, TTL: 600}))(t)
	open, servedAndClosed := 0, 0
	for range renewalsAtOnce {
		conn := expect.ResultOf(net.Dial("tcp", strings.TrimPrefix(leader.PeerURL(), "http://")))(t)
		defer conn.Close()
		_ = conn.SetDeadline(time.Now().Add(time.Minute))
		expect.ResultOf(io.WriteString(conn, renewLease7))(t)
		response := expect.ResultOf(http.ReadResponse(bufio.NewReader(conn), nil))(t)
		if response.StatusCode == http.StatusOK && response.Close {
			servedAndClosed++
		} else if response.StatusCode == http.StatusOK {
			open++
		}
	}
	if open < 700 || servedAndClosed == 0 {
		t.Errorf("%d connections were served and kept open, and %d were served and closed", open, servedAndClosed)
	}
	if renewed := observe.MetricOf(t, leader.ClientURL()+"/metrics", "etcd_debugging_lease_renewed_total"); int(renewed) < open+servedAndClosed {
		t.Errorf("%d renewals succeeded, but the leader counted %v", open+servedAndClosed, renewed)
	}
}
