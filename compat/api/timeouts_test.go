package api

import (
	"fmt"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/rawhttp2"
)

// TestClientDeadlinesMatchEtcd compares how a client's deadline ends blocking calls and open streams.
func TestClientDeadlinesMatchEtcd(t *testing.T) {
	harness.Parallel(t)
	watch := rawhttp2.Encoded(t, &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{
		CreateRequest: &pb.WatchCreateRequest{Key: []byte("a")}}})
	out := fixture.Both(func(kind harness.Kind) string {
		m, ways := rawhttp2.LaunchWithClientPorts(t, kind)
		client := m.Client()
		defer client.Close()
		granted, err := client.Grant(t.Context(), 600)
		if err != nil {
			return err.Error()
		}
		lease := int64(granted.ID)
		// Hold the lock, so that the next Lock call blocks.
		if _, err := v3lockpb.NewLockClient(client.ActiveConnection()).Lock(t.Context(),
			&v3lockpb.LockRequest{Name: []byte("lock"), Lease: lease}); err != nil {
			return err.Error()
		}
		other, err := client.Grant(t.Context(), 600)
		if err != nil {
			return err.Error()
		}
		var lines []string
		for _, way := range ways {
			for _, one := range []struct {
				path    string
				message []byte
				more    bool
			}{
				{"/etcdserverpb.Watch/Watch", watch, true},
				{"/etcdserverpb.Watch/Watch", watch, false},
				{"/etcdserverpb.Lease/LeaseKeepAlive", rawhttp2.Encoded(t, &pb.LeaseKeepAliveRequest{ID: lease}), true},
				{"/v3electionpb.Election/Observe", rawhttp2.Encoded(t, &v3electionpb.LeaderRequest{Name: []byte("nobody")}), false},
				{"/grpc.health.v1.Health/Watch", nil, false},
				{"/v3lockpb.Lock/Lock", rawhttp2.Encoded(t, &v3lockpb.LockRequest{Name: []byte("lock"), Lease: int64(other.ID)}), false},
				{apicase.RangePath, []byte{0x0a, 1, 'a'}, true},
			} {
				a := rawhttp2.NewClient(way)
				began := time.Now()
				a.Ask(rawhttp2.Headers(one.path, "grpc-timeout=300m"), one.message, one.more)
				ended := a.Ended(5 * time.Second)
				// Whether etcd resets the stream or sends a status depends on a race between its timers.
				for _, one := range []string{"reset: CANCEL", `status 4 "context deadline exceeded"`, `status 1 "Stream has ended."`} {
					if ended == one {
						ended = "ended by its deadline"
					}
				}
				early := time.Since(began) < 290*time.Millisecond
				lines = append(lines, fmt.Sprintf("%s: %s, more %v: %s, early %v", way.Name, one.path, one.more, ended, early))
				a.Conn.Close()
			}
		}
		return expect.JoinLines(lines)
	})
	t.Logf("%s", out[0])
	if out[0] != out[1] {
		t.Errorf("answers differ\n%s", expect.SideBySide(out[0], out[1]))
	}
}
