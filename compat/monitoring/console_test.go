package monitoring

import (
	"bufio"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/httpcall"
	"quorate/compat/internal/testcert"
)

// The key "a", and requests for it.
const (
	consoleKey = `{"key":"YQ=="}`
	consolePut = `{"key":"YQ==","value":"MQ=="}`
)

// TestConsoleFiles checks the headers, the caching and the compression of the built files.
func TestConsoleFiles(t *testing.T) {
	consoleModes(t, false, func(t *testing.T, _ *harness.Member, c *webConsole) {
		page := c.send("GET", "", "").expect(t, 200, "app.js")
		script := c.send("GET", "app.js", "").expect(t, 200)
		if !strings.HasPrefix(page.header.Get("Content-Type"), "text/html") ||
			!strings.HasPrefix(script.header.Get("Content-Type"), "text/javascript") {
			t.Errorf("wrong content types: %v, %v", page.header, script.header)
		}
		reader, err := gzip.NewReader(strings.NewReader(c.send("GET", "app.js", "", "Accept-Encoding: gzip").body))
		if err != nil {
			t.Fatal(err)
		}
		if text, err := io.ReadAll(reader); err != nil || string(text) != script.body {
			t.Errorf("the compressed script differs: %v", err)
		}
		c.send("GET", "app.js", "", "If-None-Match: "+page.header.Get("ETag")).expect(t, 200)
		mode := map[bool]string{true: "member", false: "local"}[c.stdin == nil]
		for _, reply := range []consoleReply{
			page,
			c.send("GET", "app.js", "", "If-None-Match: "+script.header.Get("ETag")).expect(t, 304),
			c.send("GET", "config.json", "").expect(t, 200, `{"mode":"`+mode+`","read_only":false}`),
			c.send("GET", "files.rs", "").expect(t, 404),
			c.send("OPTIONS", "v3/kv/put", "").expect(t, 405),
			c.post("v3/kv/range", consoleKey).expect(t, 200),
			c.post("v3/kv/range", "{").expect(t, 400, `"code":3`),
			c.post("v3/none", "{}").expect(t, 404, `"code":5`),
		} {
			if !strings.HasPrefix(reply.header.Get("Content-Security-Policy"), "default-src 'none'; script-src 'self';") ||
				reply.header.Get("X-Content-Type-Options") != "nosniff" || reply.header.Get("Access-Control-Allow-Origin") != "" {
				t.Errorf("wrong headers with the status %d: %v", reply.status, reply.header)
			}
		}
	})
}

// TestConsoleAPI makes each kind of call, and checks that a watch ends when its client leaves.
func TestConsoleAPI(t *testing.T) {
	consoleModes(t, false, func(t *testing.T, m *harness.Member, c *webConsole) {
		watch := c.open("POST", "v3/watch", `{"create_request":`+consoleKey+`}`)
		lines := bufio.NewReader(watch.Body)
		expectLine(t, lines, `"created":true`)
		c.post("v3/kv/put", consolePut).expect(t, 200, `"revision":"2"`)
		expectLine(t, lines, `"value":"MQ=="`)
		c.post("v3/kv/range", consoleKey).expect(t, 200, `"value":"MQ=="`)
		c.post("v3/kv/range", `{"key":"YQ==","revision":99}`).expect(t, 400, `"code":11`, "future revision")
		for _, call := range []string{"list", "usage", "find", "history"} {
			c.post("quorate/v1/"+call, `{"key":"YQ==","pattern":"YQ=="}`).expect(t, 200, `"key":"YQ=="`)
		}
		c.post("quorate/v1/top", `{"interval_ms":100}`).expect(t, 200, `{"result":`)
		c.post("quorate/v1/overview", "").expect(t, 200, `"is_reachable":true`, `"raftIndex"`, `"counters":{"keys":"1"`)
		c.post("v3/maintenance/alarm", `{"action":"ACTIVATE","memberID":"7","alarm":"NOSPACE"}`).expect(t, 200)
		c.post("quorate/v1/overview", "").expect(t, 200, `"alarms":[{"memberID":"7","alarm":"NOSPACE"}]`)
		watch.Body.Close()
		metrics := &webConsole{t: t, base: m.ClientURL(), client: c.client}
		expect.Eventually(t, "no watcher is left", func() bool {
			return strings.Contains(metrics.send("GET", "/metrics", "").body, "\netcd_debugging_mvcc_watcher_total 0\n")
		})
	})
}

