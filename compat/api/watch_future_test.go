package api

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
)

const futureWatchWarning = "a client watches from a revision that the cluster has not reached"

// watchKeyFrom returns a stream with a confirmed watcher of the key "a".
func watchKeyFrom(t *testing.T, c *apicase.C, revision int64) pb.Watch_WatchClient {
	stream := expect.ResultOf(c.Watcher.Watch(c.Ctx))(t)
	create := &pb.WatchCreateRequest{Key: []byte("a"), StartRevision: revision}
	c.Must(stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}))
	expect.ResultOf(stream.Recv())(t)
	return stream
}

// writeWatchedKey writes the key "a", and returns the revision.
func writeWatchedKey(t *testing.T, c *apicase.C) int64 {
	return expect.ResultOf(c.KV.Put(c.Ctx, &pb.PutRequest{Key: []byte("a")}))(t).Header.Revision
}

// requireOneWarning waits for a warning, which must be the only one and name the given start revision.
func requireOneWarning(t *testing.T, m *harness.Member, start int64) {
	t.Helper()
	expect.Eventually(t, "the warning", func() bool { return strings.Contains(m.Log(), futureWatchWarning) })
	log := m.Log()
	if strings.Count(log, futureWatchWarning) != 1 || !strings.Contains(log, fmt.Sprintf(`"start-revision":%d,`, start)) ||
		!strings.Contains(log, "--bump-revision") {
		t.Errorf("want one warning about revision %d:\n%s", start, m.LogTail(10))
	}
}

// TestFutureWatchAfterRestore resumes watches after a restore without a revision bump. Both products skip the changes
// before the start revision, and Quorate warns of it.
func TestFutureWatchAfterRestore(t *testing.T) {
	harness.Parallel(t)
	for _, kind := range []harness.Kind{harness.Real, harness.Ours} {
		t.Run(kind.String(), func(t *testing.T) {
			harness.Parallel(t)
			m := harness.Launch(t, kind)
			before, file := apicase.NewCaller(t, m), filepath.Join(t.TempDir(), "snapshot.db")
			saved := writeWatchedKey(t, before)
			expect.ResultOf(m.Etcdctl("snapshot", "save", file))(t)
			resumed := writeWatchedKey(t, before) + 1
			m.Kill()
			restored := harness.Prepare(t, kind)
			expect.ResultOf(harness.Etcdutl("snapshot", "restore", file, "--data-dir", restored.Dir, "--name", restored.Name,
				"--initial-cluster", restored.Name+"="+restored.PeerURL(), "--initial-advertise-peer-urls", restored.PeerURL()))(t)
			harness.MustStart(t, restored)

			c := apicase.NewCaller(t, restored)
			watchKeyFrom(t, c, saved+1)
			watchKeyFrom(t, c, resumed)
			stream := watchKeyFrom(t, c, resumed)
			if kind == harness.Ours {
				requireOneWarning(t, restored, resumed)
			}
			writeWatchedKey(t, c)
			writeWatchedKey(t, c)
			if got := expect.ResultOf(stream.Recv())(t).Events[0].Kv.ModRevision; got != resumed {
				t.Errorf("the first event has revision %d, want %d", got, resumed)
			}
		})
	}
}

// TestFutureWatchOnLaggingMember moves a watch to a member that lacks the latest revisions, which is no reason to warn.
func TestFutureWatchOnLaggingMember(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, true, clusters.Mix("QQQ").Kinds())
	leader := c.WaitLeader()
	lagging := c.Others(leader)[0]
	ahead, behind := apicase.NewCaller(t, leader), apicase.NewCaller(t, lagging)
	c.Net.Isolate(lagging, harness.Link{Hold: true})
	writeWatchedKey(t, ahead)
	stream := watchKeyFrom(t, behind, writeWatchedKey(t, ahead)+1)
	c.Net.Heal()
	future := writeWatchedKey(t, ahead) + 100
	expect.ResultOf(stream.Recv())(t)
	watchKeyFrom(t, behind, future)
	requireOneWarning(t, lagging, future)
}
