package proxies

import (
	"context"
	"fmt"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// TestGrpcProxyLeavesStalledMember stalls all disks, and then only that of the proxy's member. The proxy must stay
// while no member is better, and must then move its calls and watches, although its member still knows a leader.
func TestGrpcProxyLeavesStalledMember(t *testing.T) {
	harness.Parallel(t)
	for _, members := range []clusters.Mix{"QQQ", "EEE"} {
		for _, hasUsers := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/users=%t", members, hasUsers), func(t *testing.T) {
				harness.Parallel(t)
				leaveStalledMember(t, members, hasUsers)
			})
		}
	}
}

func leaveStalledMember(t *testing.T, members clusters.Mix, hasUsers bool) {
	c := harness.NewCluster(t, false, members.Kinds(), "--election-timeout=5000", "--bcrypt-cost=4")
	disks := map[*harness.Member]*harness.Disk{}
	for _, m := range c.Members {
		disks[m] = fixture.AttachDisk(t, m)
	}
	c.Start(c.Members...)
	endpoints := harness.Endpoints(c.Members)
	ctx, conn, must := proxyContext(t), fixture.StartProxy(t, fixture.ServerBinaries(t)[1], endpoints).Dial(), expect.Succeeds(t)
	first := memberBehind(t, ctx, c, conn)
	firstID := c.MustID(first)
	c.MoveLeader(c.Others(first)[0])
	if hasUsers {
		admin := c.ClientOf(first)
		must(admin.UserAdd(ctx, "root", "secret"))
		must(admin.UserGrantRole(ctx, "root", "root"))
		must(admin.AuthEnable(ctx))
		ctx = fixture.WithToken(ctx, expect.ResultOf(admin.Authenticate(ctx, "root", "secret"))(t).Token)
	}
	watch := openProxyWatch(t, ctx, conn).create("watched")
	put := func(key string, timeout time.Duration) (*pb.PutResponse, error) {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		return pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte(key)})
	}
	setSyncTime := func(delay time.Duration, members ...*harness.Member) {
		for _, m := range members {
			must(nil, disks[m].SetSyncTime(delay))
		}
	}

	setSyncTime(harness.Stalled, c.Members...)
	if _, err := put("key", 3*time.Second); err == nil {
		t.Fatal("a write has succeeded without a disk")
	}
	setSyncTime(0, c.Members...)
	if expect.ResultOf(put("key", time.Minute))(t).Header.MemberId != firstID {
		harness.Timing(t).Fatalf("the proxy has switched members although all were stalled")
	}

	setSyncTime(harness.Stalled, first)
	defer setSyncTime(0, first)
	expect.Eventually(t, "another member serves a write", func() bool {
		response, err := put("key", time.Second)
		return err == nil && response.Header.MemberId != firstID
	})
	must(put("watched", time.Minute))
	watch.expect("watched")
}

// TestGrpcProxyWriteOutlastsPartition cuts off the proxy's member for less than the request timeout. The proxy moves
// on, but a write that it has already sent must succeed, as it does through etcd's proxy.
func TestGrpcProxyWriteOutlastsPartition(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, true, clusters.Mix("QQQ").Kinds())
	endpoints := harness.Endpoints(c.Members)
	ctx, conn := proxyContext(t), fixture.StartProxy(t, fixture.ServerBinaries(t)[1], endpoints).Dial()
	first := memberBehind(t, ctx, c, conn)
	c.MoveLeader(c.Others(first)[0])
	c.Settle()
	c.Net.Isolate(first, harness.Link{Hold: true})
	defer time.AfterFunc(4500*time.Millisecond, c.Net.Heal).Stop()
	if _, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte("key")}); err != nil {
		harness.Timing(t).Errorf("the write failed: %v", err)
	}
}

// TestIdleGrpcProxyLeavesFrozenMember freezes the member of a proxy that has only a watch. No call is slow, so the
// periodic probe must cause the failover.
func TestIdleGrpcProxyLeavesFrozenMember(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, clusters.Mix("QQQ").Kinds())
	p := fixture.StartProxy(t, fixture.ServerBinaries(t)[1], harness.Endpoints(c.Members))
	ctx, conn, must := proxyContext(t), p.Dial(), expect.Succeeds(t)
	first := memberBehind(t, ctx, c, conn)
	other := c.Others(first)[0]
	c.MoveLeader(other)
	c.Settle()
	watch := openProxyWatch(t, ctx, conn).create("key")
	fixture.SignalMember(t, first, syscall.SIGSTOP)
	defer first.Kill()
	must(c.ClientOf(other).Put(ctx, "key", ""))
	watch.expect("key")
	p.Until("the member does not answer")
}