func expectLine(t *testing.T, lines *bufio.Reader, part string) {
	t.Helper()
	if line, err := lines.ReadString('\n'); !strings.Contains(line, part) {
		t.Fatalf("expected %s in %q: %v", part, line, err)
	}
}

// TestConsoleRefusesOtherOrigins sends the requests that a page of another origin can make a browser send.
func TestConsoleRefusesOtherOrigins(t *testing.T) {
	consoleModes(t, false, func(t *testing.T, _ *harness.Member, c *webConsole) {
		for _, header := range []string{"Origin: http://other.example", "Origin: http://127.0.0.1:1", "Origin: null",
			"Sec-Fetch-Site: cross-site", "Sec-Fetch-Site: same-site"} {
			for _, method := range []string{"POST", "OPTIONS", "GET"} {
				for _, path := range []string{"v3/kv/put", "/v3/kv/put", "v3/kv/put?slash.js"} {
					c.send(method, path, consolePut, header).expect(t, 403, "another origin")
				}
			}
		}
		c.post("v3/kv/put", consolePut, "Content-Type: text/plain").expect(t, 400, "application/json")
		if reply := c.post("v3/kv/put", consolePut, "X-Console-Session: "); reply.status != 401 && reply.status != 403 {
			t.Errorf("a request without the session header got %v", reply)
		}
		// This is the first write. A tunnel gives the page another port.
		c.post("v3/kv/put", consolePut, "Host: localhost:9", "Origin: http://localhost:9").expect(t, 200, `"revision":"2"`)
	})
}

// TestConsoleReadOnly tries every route of etcd's gateway, and writes at each depth of a transaction.
func TestConsoleReadOnly(t *testing.T) {
	reads := strings.Fields(`kv/range kv/txn watch lease/timetolive kv/lease/timetolive lease/leases kv/lease/leases
		cluster/member/list maintenance/status maintenance/alarm auth/status auth/authenticate auth/user/get
		auth/user/list auth/role/get auth/role/list election/leader election/observe`)
	consoleModes(t, true, func(t *testing.T, m *harness.Member, c *webConsole) {
		c.send("GET", "config.json", "").expect(t, 200, `"read_only":true`)
		fixture.MustPut(t, m.Client(), "a/leader", "an observer gets this at once")
		for _, route := range httpcall.GatewayRoutes(t) {
			reply := c.post(route[1:], `{"name":"YQ==","create_request":`+consoleKey+`}`)
			isRefused := reply.status == 403 && strings.Contains(reply.body, `{"code":7,"message":"this console is read-only"}`)
			if isRefused == slices.Contains(reads, strings.TrimPrefix(route, "/v3/")) {
				t.Errorf("%s: %d %s", route, reply.status, reply.body)
			}
		}
		for name, status := range map[string]int{"request_range": 200, "request_put": 403, "requestDeleteRange": 403} {
			operation := `{"` + name + `":` + consoleKey + `}`
			for _, branch := range []string{"success", "failure", "success", "success"} {
				txn := `{"` + branch + `":[` + operation + `]}`
				c.post("v3/kv/txn", txn).expect(t, status)
				operation = `{"request_txn":` + txn + `}`
			}
		}
		for _, action := range []string{"ACTIVATE", "DEACTIVATE"} {
			c.post("v3/maintenance/alarm", `{"action":"`+action+`","alarm":"NOSPACE"}`).expect(t, 403)
		}
		c.post("/v3/kv/put", consolePut).expect(t, 403, "read-only")
		// Other spellings of a path, a second request in the body, and a websocket must not write either.
		for _, path := range []string{"v3beta/kv/put", "v3/kv/p%75t", "v3//kv/put", "v3/kv/range/../put"} {
			c.post(path, consolePut).expect(t, 404)
		}
		c.post("v3/kv/txn", `{} {"success":[{"request_put":`+consolePut+`}]}`)
		c.post("v3/kv/txn", "{}", "Connection: Upgrade", "Upgrade: websocket", "Sec-WebSocket-Version: 13",
			"Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==").expect(t, 200)
		c.post("quorate/v1/list", "{}").expect(t, 200, `"revision":"2"`)
	})
}

