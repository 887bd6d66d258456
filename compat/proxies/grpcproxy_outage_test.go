package proxies

import (
	"context"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// TestGrpcProxyWaitsForAMember sends calls while no member runs. Both proxies complete them after the restart, except
// for a write that its client has cancelled.
func TestGrpcProxyWaitsForAMember(t *testing.T) {
	harness.Parallel(t)
	for i, name := range []string{"etcd", "quorate"} {
		t.Run(name, func(t *testing.T) {
			harness.Parallel(t)
			m := harness.Launch(t, harness.Ours)
			ctx, conn := proxyContext(t), fixture.StartProxy(t, fixture.ServerBinaries(t)[i], []string{m.Endpoint()}).Dial()
			kv, leases, key := pb.NewKVClient(conn), pb.NewLeaseClient(conn), []byte("key")
			revision := expect.ResultOf(kv.Put(ctx, &pb.PutRequest{Key: key}))(t).Header.Revision
			lease := expect.ResultOf(leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 600}))(t).ID
			renewed := expect.ResultOf(leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 600}))(t).ID
			renewals := expect.ResultOf(leases.LeaseKeepAlive(ctx))(t)
			m.Kill()
			// This call does not wait. Once it has failed, the proxy knows that its connection is gone.
			if _, err := pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{}); status.Code(err) != codes.Unavailable {
				t.Fatalf("Status without a member: %v", err)
			}
			expect.Succeeds(t)(nil, renewals.Send(&pb.LeaseKeepAliveRequest{ID: renewed}))
			var calls sync.WaitGroup
			for method, call := range map[string]func() (any, error){
				"Put":             func() (any, error) { return kv.Put(ctx, &pb.PutRequest{Key: key}) },
				"Range":           func() (any, error) { return kv.Range(ctx, &pb.RangeRequest{Key: key}) },
				"DeleteRange":     func() (any, error) { return kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: key}) },
				"Txn":             func() (any, error) { return kv.Txn(ctx, &pb.TxnRequest{}) },
				"Compact":         func() (any, error) { return kv.Compact(ctx, &pb.CompactionRequest{Revision: revision}) },
				"LeaseGrant":      func() (any, error) { return leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 600}) },
				"LeaseRevoke":     func() (any, error) { return leases.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: lease}) },
				"LeaseTimeToLive": func() (any, error) { return leases.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: 1}) },
				"LeaseKeepAlive":  func() (any, error) { return renewals.Recv() },
				"LeaseLeases":     func() (any, error) { return leases.LeaseLeases(ctx, &pb.LeaseLeasesRequest{}) },
			} {
				calls.Go(func() {
					if _, err := call(); err != nil {
						t.Errorf("%s: %v", method, err)
					}
				})
			}
			defer calls.Wait()
			abandoned, cancel := context.WithCancel(ctx)
			time.AfterFunc(time.Second, cancel)
			if _, err := kv.Put(abandoned, &pb.PutRequest{Key: []byte("cancelled")}); status.Code(err) != codes.Canceled {
				t.Errorf("the put must wait until it is cancelled: %v", err)
			}
			expect.Succeeds(t)(nil, m.Start())
			calls.Wait()
			if expect.ResultOf(kv.Range(ctx, &pb.RangeRequest{Key: []byte("cancelled")}))(t).Count != 0 {
				t.Error("the cancelled put was applied")
			}
		})
	}
}
