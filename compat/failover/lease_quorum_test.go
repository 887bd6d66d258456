package failover

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/lease/leasepb"
	"google.golang.org/protobuf/proto"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/measure"
)

// cutOffLeader closes the leader's peer connections and refuses new ones. The others conclude that it has exited, and
// elect a successor before it steps down. The result is that successor.
func cutOffLeader(c *harness.Cluster, leader *harness.Member) *harness.Member {
	c.Net.Refuse(leader)
	c.Net.Isolate(leader, clusters.Cut)
	return c.WaitLeader(c.Others(leader)...)
}

// A leaseRequest returns nil if the member answers it. "Not found" is an answer too.
type leaseRequest func(ctx context.Context, id clientv3.LeaseID) error

// leaseRequestsTo returns all ways to renew or query a lease at a member, by name.
func leaseRequestsTo(c *harness.Cluster, m *harness.Member) map[string]leaseRequest {
	client := c.ClientOf(m)
	return map[string]leaseRequest{
		"renewal": func(ctx context.Context, id clientv3.LeaseID) error {
			if _, err := client.KeepAliveOnce(ctx, id); !errors.Is(err, rpctypes.ErrLeaseNotFound) {
				return err
			}
			return nil
		},
		"TTL query": func(ctx context.Context, id clientv3.LeaseID) error {
			_, err := client.TimeToLive(ctx, id)
			return err
		},
		"forwarded renewal": func(ctx context.Context, id clientv3.LeaseID) error {
			return forwardLeaseRequest(ctx, m.PeerURL()+"/leases", &pb.LeaseKeepAliveRequest{ID: int64(id)})
		},
		"forwarded TTL query": func(ctx context.Context, id clientv3.LeaseID) error {
			return forwardLeaseRequest(ctx, m.PeerURL()+"/leases/internal",
				&leasepb.LeaseInternalRequest{LeaseTimeToLiveRequest: &pb.LeaseTimeToLiveRequest{ID: int64(id)}})
		},
	}
}

// forwardLeaseRequest sends a leaseRequest to a peer port, as a follower does.
func forwardLeaseRequest(ctx context.Context, url string, message proto.Message) error {
	body, err := proto.Marshal(message)
	if err != nil {
		return err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK && response.StatusCode != http.StatusNotFound {
		return fmt.Errorf("%s: %s", url, response.Status)
	}
	return nil
}

// A leader that is cut off cannot know which leases its successor has granted or revoked, so it must not answer.
func TestDeposedLeaderAnswersNoLeaseRequest(t *testing.T) {
	harness.Parallel(t)
	c := harness.NewCluster(t, true, clusters.Mix("QQQ").Kinds())
	leader := c.Members[0]
	leader.Flags = neverCampaigns // nor does it step down
	c.Start(c.Members...)
	c.MoveLeader(leader)
	revoked := expect.ResultOf(c.ClientOf(leader).Grant(t.Context(), 600))(t).ID
	requests := leaseRequestsTo(c, leader)
	for name, request := range requests {
		expect.Eventually(t, "a connected leader answers a "+name, func() bool {
			c.MoveLeader(leader)
			return request(t.Context(), revoked) == nil
		})
	}

	majority := c.ClientOf(cutOffLeader(c, leader))
	granted := expect.ResultOf(majority.Grant(t.Context(), 600))(t).ID
	expect.ResultOf(majority.Revoke(t.Context(), revoked))(t)
	ctx, cancel := context.WithTimeout(t.Context(), harness.CallMax)
	defer cancel()
	var calls sync.WaitGroup
	for name, request := range requests {
		for change, id := range map[string]clientv3.LeaseID{"granted": granted, "revoked": revoked} {
			calls.Go(func() {
				if request(ctx, id) == nil {
					t.Errorf("the deposed leader has answered a %s for a lease that its successor has %s", name, change)
				}
			})
		}
	}
	calls.Wait()
}

// The holder of a lock renews its lease at the new leader, and then at the deposed one for as long as that succeeds.
// No other client may get the lock within a TTL that either leader has confirmed.
func TestLockIsHeldForTheConfirmedTTL(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, true, clusters.Mix("QQQ").Kinds())
	leader := c.WaitLeader()
	holder := c.ClientOf(leader)
	asked := time.Now()
	lease := expect.ResultOf(holder.Grant(t.Context(), 5))(t)
	heldUntil := asked.Add(time.Duration(lease.TTL) * time.Second)
	if err := (<-apicase.NewCaller(t, leader).Lock(t.Context(), "lock", int64(lease.ID))).Err; err != nil {
		t.Fatalf("the first client did not get the lock: %v", err)
	}
	renew := func(client *clientv3.Client) bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		asked := time.Now()
		response, err := client.KeepAliveOnce(ctx, lease.ID)
		if err == nil {
			heldUntil = asked.Add(time.Duration(response.TTL) * time.Second)
		}
		return err == nil
	}

	successor := cutOffLeader(c, leader)
	renew(c.ClientOf(successor))
	expect.Eventually(t, "the deposed leader confirms no renewal", func() bool { return !renew(holder) })
	rival := apicase.NewCaller(t, successor)
	if err := (<-rival.Lock(rival.Ctx, "lock", 0)).Err; err != nil {
		t.Fatal(err)
	}
	if overlap := time.Until(heldUntil); overlap > 0 {
		t.Errorf("two clients hold the lock for %v", measure.RoundMillis(overlap))
	}
}