// TestConsoleFollowsMemberFlags checks the flags of a member that affect its console.
func TestConsoleFollowsMemberFlags(t *testing.T) {
	harness.Parallel(t)
	off := memberConsole(t, harness.Launch(t, harness.Ours).ClientURL(), nil)
	off.send("GET", "", "").expect(t, 404)
	off.post("v3/kv/range", consoleKey).expect(t, 404)

	m := harness.Launch(t, harness.Ours, "--enable-console", "--enable-grpc-gateway=false", "--host-whitelist=127.0.0.1")
	c := &webConsole{t: t, base: m.ClientURL(), session: "none", client: off.client}
	c.send("GET", "/console", "").expect(t, 200, "?slash.js")
	c.post("/v3/kv/range", consoleKey).expect(t, 404)
	c.post("/console/v3/kv/range", consoleKey, "Host: other.example").expect(t, http.StatusMisdirectedRequest)

	// Without a list, only a browser needs a known name. It learns that when it opens the page.
	c.base = harness.Launch(t, harness.Ours, "--enable-console").ClientURL()
	c.send("GET", "/console/", "", "Host: other.example").expect(t, 200)
	c.send("GET", "/console/", "", "Host: other.example", "Accept-Language: en").expect(t, 421, "*,other.example")
	c.post("/console/v3/kv/range", consoleKey, "Host: other.example", "Origin: http://other.example").expect(t, 421)
}

// TestConsoleSession checks that a link works once, and that nothing reaches the cluster without a session.
func TestConsoleSession(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours)
	c := spawnConsole(t, "--endpoints="+m.Endpoint())
	secret := c.nextSecret()
	for _, session := range []string{"", "none", strings.Split(secret, `"`)[3]} {
		c.post("v3/kv/put", consolePut, "X-Console-Session: "+session).expect(t, 401, `"code":16`, `"session":true`)
	}
	for _, wrong := range []string{"", "{}", `{"secret":""}`, `{"secret":"00"}`, "[1]"} {
		c.post("session", wrong).expect(t, 401, `"session":true`)
	}
	c.post("session", strings.Repeat(" ", 2000)+secret).expect(t, 429, "larger than")
	c.post("session", secret, "Host: other.example").expect(t, http.StatusMisdirectedRequest)
	first := c.post("session", secret).expect(t, 200, `"command":"etcdctl --endpoints `+m.Endpoint()+`"`).field(t, "token")
	c.post("session", secret).expect(t, 401, "press Enter")
	fmt.Fprintln(c.stdin)
	second := c.post("session", c.nextSecret()).expect(t, 200).field(t, "token")
	for _, c.session = range []string{first, second} {
		c.post("v3/kv/range", consoleKey).expect(t, 200, `"revision":"1"`)
		c.post("v3/kv/range", consoleKey, "Host: other.example", "Origin: http://other.example").expect(t, 421)
	}
}

