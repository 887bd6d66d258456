package transport

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/kvop"
	"quorate/compat/internal/observe"
	"quorate/compat/internal/rawhttp2"
)

const (
	// The number of clients of each kind that disconnect or stop reading.
	disconnectClients = 200
	// The timeout for a member to notice that clients are gone.
	disconnectTimeout = 30 * time.Second
	// The memory growth allowed after clients have disconnected, and while clients are not reading.
	disconnectGrowthMax = 48 // MiB
	slowGrowthMax       = 192
)

// clientResources lists the resources that a member holds for its clients.
type clientResources struct{ files, threads, watchers, streams, memory int }

func clientResourcesOf(m *harness.Member) clientResources {
	files, _ := os.ReadDir(fmt.Sprintf("/proc/%d/fd", m.Pid()))
	threads, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", m.Pid()))
	samples := observe.Scrape(m)
	memory, _, _ := m.Memory()
	return clientResources{len(files), len(threads), int(samples["etcd_debugging_mvcc_watcher_total"]),
		int(samples["etcd_debugging_mvcc_watch_stream_total"]), memory}
}

// disconnectCase is a kind of client. begin connects one client, and returns a Closer unless the client ends by itself.
type disconnectCase struct {
	name string
	// most is the memory growth, in MiB, that Quorate is allowed while these clients are connected.
	most  int
	begin func(m *harness.Member) (io.Closer, error)
}

// silentConn opens a connection and sends one request, whose responses are never read.
func silentConn(m *harness.Member, path string, message []byte, more bool) (*rawhttp2.Client, error) {
	conn, err := net.Dial("tcp", m.Endpoint())
	if err != nil {
		return nil, err
	}
	_ = conn.(*net.TCPConn).SetReadBuffer(4096)
	a := rawhttp2.NewClient(rawhttp2.ClientPort{Dial: func() (net.Conn, error) { return conn, nil }})
	a.Ask(rawhttp2.Headers(path), message, more)
	return a, nil
}

func disconnectCases(t *testing.T) []disconnectCase {
	watch := rawhttp2.Encoded(t, &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{
		CreateRequest: &pb.WatchCreateRequest{Key: []byte("a"), StartRevision: 1}}})
	silent := func(path string, message []byte, more bool) func(*harness.Member) (io.Closer, error) {
		return func(m *harness.Member) (io.Closer, error) {
			a, err := silentConn(m, path, message, more)
			if err != nil {
				return nil, err
			}
			return a.Conn, nil
		}
	}
	plain := func(path, body string) func(*harness.Member) (io.Closer, error) {
		return func(m *harness.Member) (io.Closer, error) {
			conn, err := net.Dial("tcp", m.Endpoint())
			if err == nil {
				_, err = fmt.Fprintf(conn, "POST %s HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s", path, len(body), body)
			}
			return conn, err
		}
	}
	key := base64.StdEncoding.EncodeToString([]byte("a"))
	return []disconnectCase{
		{"watches", slowGrowthMax, silent("/etcdserverpb.Watch/Watch", watch, true)},
		{"locks that wait", slowGrowthMax, silent("/v3lockpb.Lock/Lock", rawhttp2.Encoded(t, &v3lockpb.LockRequest{Name: []byte("taken")}), false)},
		{"readers of a long answer", slowGrowthMax, silent(apicase.RangePath, rawhttp2.Encoded(t, kvop.All(&pb.RangeRequest{})), false)},
		{"readers of a long stream", slowGrowthMax, silent("/etcdserverpb.KV/RangeStream", rawhttp2.Encoded(t, kvop.All(&pb.RangeRequest{})), false)},
		{"browsers that watch", slowGrowthMax, plain("/v3/watch", `{"create_request":{"key":"`+key+`"}}`)},
		{"browsers with a long answer", slowGrowthMax, plain("/v3/kv/range", `{"key":"AA==","range_end":"AA=="}`)},
	}
}

// TestDisconnectReleasesClientResources checks that a member releases the resources of clients that disconnect,
// gracefully or not.
func TestDisconnectReleasesClientResources(t *testing.T) {
	harness.Parallel(t)
	for _, one := range harness.Draw(t, 1, disconnectCases(t)...) {
		t.Run(one.name, func(t *testing.T) {
			_, etcdDuring, etcdAfter := connectAndDisconnect(t, one, harness.Real, 0)
			before, during, after := connectAndDisconnect(t, one, harness.Ours, etcdAfter.memory/2)
			if after.files > before.files+2 || after.watchers != 0 || after.streams != 0 {
				t.Error("the member still holds files, watchers or streams of disconnected clients")
			}
			// Tolerate memory that the allocator retains, as long as it is small compared with etcd's use.
			if after.memory > max(before.memory+disconnectGrowthMax, etcdAfter.memory/2) {
				t.Errorf("memory grew by %d MiB", after.memory-before.memory)
			}
			if during.memory > max(before.memory+one.most, etcdDuring.memory/2) {
				t.Errorf("memory grew by %d MiB while nobody read", during.memory-before.memory)
			}
		})
	}
}

