package storage

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/gorilla/websocket"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/measure"
	"quorate/compat/internal/observe"
)

// The range of the keys that a keySet writes, and the same in JSON.
const (
	firstKey, rangeEnd = "k", "l"
	rangeWithPrevious  = `{"key":"aw==","range_end":"bA==","prev_kv":true}`
	roomyQuota         = "--quota-backend-bytes=16000000000"
)

// keySet describes keys with values of one size.
type keySet struct{ keys, valueBytes int }

// write stores the keys, with a lease unless that is 0. Their number must be a multiple of 100.
func (s keySet) write(t *testing.T, m *harness.Member, lease int64) {
	kv, value, perTxn := apicase.NewCaller(t, m).KV, make([]byte, s.valueBytes), 100
	if s.valueBytes > 1000 {
		perTxn = 2
	}
	measure.Concurrently(t, 16, s.keys/perTxn, func(call int) error {
		txn := &pb.TxnRequest{}
		for i := range perTxn {
			put := &pb.PutRequest{Key: fmt.Appendf(nil, "k/%014d", call*perTxn+i), Value: value, Lease: lease}
			txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}})
		}
		_, err := kv.Txn(t.Context(), txn)
		return err
	})
	if t.Failed() {
		t.FailNow()
	}
}

func peakMiB(t *testing.T, m *harness.Member) int {
	_, peak, err := m.Memory()
	if err != nil {
		t.Fatal(err)
	}
	return peak
}

// TestDeletionsStayWithinTheMemoryLimit removes all keys in each possible way, while the caller and a watcher of each
// protocol receive the previous values. One more watcher reads them from the history.
func TestDeletionsStayWithinTheMemoryLimit(t *testing.T) {
	harness.BesideOthers(t)
	large := keySet{harness.Scaled(t, "deleted MB", 100, 1000) * 20, 50_000}
	small := keySet{harness.Scaled(t, "deleted keys", 150_000, 2_000_000), 8}
	ways := []string{"delete", "txn", "json-delete", "json-txn", "revoke", "json-revoke", "expiry"}
	for name, set := range map[string]keySet{"large": large, "small": small} {
		t.Run(name, func(t *testing.T) {
			for _, way := range harness.Draw(t, 1, ways...) {
				t.Run(way, func(t *testing.T) { checkDeletion(t, set, way) })
			}
		})
	}
}

func checkDeletion(t *testing.T, set keySet, way string) {
	// The manual asks for 256 MiB above the index, which takes 72 bytes for each of these keys.
	limit, lease := max(300, 256+set.keys*72>>20), int64(0)
	if strings.HasSuffix(way, "revoke") || way == "expiry" {
		// The manual asks for this much more memory for each key that has a lease.
		limit, lease = limit+set.keys*250>>20, 1
	}
	election := "--election-timeout=30000" // lengthens the timeout of requests, and the shortest TTL
	if way == "expiry" {
		election = "--election-timeout=1000"
	}
	m := harness.Launch(t, harness.Ours, roomyQuota, fmt.Sprintf("--memory-limit=%dMiB", limit), election)
	renewing, stopRenewing := context.WithCancel(t.Context())
	defer stopRenewing()
	expect.Succeeds(t)(apicase.NewCaller(t, m).Lease.LeaseGrant(t.Context(), &pb.LeaseGrantRequest{ID: 1, TTL: 5}))
	expect.Succeeds(t)(fixture.Client(t, m).KeepAlive(renewing, 1))
	set.write(t, m, lease)
	next := expect.ResultOf(m.Status())(t).Header.Revision + 1
	wait := startWatchers(t, m, set.keys, watchGRPC(0, false), watchGRPC(0, true), watchJSON, watchWebSocket)
	expect.Succeeds(t)(openWebSocket(t.Context(), m)) // a watcher that stops reading
	before := peakMiB(t, m)
	if way == "expiry" {
		stopRenewing()
	} else if rows := removeKeys(t, m, way); lease == 0 && rows != set.keys {
		t.Errorf("the caller got %d of %d previous values", rows, set.keys)
	}
	wait()
	if rows, err := watchGRPC(next, true)(t.Context(), m); rows != set.keys {
		t.Errorf("the history has %d of %d previous values: %v", rows, set.keys, err)
	}
	peak := peakMiB(t, m)
	t.Logf("evidence: %s of %d keys of %d bytes: the peak rose from %d to %d MiB, with a limit of %d MiB",
		way, set.keys, set.valueBytes, before, peak, limit)
	// A short run has too few small keys to reach the limit, so it bounds the memory for each key.
	if peak > limit || !harness.Full() && set.valueBytes < 100 && peak > before+48 {
		t.Error("the deletion took too much memory")
	}
}

// TestDeletionBelowALimitedPrefix checks the member's own watcher, which needs the previous values to count the prefix.
func TestDeletionBelowALimitedPrefix(t *testing.T) {
	harness.BesideOthers(t)
	// Each of these prefixes has a watcher of all keys, so that little data is enough.
	const rules = `prefixes: [{prefix: k, bytes: 1Gi}, {prefix: k/, bytes: 1Gi}, {prefix: k/0, bytes: 1Gi}]`
	limits := fixture.WriteFile(t, t.TempDir()+"/limits", rules)
	m := harness.Launch(t, harness.Ours, "--memory-limit=300MiB", "--limits="+limits)
	awaitCount := func(keys float64) {
		for _, prefix := range []string{"k", "k/", "k/0"} {
			expect.Eventually(t, "the keys are counted", func() bool {
				return observe.MetricOf(t, m.ClientURL()+"/metrics", `quorate_prefix_keys{prefix="`+prefix+`"}`) == keys
			})
		}
	}
	keySet{3000, 50_000}.write(t, m, 0)
	awaitCount(3000)
	all := &pb.DeleteRangeRequest{Key: []byte(firstKey), RangeEnd: []byte(rangeEnd)}
	expect.Succeeds(t)(apicase.NewCaller(t, m).KV.DeleteRange(t.Context(), all))
	awaitCount(0)
	if peak := peakMiB(t, m); peak > 300 {
		t.Errorf("the member took %d MiB", peak)
	}
}

