package failover

import (
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/observe"
)

// A mutableConn loses what it writes once it is muted, as behind a partition.
type mutableConn struct {
	net.Conn
	isMuted *atomic.Bool
}

func (c mutableConn) Write(data []byte) (int, error) {
	if c.isMuted.Load() {
		return len(data), nil
	}
	return c.Conn.Write(data)
}

// TestLostWriteIsRepeatedOnlyForAWaitingCaller loses three writes with the leader. Only the one whose client answers a ping
// may be applied.
func TestLostWriteIsRepeatedOnlyForAWaitingCaller(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, true, clusters.Mix("QQQ").Kinds(), "--auto-move-leader=false")
	leader := c.WaitLeader()
	follower := c.Others(leader)[0]
	var isMuted atomic.Bool
	muted := expect.ResultOf(follower.Dial(grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", follower.Endpoint())
		return mutableConn{conn, &isMuted}, err
	})))(t)
	defer muted.Close()
	plain := expect.ResultOf(follower.Plain())(t)
	fixture.WriteThrough(t, follower)

	c.Net.Set(follower, leader, harness.Link{Cut: true})
	var calls sync.WaitGroup
	var waiting, silent error
	var answer []byte
	calls.Go(func() { _, waiting = pb.NewKVClient(plain).Put(t.Context(), &pb.PutRequest{Key: []byte("k/waiting")}) })
	calls.Go(func() { _, silent = pb.NewKVClient(muted).Put(t.Context(), &pb.PutRequest{Key: []byte("k/silent")}) })
	calls.Go(func() {
		// The key is "k/json".
		response, err := http.Post(follower.ClientURL()+"/v3/kv/put", "", strings.NewReader(`{"key":"ay9qc29u"}`))
		if err == nil {
			defer response.Body.Close()
			answer, _ = io.ReadAll(response.Body)
		}
	})
	expect.Eventually(t, "the follower has all writes", func() bool {
		return observe.Scrape(follower)["etcd_server_proposals_pending"] == 3
	})
	isMuted.Store(true)
	leader.Kill()
	calls.Wait()

	keys := fixture.MustGet(t, c.ClientOf(follower), "k/").Kvs
	if silent == nil || len(keys) > 1 || len(keys) == 1 && string(keys[0].Key) != "k/waiting" {
		t.Errorf("an abandoned write was applied: %v", keys)
	}
	// On a busy machine, the election may outlast the request timeout.
	if waiting != nil || !strings.Contains(string(answer), "previous leader failure") {
		harness.Timing(t).Fatalf("the waiting client got %v, and the JSON client %s", waiting, answer)
	}
}
