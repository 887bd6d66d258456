package auth

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// TestGoWatcherWaitsForStrictAuditLog adds a watcher to a stream while a strict audit log is unwritable, directly and
// through the gRPC proxy. The Go client never retries a refused watcher, so the watcher must wait for the log.
func TestGoWatcherWaitsForStrictAuditLog(t *testing.T) {
	harness.Parallel(t)
	log := filepath.Join(t.TempDir(), "audit.json")
	c := apicase.NewCaller(t, harness.Launch(t, harness.Ours, "--audit-log-path="+log, "--audit-strict",
		`--log-rotation-config-json={"maxsize":1}`))
	proxy := fixture.StartProxy(t, fixture.ServerBinaries(t)[1], []string{c.M.Endpoint()})
	var clients []*clientv3.Client
	var channels []clientv3.WatchChan
	for _, endpoint := range []string{c.M.Endpoint(), proxy.Address} {
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, Logger: zap.NewNop()})
		c.Must(err)
		defer client.Close()
		clients, channels = append(clients, client), append(channels, client.Watch(c.Ctx, "a"))
	}
	put := func(key string) error {
		_, err := c.KV.Put(c.Ctx, &pb.PutRequest{Key: []byte(key)})
		return err
	}

	// Replace the log with a directory, so that writing to it fails.
	c.Must(os.Rename(log, log+".old"))
	c.Must(os.Mkdir(log, 0o700))
	expect.Eventually(t, "puts are rejected", func() bool { return put("x") != nil })
	added := make(chan clientv3.WatchChan, len(clients))
	for _, client := range clients {
		go func() { added <- client.Watch(c.Ctx, "a", clientv3.WithPrefix()) }()
	}
	select {
	case channel := <-added:
		t.Fatalf("a new watcher did not wait for the audit log, and has %d responses", len(channel))
	case <-time.After(300 * time.Millisecond):
	}

	c.Must(os.Remove(log))
	for range clients {
		channels = append(channels, <-added)
	}
	expect.Eventually(t, "puts are accepted", func() bool { return put("a") == nil })
	for i, channel := range channels {
		if response := <-channel; len(response.Events) != 1 {
			t.Errorf("watcher %d gets %+v, %v", i, response, response.Err())
		}
	}
}