// removeKeys removes the keys of a keySet, and returns the number of previous values in the response.
func removeKeys(t *testing.T, m *harness.Member, way string) int {
	c := apicase.NewCaller(t, m)
	all := &pb.DeleteRangeRequest{Key: []byte(firstKey), RangeEnd: []byte(rangeEnd), PrevKv: true}
	post := func(path, body string) int { return expect.ResultOf(postAndCount(t.Context(), m, path, body, 1))(t) }
	switch way {
	case "delete":
		return len(expect.ResultOf(c.KV.DeleteRange(t.Context(), all))(t).PrevKvs)
	case "txn":
		ops := []*pb.RequestOp{{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: all}}}
		response := expect.ResultOf(c.KV.Txn(t.Context(), &pb.TxnRequest{Success: ops}))(t)
		return len(response.Responses[0].GetResponseDeleteRange().PrevKvs)
	case "json-delete":
		return post("kv/deleterange", rangeWithPrevious)
	case "json-txn":
		return post("kv/txn", `{"success":[{"request_delete_range":`+rangeWithPrevious+`}]}`)
	case "json-revoke":
		return post("lease/revoke", `{"ID":1}`)
	}
	expect.Succeeds(t)(c.Lease.LeaseRevoke(t.Context(), &pb.LeaseRevokeRequest{ID: 1}))
	return 0
}

// A deletionWatcher watches the keys of a keySet for one revision, and returns the number of previous values.
type deletionWatcher func(context.Context, *harness.Member) (int, error)

// startWatchers returns once the watchers exist. The returned function waits until each has got its rows.
func startWatchers(t *testing.T, m *harness.Member, rows int, watchers ...deletionWatcher) func() {
	var all sync.WaitGroup
	t.Cleanup(all.Wait)
	for i, watch := range watchers {
		all.Go(func() {
			if got, err := watch(t.Context(), m); got != rows {
				t.Errorf("watcher %d got %d of %d previous values: %v", i, got, rows, err)
			}
		})
	}
	expect.Eventually(t, "the watchers exist", func() bool { return observe.WatchersOf(t, m) == len(watchers) })
	return all.Wait
}

func watchGRPC(start int64, fragment bool) deletionWatcher {
	return func(ctx context.Context, m *harness.Member) (rows int, err error) {
		conn, err := m.Dial()
		if err != nil {
			return 0, err
		}
		stream, err := fixture.WatchFrom(ctx, conn, &pb.WatchCreateRequest{
			Key: []byte(firstKey), RangeEnd: []byte(rangeEnd), PrevKv: true, StartRevision: start, Fragment: fragment})
		for more := err == nil; more; {
			var response *pb.WatchResponse
			response, err = stream.Recv()
			for _, event := range response.GetEvents() {
				if bytes.Equal(event.PrevKv.GetKey(), event.Kv.Key) {
					rows++
				}
			}
			more = response.GetCreated() || response.GetFragment()
		}
		return rows, err
	}
}

func watchJSON(ctx context.Context, m *harness.Member) (int, error) {
	return postAndCount(ctx, m, "watch", `{"create_request":`+rangeWithPrevious+`}`, 2)
}

// openWebSocket creates a watcher, and reads its confirmation.
func openWebSocket(ctx context.Context, m *harness.Member) (*websocket.Conn, error) {
	conn, _, err := websocket.DefaultDialer.DialContext(ctx, "ws://"+m.Endpoint()+"/v3/watch", nil)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { conn.Close() })
	if err = conn.WriteJSON(map[string]json.RawMessage{"create_request": []byte(rangeWithPrevious)}); err == nil {
		_, _, err = conn.ReadMessage()
	}
	return conn, err
}

func watchWebSocket(ctx context.Context, m *harness.Member) (int, error) {
	conn, err := openWebSocket(ctx, m)
	if err != nil {
		return 0, err
	}
	_, message, err := conn.NextReader()
	if err != nil {
		return 0, err
	}
	return countValues(message, 1)
}

func postAndCount(ctx context.Context, m *harness.Member, path, body string, lines int) (int, error) {
	request, err := http.NewRequestWithContext(ctx, "POST", m.ClientURL()+"/v3/"+path, strings.NewReader(body))
	if err != nil {
		return 0, err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return 0, fmt.Errorf("%s: %s", path, response.Status)
	}
	return countValues(response.Body, lines)
}

// countValues counts the values in the first lines of JSON, without holding a line in memory.
func countValues(from io.Reader, lines int) (values int, err error) {
	const field = `"value"`
	const overlap = len(field) - 1
	buffer := make([]byte, 1<<16)
	for lines > 0 && err == nil {
		var n int
		n, err = from.Read(buffer[overlap:])
		values += bytes.Count(buffer[:overlap+n], []byte(field))
		lines -= bytes.Count(buffer[overlap:overlap+n], []byte("\n"))
		copy(buffer, buffer[n:n+overlap])
	}
	if err == io.EOF {
		err = nil
	}
	return values, err
}