// connectAndDisconnect connects and disconnects clients, and returns the member's resources before, during and after.
// It waits until a Quorate member has released the clients' resources. A total memory use of up to `enough` MiB counts
// as released.
func connectAndDisconnect(t *testing.T, one disconnectCase, kind harness.Kind, enough int) (before, during, after clientResources) {
	m := harness.Launch(t, kind)
	client := m.Client()
	defer client.Close()
	value := strings.Repeat("v", 256<<10)
	for i := range 32 { // 8 MiB
		if _, err := client.Put(t.Context(), fmt.Sprintf("k%03d", i), value); err != nil {
			t.Fatal(err)
		}
	}
	granted, err := client.Grant(t.Context(), 600)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := v3lockpb.NewLockClient(client.ActiveConnection()).Lock(t.Context(),
		&v3lockpb.LockRequest{Name: []byte("taken"), Lease: int64(granted.ID)}); err != nil {
		t.Fatal(err)
	}
	round := func() (during clientResources) {
		var open []io.Closer
		for range disconnectClients {
			conn, err := one.begin(m)
			if err != nil {
				t.Fatal(err)
			}
			open = append(open, conn)
		}
		// etcd may be too busy with these clients to accept the write in time.
		if _, err := client.Put(t.Context(), "a", "b"); err != nil && kind == harness.Ours {
			t.Error(err)
		}
		time.Sleep(time.Second) // let the member buffer as much as it will
		during = clientResourcesOf(m)
		for _, conn := range open {
			conn.Close()
		}
		return during
	}
	before = clientResourcesOf(m)
	for range 2 { // measure the second round, so that one-time allocations do not count as leaks
		before.memory = clientResourcesOf(m).memory
		during = round()
		for end := time.Now().Add(disconnectTimeout); ; time.Sleep(50 * time.Millisecond) {
			after = clientResourcesOf(m)
			isGone := after.files <= before.files+2 && after.watchers == 0 && after.streams == 0 &&
				after.memory <= max(before.memory+disconnectGrowthMax, enough)
			if kind == harness.Real || isGone || time.Now().After(end) {
				break
			}
		}
	}
	t.Logf("evidence: %s, %s: before %+v, with %d clients %+v, after %+v", one.name, kind, before, disconnectClients, during, after)
	return before, during, after
}

// TestHalfOpenWatches checks that a member drops the watches of clients that do not respond to pings.
func TestHalfOpenWatches(t *testing.T) {
	harness.Parallel(t)
	out := fixture.Both(func(kind harness.Kind) string {
		m := harness.Launch(t, kind, "--grpc-keepalive-interval=1s", "--grpc-keepalive-timeout=1s")
		before := clientResourcesOf(m)
		watch := disconnectCases(t)[0].begin
		for range 20 {
			conn, err := watch(m)
			if err != nil {
				return err.Error()
			}
			defer conn.Close()
		}
		seen := 0
		for end := time.Now().Add(disconnectTimeout); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
			now := clientResourcesOf(m)
			seen = max(seen, now.watchers)
			if seen == 20 && now.watchers == 0 && now.files <= before.files+2 {
				return "all gone"
			}
		}
		if seen < 20 && clientResourcesOf(m).watchers == 0 {
			// The first watchers were dropped before the last were counted.
			harness.Timing(t).Errorf("%s: only %d watchers were seen at once", kind, seen)
			return "all gone"
		}
		return fmt.Sprintf("%d were there; %+v", seen, clientResourcesOf(m))
	})
	t.Logf("%s", out)
	if out[0] != out[1] {
		t.Errorf("etcd: %s; quorate: %s", out[0], out[1])
	}
}

// TestStopWithWatches sends SIGTERM to a member with a thousand watches. The member must exit and notify each watcher.
func TestStopWithWatches(t *testing.T) {
	harness.Parallel(t)
	const connections, watches = 20, 50
	for _, kind := range []harness.Kind{harness.Real, harness.Ours} {
		m := harness.Launch(t, kind)
		ends := make(chan string, connections*watches)
		for range connections {
			conn, err := m.Dial()
			if err != nil {
				t.Fatal(err)
			}
			for range watches {
				stream, err := pb.NewWatchClient(conn).Watch(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				if err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{
					CreateRequest: &pb.WatchCreateRequest{Key: []byte("a")}}}); err != nil {
					t.Fatal(err)
				}
				if _, err := stream.Recv(); err != nil {
					t.Fatal(err)
				}
				go func() {
					_, err := stream.Recv()
					ends <- harness.Error(err)
				}()
			}
		}
		began := time.Now()
		if err := syscall.Kill(m.Pid(), syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
		select {
		case <-m.Exited():
		case <-time.After(harness.StopTimeout):
			t.Errorf("%s still runs", kind)
		}
		took := time.Since(began)
		told := map[string]int{}
		for range connections * watches {
			told[<-ends]++
		}
		t.Logf("evidence: %s ended %s after the signal; its clients were told %v", kind, took.Round(10*time.Millisecond), told)
		if kind == harness.Ours && (len(told) != 1 || !bytes.Contains([]byte(fmt.Sprint(told)), []byte("server stopped"))) {
			t.Errorf("the watches ended with unexpected errors: %v", told)
		}
	}
}