// TestConsoleUsers identifies the user by a certificate, by the flags and by the page's login.
func TestConsoleUsers(t *testing.T) {
	harness.Parallel(t)
	for _, kind := range []harness.Kind{harness.Ours, harness.Real} {
		t.Run(kind.String(), func(t *testing.T) {
			harness.Parallel(t)
			s, flags := testcert.ForUsers(t)
			url := fixture.LocalURL("https", harness.FreePort())
			m := harness.Prepare(t, kind, append(flags, "--bcrypt-cost=4")...)
			m.Flags = append(m.Flags, "--listen-client-urls="+m.ClientURL()+","+url)
			if kind == harness.Ours {
				m.Flags = append(m.Flags, "--enable-console")
			}
			harness.MustStart(t, m)
			apicase.NewCaller(t, m).Guarded("role grant r rw a", "user passwd ann secret")
			isAnn := func(c *webConsole, headers ...string) {
				t.Helper()
				c.post("v3/watch", `{"create_request":`+consoleKey+`}`, headers...).expect(t, 200, `"created":true}`)
				c.post("v3/kv/put", consolePut, headers...).expect(t, 200)
				c.post("v3/kv/range", `{"key":"eg=="}`, headers...).expect(t, 403, "permission denied")
				c.post("quorate/v1/overview", "{}", headers...).expect(t, 200, `"is_auth_enabled":true`, `"user":"ann"`)
			}
			if kind == harness.Ours {
				isAnn(memberConsole(t, url, s.Config("cn-ann")))
			}
			isAnn(localConsole(t, append(s.CtlFlags("cn-ann"), "--endpoints="+url)...))
			expectConsoleError(t, "--cert", append(s.CtlFlags(""), "--endpoints="+url)...)
			expectConsoleError(t, "cannot log in", "--endpoints="+m.Endpoint(), "--user=ann:wrong")

			anonymous := localConsole(t, "--endpoints="+m.Endpoint())
			anonymous.post("quorate/v1/overview", "{}").expect(t, 400, "user name is empty")
			token := anonymous.post("v3/auth/authenticate", `{"name":"ann","password":"secret"}`).field(t, "token")
			isAnn(anonymous, "Authorization: "+token)

			c := spawnConsole(t, "--endpoints="+m.Endpoint(), "--user=ann:secret")
			session := c.post("session", c.nextSecret()).expect(t, 200, ` --user ann"`)
			c.session = session.field(t, "token")
			// Setting a password ends the user's tokens. Each kind of call must then log in again.
			for _, call := range [][3]string{{"v3/kv/put", consolePut, "revision"},
				{"v3/watch", `{"create_request":` + consoleKey + `}`, `"created":true}`}} {
				c.post("v3/auth/user/changepw", `{"name":"ann","password":"secret"}`, "Authorization: "+consoleRoot(c)).expect(t, 200)
				c.post(call[0], call[1]).expect(t, 200, call[2])
			}
			isAnn(c)
			anonymous.post("v3/kv/range", consoleKey, "Authorization: "+token).expect(t, 401, "invalid auth token")
		})
	}
}

// consoleRoot logs in as the root user of Guarded.
func consoleRoot(c *webConsole) string {
	return c.post("v3/auth/authenticate", `{"name":"root","password":"root!"}`).field(c.t, "token")
}

// expectConsoleError checks that `quorate console` fails with one line that contains part.
func expectConsoleError(t *testing.T, part string, flags ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	output, err := consoleCommand(ctx, t, append(flags, "--dial-timeout=20s", "--command-timeout=20s")...).CombinedOutput()
	if text := string(output); err == nil || strings.Count(text, "\n") != 1 || !strings.Contains(text, part) {
		t.Errorf("%v: expected one line with %q, got %v: %s", flags, part, err, text)
	}
}

func TestConsoleBadStart(t *testing.T) {
	harness.Parallel(t)
	dead := "--endpoints=" + fixture.LocalAddress(harness.FreePort())
	expectConsoleError(t, "(connection refused); name a running member in --endpoints", dead)
	expectConsoleError(t, "not a loopback address", dead, "--listen=0.0.0.0:0")
	expectConsoleError(t, "invalid --listen", dead, "--listen=127.0.0.1")
	expectConsoleError(t, "takes only flags", dead, "word")
	expectConsoleError(t, "unknown flag", dead, "--none")
}

