package transport

import (
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/net/http2"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/rawhttp2"
)

const tooLarge = "rejected a request that is too large"

func secret(bytes int) string { return strings.Repeat("SECRET", bytes/6) }

func inBase64(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }

func jsonPut(key string, bytes int) string {
	return fmt.Sprintf(`{"key": %q, "value": %q}`, inBase64(key), inBase64(secret(bytes)))
}

// send makes an HTTP request, with headers given as "name=value".
func send(t *testing.T, method, url, body string, headers ...string) {
	t.Helper()
	request := expect.ResultOf(http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body)))(t)
	request.Close = true
	for _, header := range headers {
		name, value, _ := strings.Cut(header, "=")
		request.Header.Set(name, value)
	}
	request.Host = request.Header.Get("Host")
	if response, err := (&http.Client{Timeout: time.Minute}).Do(request); err == nil {
		response.Body.Close()
	}
}

// TestRejectedRequestsAreExplained gives each case a member of its own, so that the rate limit delays no line.
func TestRejectedRequestsAreExplained(t *testing.T) {
	harness.Parallel(t)
	type member = *harness.Member
	run := func(name string, flags []string, provoke func(*testing.T, member), msg string, fields ...string) {
		t.Run(name, func(t *testing.T) {
			harness.Parallel(t)
			m := harness.Launch(t, harness.Ours, append(flags, fixture.CheapBcrypt...)...)
			provoke(t, m)
			awaitRejection(t, m, msg, fields...)
			if log := m.Log(); strings.Contains(log, "SECRET") || strings.Contains(log, inBase64("SECRET")) {
				t.Errorf("the log has a value, a password or a token:\n%s", log)
			}
		})
	}
	kv := func(t *testing.T, m member) pb.KVClient { return pb.NewKVClient(expect.ResultOf(m.Plain())(t)) }
	put := func(bytes int) func(*testing.T, member) {
		return func(t *testing.T, m member) {
			_, _ = kv(t, m).Put(t.Context(), &pb.PutRequest{Key: []byte("/big\n"), Value: []byte(secret(bytes))})
		}
	}
	post := func(path, body string, headers ...string) func(*testing.T, member) {
		return func(t *testing.T, m member) { send(t, "POST", m.ClientURL()+path, body, headers...) }
	}
	txn := func(ops ...clientv3.Op) func(*testing.T, member) {
		return func(t *testing.T, m member) { _, _ = fixture.Client(t, m).Txn(t.Context()).Then(ops...).Commit() }
	}

	size := func(name string, provoke func(*testing.T, member), fields ...string) {
		run(name, []string{"--max-request-bytes=1000", "--enable-v2"}, provoke, tooLarge,
			append(fields, "setting=--max-request-bytes", "limit=1000")...)
	}
	size("entry", put(6000), `key=/big\n`, "request-bytes=6010", "method=KV/Put")
	size("message", put(600_000), `key=/big\n`, "request-bytes=600011")
	size("txn", txn(clientv3.OpPut("/a", ""), clientv3.OpPut("/big", secret(600_000))), "key=/big", "request-bytes=6000")
	size("watch", func(t *testing.T, m member) {
		_, _ = fixture.WatchFrom(t.Context(), expect.ResultOf(m.Plain())(t), &pb.WatchCreateRequest{Key: make([]byte, 600_000)})
	}, "method=Watch", "error=6000")
	size("json-entry", post("/v3/kv/put", jsonPut("/big", 6000)), "key=/big", "request-bytes=6009")
	size("json-body", post("/v3/kv/put", jsonPut("/big", 1_200_000)), "key=/big", "request-bytes=16000")
	size("json-stream", func(t *testing.T, m member) {
		// A stream without a watcher gets no response.
		go post("/v3/watch", jsonPut("/big", 3_000_000))(t, m)
	}, "method=Watch", "request-bytes=")
	size("websocket", func(t *testing.T, m member) {
		socket, _, err := websocket.DefaultDialer.Dial("ws://"+m.Endpoint()+"/v3/watch", nil)
		expect.Succeeds(t)(nil, err)
		t.Cleanup(func() { socket.Close() })
		_ = socket.WriteMessage(websocket.TextMessage, []byte(jsonPut("/big", 1_200_000)))
	}, "method=/v3/watch", "request-bytes=")
	const form = "Content-Type=application/x-www-form-urlencoded"
	size("v2", post("/v2/keys/big", "value="+secret(6000), form), "key=/big", "request-bytes=60")

	get := clientv3.OpGet("/a")
	run("operations", []string{"--max-txn-ops=2"}, txn(get, get, get), "rejected a transaction with too many operations",
		"key=/a", "operations=3", "limit=2", "setting=--max-txn-ops")
	run("quota", []string{"--quota-backend-bytes=100000"}, put(600_000), "rejected a write because the database is full",
		"key=/big", "setting=--quota-backend-bytes")
	limits := func(text string) []string {
		return []string{"--limits=" + fixture.WriteFile(t, filepath.Join(t.TempDir(), "limits.yaml"), text)}
	}
	run("prefix", limits("prefixes: [{prefix: /b, bytes: 100}]"), put(6000), "rejected a write that exceeds a prefix limit",
		"key=/big", "setting=--limits")
	run("rate", limits(`users: [{users: ["*"], bytesPerSecond: 1000}]`), func(t *testing.T, m member) {
		for range 3 {
			put(600_000)(t, m)
		}
	}, "too many requests", "method=KV/Put", "setting=--limits")

	run("host", []string{"--host-whitelist=127.0.0.1"}, post("/version", "", "Host=other.example"),
		"rejecting HTTP request to prevent DNS rebinding attacks", "host=other.example", "setting=--host-whitelist")
	run("origin", []string{"--cors=http://ok.example:80"}, post("/version", "", "Origin=http://other.example"),
		"rejected a request from a web page of another origin", "origin=other.example", "setting=--cors")
	const off = "rejected a request for an API that is turned off"
	run("no-v2", nil, post("/v2/keys/a", ""), off, "setting=--enable-v2")
	run("no-gateway", []string{"--enable-grpc-gateway=false"}, post("/v3/kv/range", "{}"), off, "setting=--enable-grpc-gateway")
	web := fixture.LocalAddress(harness.FreePort())
	run("wrong-port", []string{"--listen-client-http-urls=http://" + web}, func(t *testing.T, m member) {
		sendPlain(t, web, http2.ClientPreface)
		awaitRejection(t, m, "rejected gRPC on a port that does not serve it", "setting=--listen-client-urls")
		sendPlain(t, m.Endpoint(), "GET /health HTTP/1.1\r\n\r\n")
	}, "rejected HTTP/1 on a port that serves only gRPC", "setting=--listen-client-http-urls")

	// connect opens a connection with watch streams, and sends pings. It answers none.
	connect := func(streams, pings int) func(*testing.T, member) {
		return func(t *testing.T, m member) {
			client := rawhttp2.NewClient(rawhttp2.ClientPort{Dial: func() (net.Conn, error) { return net.Dial("tcp", m.Endpoint()) }})
			t.Cleanup(func() { client.Conn.Close() })
			go func() { _, _ = io.Copy(io.Discard, client.Conn) }()
			if streams > 0 {
				client.Ask(rawhttp2.Headers("/etcdserverpb.Watch/Watch"), nil, true)
			}
			for range pings {
				_ = http2.NewFramer(client.Conn, nil).WritePing(false, [8]byte{})
			}
		}
	}
	const pings = "closed a connection that sent too many pings"
	run("pings", nil, connect(1, 9), pings, "setting=--grpc-keepalive-min-time", "limit=5s")
	run("idle-pings", nil, connect(0, 9), pings, "remedy=PermitWithoutStream")
	run("silence", []string{"--grpc-keepalive-interval=1s", "--grpc-keepalive-timeout=1s"}, connect(1, 0),
		"closed a connection that did not answer a ping", "setting=--grpc-keepalive-timeout", "limit=1s")
	run("streams", []string{"--max-concurrent-streams=1"}, connect(1, 0),
		"a connection has reached its limit of streams; further calls must wait", "setting=--max-concurrent-streams", "limit=1")

	jwt := "--auth-token=jwt,ttl=1s,sign-method=HS256,priv-key=" + fixture.WriteFile(t, filepath.Join(t.TempDir(), "key"), secret(60))
	run("tokens", []string{jwt}, func(t *testing.T, m member) {
		fixture.EnableAuth(t, fixture.Client(t, m))
		auth := pb.NewAuthClient(expect.ResultOf(m.Plain())(t))
		_, _ = auth.Authenticate(t.Context(), &pb.AuthenticateRequest{Name: "root", Password: "SECRET"})
		awaitRejection(t, m, "invalid authentication was requested", "user=root")
		post("/v3/kv/put", jsonPut("/a", 6), "Authorization=SECRET.SECRET.SECRET")(t, m)
		awaitRejection(t, m, "invalid auth token", "remedy=cannot verify")
		login := expect.ResultOf(auth.Authenticate(t.Context(), &pb.AuthenticateRequest{Name: "root", Password: "secret"}))(t)
		time.Sleep(2 * time.Second)
		post("/v3/kv/put", jsonPut("/a", 6), "Authorization="+login.Token)(t, m)
	}, "invalid auth token", "remedy=has expired", "setting=--auth-token")
}