// TestConsoleFailover kills the members of a mixed cluster one by one.
func TestConsoleFailover(t *testing.T) {
	harness.Parallel(t)
	cluster := harness.LaunchCluster(t, false, []harness.Kind{harness.Real, harness.Ours, harness.Real})
	members := cluster.Running()
	c := localConsole(t, "--endpoints="+strings.Join(harness.Endpoints(members), ","))
	waitForStates := func(count int) {
		t.Helper()
		expect.Eventually(t, fmt.Sprint("the overview has the state of ", count, " of 3 members"), func() bool {
			body := c.post("quorate/v1/overview", "{}").body
			// Only the errors of the members' states count.
			body = strings.ReplaceAll(body, `"new_connection":{"error":`, "")
			return strings.Count(body, `"member":`) == 3 && strings.Count(body, `"status":`) == count &&
				strings.Count(body, `"counters":`) == count && strings.Count(body, `"error":`) == 3-count
		})
	}
	waitForStates(3)
	watch := c.open("POST", "v3/watch", `{"create_request":`+consoleKey+`}`)
	defer watch.Body.Close()
	lines := bufio.NewReader(watch.Body)
	expectLine(t, lines, `"created":true`)
	cluster.MoveLeader(members[2])
	members[0].Kill()
	expectLine(t, lines, `{"error":{"code":14`)
	c.post("v3/kv/put", consolePut).expect(t, 200)
	waitForStates(2)
	members[1].Kill()
	waitForStates(1)
	members[2].Kill()
	expect.Eventually(t, "no member is reached", func() bool {
		return strings.Contains(c.post("v3/kv/range", consoleKey).expect(t, 503, `"code":14`).body, "connection refused")
	})
	cluster.Start(members...)
	expect.Eventually(t, "the cluster is back", func() bool { return c.post("v3/kv/range", consoleKey).status == 200 })
}

// TestConsoleThroughTunnel checks the overview of members whose advertised URLs cannot be reached.
func TestConsoleThroughTunnel(t *testing.T) {
	harness.Parallel(t)
	advertised := "--advertise-client-urls=" + fixture.LocalURL("http", harness.FreePort())
	// A Quorate member reports on the others. Of etcd's members, only the one behind the tunnel is known.
	for kind, known := range map[harness.Kind]int{harness.Ours: 2, harness.Real: 1} {
		cluster := harness.LaunchCluster(t, false, []harness.Kind{kind, kind}, advertised)
		c := localConsole(t, "--endpoints="+cluster.Running()[0].Endpoint())
		expect.Eventually(t, fmt.Sprint("the overview has the state of ", known, " members of ", kind), func() bool {
			body := c.post("quorate/v1/overview", "{}").expect(t, 200).body
			return strings.Count(body, `"counters":`) == known && strings.Count(body, `"error":"cannot connect`) == 2-known
		})
		c.post("quorate/v1/top", `{"interval_ms":100}`).expect(t, 200, `{"result":`)
	}
}

// unavailableKV counts the requests that it gets, and fails each as a member does that has lost its leader.
type unavailableKV struct {
	pb.UnimplementedKVServer
	puts, ranges atomic.Int32
}

func (kv *unavailableKV) Put(context.Context, *pb.PutRequest) (*pb.PutResponse, error) {
	kv.puts.Add(1)
	return nil, rpctypes.ErrGRPCTimeoutDueToLeaderFail
}

func (kv *unavailableKV) Range(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error) {
	kv.ranges.Add(1)
	return nil, rpctypes.ErrGRPCTimeoutDueToLeaderFail
}

// TestConsoleRepeatsNoWrite checks that only a read goes to a second endpoint after an unknown outcome.
func TestConsoleRepeatsNoWrite(t *testing.T) {
	harness.Parallel(t)
	kv, server := new(unavailableKV), grpc.NewServer()
	pb.RegisterKVServer(server, kv)
	defer server.Stop()
	var flags []string
	for range 2 {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		go server.Serve(listener)
		flags = append(flags, "--endpoints="+listener.Addr().String())
	}
	c := localConsole(t, flags...)
	c.post("v3/kv/put", consolePut).expect(t, 503, "may or may not have been made")
	c.post("v3/kv/range", consoleKey).expect(t, 503)
	if kv.puts.Load() != 1 || kv.ranges.Load() != 2 {
		t.Errorf("expected 1 put and 2 ranges, got %d and %d", kv.puts.Load(), kv.ranges.Load())
	}
}
