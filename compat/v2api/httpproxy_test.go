package v2api

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/testcert"
)

// proxyKinds are the products whose HTTP proxies are compared.
var proxyKinds = []harness.Kind{harness.Real34, harness.Ours}

// fakeMember starts a mock peer port whose member list reports the given client URLs.
func fakeMember(t *testing.T, clients ...string) (peerURL string) {
	t.Helper()
	peer := httptest.NewUnstartedServer(nil)
	peer.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Etcd-Cluster-ID", "a")
		fmt.Fprintf(w, `[{"id":1,"peerURLs":["http://%s"],"name":"m","clientURLs":["%s"]}]`,
			peer.Listener.Addr(), strings.Join(clients, `","`))
	})
	peer.Start()
	t.Cleanup(peer.Close)
	return peer.URL
}

func fakeClients(t *testing.T, answer http.HandlerFunc) string {
	t.Helper()
	server := httptest.NewServer(answer)
	t.Cleanup(server.Close)
	t.Cleanup(server.CloseClientConnections)
	return server.URL
}

// bothProxies starts etcd's proxy and ours, both pointing at the same peer URL.
func bothProxies(t *testing.T, peerURL string, flags ...string) [2]*harness.Member {
	t.Helper()
	var proxies [2]*harness.Member
	for i, kind := range proxyKinds {
		proxies[i] = fixture.StartHTTPProxy(t, kind, append([]string{"--initial-cluster=m=" + peerURL}, flags...)...)
	}
	return proxies
}

// exchange sends a raw HTTP request on a new connection and returns the response. Headers are sorted and deduplicated,
// because etcd's proxy repeats headers that the member has already set.
func exchange(t *testing.T, address, head, body string) string {
	t.Helper()
	conn, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(30 * time.Second)); err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(head, "\n")
	if !strings.Contains(head, "Host:") {
		lines = slices.Insert(lines, 1, "Host: some.host")
	}
	if _, err := io.WriteString(conn, strings.Join(lines, "\r\n")+"\r\n\r\n"+body); err != nil {
		t.Fatal(err)
	}
	method, _, _ := strings.Cut(head, " ")
	answers := bufio.NewReader(conn)
	answer, err := http.ReadResponse(answers, &http.Request{Method: method})
	if err == nil && answer.StatusCode == http.StatusContinue {
		answer, err = http.ReadResponse(answers, &http.Request{Method: method})
	}
	if err != nil {
		return err.Error()
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	said := []string{fmt.Sprint(answer.StatusCode, " ", answer.ContentLength, answer.TransferEncoding)}
	for name, values := range answer.Header {
		if name != "Date" {
			slices.Sort(values)
			said = append(said, fmt.Sprint(name, ": ", slices.Compact(values)))
		}
	}
	slices.Sort(said[1:])
	if err != nil {
		text = append(text, " ("+err.Error()+")"...)
	}
	return expect.JoinLines(append(said, string(text)))
}

var growing = regexp.MustCompile(`((?:modified|created)Index":|"index":|X-Etcd-Index: \[|X-Raft-Index: \[|X-Raft-Term: \[)\d+`)

// TestHTTPProxyResponsesMatchEtcd sends the same requests through both proxies to a server with the v2 API.
func TestHTTPProxyResponsesMatchEtcd(t *testing.T) {
	harness.Parallel(t)
	for _, kind := range v2Servers {
		server := launchV2(t, kind)
		proxies := bothProxies(t, server.PeerURL())
		form := "\nContent-Type: application/x-www-form-urlencoded\nContent-Length: 7"
		for _, one := range [][2]string{
			{"PUT /v2/keys/a HTTP/1.1" + form, "value=1"},
			{"PUT /v2/keys/a?prevExist=false HTTP/1.1" + form, "value=1"},
			{"PUT /v2/keys/a HTTP/1.1\nContent-Type: application/x-www-form-urlencoded\nTransfer-Encoding: chunked", "7\r\nvalue=2\r\n0\r\n\r\n"},
			{"PUT /v2/keys/a HTTP/1.1\nExpect: 100-continue" + form, "value=3"},
			{"GET /v2/keys/a HTTP/1.1", ""},
			{"GET /v2/keys/a HTTP/1.0", ""},
			{"GET /v2/keys/a?wait=true&waitIndex=1 HTTP/1.1", ""},
			{"HEAD /v2/keys/a HTTP/1.1", ""},
			{"GET /v2/keys/none HTTP/1.1", ""},
			{"DELETE /v2/keys/a HTTP/1.1", ""},
			{"POST /v2/keys/a HTTP/1.1\nContent-Length: 0", ""},
			{"GET /v2/members HTTP/1.1", ""},
			{"GET /v2/config/local/proxy HTTP/1.1", ""},
			{"POST /v2/config/local/proxy HTTP/1.1\nContent-Length: 0", ""},
			{"OPTIONS /v2/keys/a HTTP/1.1", ""},
			{"GET /version HTTP/1.1", ""},
			{"GET /health HTTP/1.1\nConnection: close", ""},
			{"GET /nowhere HTTP/1.1", ""},
			{"FOO /v2/keys/a HTTP/1.1", ""},
			{"POST /v3/kv/range HTTP/1.1\nContent-Length: 14", `{"key":"Zm9v"}`},
		} {
			var out [2]string
			for i, proxy := range proxies {
				// Give each proxy separate keys, so that they do not affect each other.
				own := strings.Replace(one[0], "/v2/keys/", fmt.Sprintf("/v2/keys/p%d/", i), 1)
				said := growing.ReplaceAllString(exchange(t, proxy.Endpoint(), own, one[1]), "${1}N")
				said = regexp.MustCompile(`(/a/|"revision":")\d+`).ReplaceAllString(said, "${1}N")
				if strings.Contains(own, "wait=") {
					// etcd's proxy buffers the response, but ours streams it and so sends no Content-Length.
					said = regexp.MustCompile(`200 .*|Content-Length: .*\n`).ReplaceAllString(said, "")
				}
				out[i] = strings.ReplaceAll(said, fmt.Sprintf("/p%d/", i), "/")
			}
			if out[0] != out[1] {
				t.Errorf("%s\n%s", one[0], expect.SideBySide(out[0], out[1]))
			}
		}
		var counts [2]string
		for i, proxy := range proxies {
			// Our proxy counts all unknown HTTP methods under the label "other".
			lines := expect.SplitLines(strings.ReplaceAll(proxyCounts(t, proxy), `"FOO"`, `"other"`))
			slices.Sort(lines)
			counts[i] = expect.JoinLines(lines)
		}
		if counts[0] != counts[1] {
			t.Errorf("the counters differ\n%s", expect.SideBySide(counts[0], counts[1]))
		}
	}
}

// proxyCounts returns a proxy's counter metrics, without the durations.
func proxyCounts(t *testing.T, proxy *harness.Member) string {
	t.Helper()
	var lines []string
	for _, line := range expect.SplitLines(exchange(t, proxy.Endpoint(), "GET /metrics HTTP/1.1", "")) {
		if strings.HasPrefix(line, "etcd_proxy_") && !strings.Contains(line, "_bucket{") && !strings.Contains(line, "_sum{") {
			lines = append(lines, line)
		}
	}
	return expect.JoinLines(lines)
}

// TestHTTPProxyHeaders compares the headers that each proxy forwards to a member and returns to the client.
func TestHTTPProxyHeaders(t *testing.T) {
	harness.Parallel(t)
	clients := fakeClients(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		w.Header().Set("Keep-Alive", "timeout=5")
		w.Header().Set("X-Answer", "1")
		w.Header().Set("Set-Cookie", "a=b")
		w.WriteHeader(http.StatusAccepted)
		lines := []string{r.Method + " " + r.RequestURI + " " + r.Host, string(body)}
		for name, values := range r.Header {
			lines = append(lines, fmt.Sprint(name, ": ", values))
		}
		slices.Sort(lines[2:])
		_, _ = io.WriteString(w, expect.JoinLines(lines))
	})
	proxies := bothProxies(t, fakeMember(t, clients))
	for _, one := range [][2]string{
		{"GET /a%2Fb?c=d%20e&f HTTP/1.1\nX-Mine: 1\nAuthorization: Basic YTpi\nUser-Agent: me\nAccept-Encoding: gzip", ""},
		{"GET / HTTP/1.1\nUser-Agent: me\nAccept-Encoding: gzip\nTe: trailers\nProxy-Authorization: x\nKeep-Alive: 5\nUpgrade: websocket\nConnection: Upgrade", ""},
		{"GET / HTTP/1.1\nUser-Agent: me\nAccept-Encoding: gzip\nX-Forwarded-For: 10.0.0.1\nCookie: a=b\nCookie: c=d", ""},
		{"PUT /x HTTP/1.1\nUser-Agent: me\nAccept-Encoding: gzip\nContent-Length: 3", "abc"},
	} {
		var out [2]string
		for i, proxy := range proxies {
			out[i] = exchange(t, proxy.Endpoint(), one[0], one[1])
		}
		if out[0] != out[1] {
			t.Errorf("%s\n%s", one[0], expect.SideBySide(out[0], out[1]))
		}
	}
}

// TestHTTPProxyFailures compares responses when no member is known, when none responds, and when one of two responds.
func TestHTTPProxyFailures(t *testing.T) {
	harness.Parallel(t)
	dead := "http://" + fixture.LocalAddress(harness.FreePort())
	good := fakeClients(t, func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, "here") })
	silent := fakeClients(t, func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	for name, one := range map[string]struct {
		peer string
		asks int
		wait string
	}{
		"no answer":       {peer: fakeMember(t, silent), asks: 2, wait: "60000"},
		"no peer answers": {peer: dead, asks: 1},
		"no clients":      {peer: fakeMember(t, dead, dead+"0"), asks: 3, wait: "60000"},
		"one of two":      {peer: fakeMember(t, dead, good), asks: 3, wait: "60000"},
	} {
		t.Run(name, func(t *testing.T) {
			harness.Parallel(t)
			var out [2]string
			var flags []string
			if one.wait != "" {
				flags = append(flags, "--proxy-failure-wait="+one.wait, "--proxy-read-timeout=500")
			}
			for i, proxy := range bothProxies(t, one.peer, flags...) {
				for range one.asks {
					out[i] += exchange(t, proxy.Endpoint(), "GET /v2/keys/a HTTP/1.1", "") + "\n"
				}
			}
			if out[0] != out[1] {
				t.Error(expect.SideBySide(out[0], out[1]))
			}
			t.Log(out[0])
		})
	}
}

// TestHTTPProxyReadOnly compares which requests a read-only proxy rejects.
func TestHTTPProxyReadOnly(t *testing.T) {
	harness.Parallel(t)
	clients := fakeClients(t, func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, "here") })
	proxies := bothProxies(t, fakeMember(t, clients), "--proxy=readonly")
	for _, method := range []string{"GET", "PUT", "POST", "DELETE", "HEAD", "OPTIONS"} {
		var out [2]string
		for i, proxy := range proxies {
			out[i] = exchange(t, proxy.Endpoint(), method+" /v2/keys/a HTTP/1.1\nContent-Length: 0", "")
		}
		if out[0] != out[1] {
			t.Errorf("%s\n%s", method, expect.SideBySide(out[0], out[1]))
		}
	}
	// Only a Quorate member serves this path, which creates a discovery token.
	if out := exchange(t, proxies[1].Endpoint(), "GET /new?size=3 HTTP/1.1", ""); !strings.Contains(out, "501") {
		t.Errorf("GET /new: %s", out)
	}
}

// TestHTTPProxyStreams checks that chunked responses are forwarded immediately, that a huge body is not buffered, and
// that a write that may have reached a member is not sent to another member.
func TestHTTPProxyStreams(t *testing.T) {
	harness.Parallel(t)
	const big = 300 << 20
	seen := make(chan struct{})
	var writes atomic.Int32
	answer := func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/pieces":
			fmt.Fprintln(w, "one")
			_ = http.NewResponseController(w).Flush()
			<-seen // the client must get the first chunk before the second is written
			fmt.Fprintln(w, "two")
		case "/big":
			n, err := io.Copy(io.Discard, r.Body)
			fmt.Fprint(w, n, err)
		case "/write":
			writes.Add(1)
			panic(http.ErrAbortHandler)
		}
	}
	proxy := fixture.StartHTTPProxy(t, harness.Ours, "--initial-cluster=m="+fakeMember(t, fakeClients(t, answer), fakeClients(t, answer)))
	pieces, err := http.Get(proxy.ClientURL() + "/pieces")
	if err != nil {
		t.Fatal(err)
	}
	defer pieces.Body.Close()
	lines := bufio.NewReader(pieces.Body)
	if line, err := lines.ReadString('\n'); line != "one\n" {
		t.Fatalf("%q %v", line, err)
	}
	close(seen)
	if line, err := lines.ReadString('\n'); line != "two\n" {
		t.Fatalf("%q %v", line, err)
	}
	sent, err := http.Post(proxy.ClientURL()+"/big", "text/plain", io.LimitReader(endless{}, big))
	if err != nil {
		t.Fatal(err)
	}
	defer sent.Body.Close()
	if text, _ := io.ReadAll(sent.Body); string(text) != fmt.Sprint(big, " <nil>") {
		t.Errorf("%s", text)
	}
	if _, peak, err := proxy.Memory(); err != nil || peak > big>>21 {
		t.Errorf("%d MiB at most, %v", peak, err)
	}
	if said := exchange(t, proxy.Endpoint(), "POST /write HTTP/1.1\nContent-Length: 1", "x"); !strings.HasPrefix(said, "502 ") {
		t.Error(said)
	}
	if n := writes.Load(); n != 1 {
		t.Errorf("the write reached members %d times", n)
	}
}

type endless struct{}

func (endless) Read(p []byte) (int, error) { return len(p), nil }

// TestHTTPProxySkipsItsOwnAddress checks that the proxy skips a member that advertises the proxy's own address, and
// uses the real member.
func TestHTTPProxySkipsItsOwnAddress(t *testing.T) {
	harness.Parallel(t)
	good := fakeClients(t, func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, "here") })
	m := harness.NewMember(harness.Ours, t.TempDir())
	t.Cleanup(func() { harness.Cleanup(t, m) })
	own := strings.Replace(m.ClientURL(), "127.0.0.1", "localhost", 1)
	m.Bare, m.Flags = true, []string{
		"--name=px", "--data-dir=" + m.Dir, "--listen-client-urls=" + strings.Replace(m.ClientURL(), "127.0.0.1", "0.0.0.0", 1),
		"--proxy=on", "--initial-cluster=m=" + fakeMember(t, own, good),
	}
	if err := m.Spawn(); err != nil {
		t.Fatal(err)
	}
	fixture.WaitForMessage(t, m, "v2 proxy started listening on client requests")
	if line := fixture.LogEntry(t, m, "a member advertises an address that leads back to this proxy"); line["endpoint"] != own {
		t.Errorf("%v", line)
	}
	want := fmt.Sprintf(`{"endpoints":[%q]}`, good)
	if said := exchange(t, m.Endpoint(), "GET /v2/config/local/proxy HTTP/1.1", ""); !strings.Contains(said, want) {
		t.Error(said)
	}
}

// TestHTTPProxyGRPC runs a v3 client through Quorate's HTTP proxy against a mixed cluster. Writes and a watch must
// survive when each member is killed in turn. A read-only proxy must serve reads and reject writes.
func TestHTTPProxyGRPC(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, []harness.Kind{harness.Real, harness.Real, harness.Ours})
	first := c.Members[0]
	proxy := fixture.StartHTTPProxy(t, harness.Ours, "--initial-cluster="+first.Initial)
	client := proxy.Client()
	defer client.Close()
	watch := client.Watch(clientv3.WithRequireLeader(t.Context()), "k", clientv3.WithPrefix())
	heard := func(want string) {
		t.Helper()
		for {
			select {
			case answer, ok := <-watch:
				if !ok || answer.Err() != nil {
					t.Fatalf("the watch ends: %v", answer.Err())
				}
				for _, event := range answer.Events {
					if string(event.Kv.Value) == want {
						return
					}
				}
			case <-time.After(harness.StartTimeout):
				t.Fatalf("the watch did not receive %s\n%s", want, proxy.LogTail(10))
			}
		}
	}
	put := func(value string) {
		t.Helper()
		// Retry, because a request that is in flight fails when its member is killed.
		for deadline := time.Now().Add(harness.StartTimeout); ; time.Sleep(50 * time.Millisecond) {
			_, err := client.Put(t.Context(), "k"+value, value)
			if err == nil {
				return
			}
			if time.Now().After(deadline) {
				t.Fatalf("%v\n%s", err, proxy.LogTail(10))
			}
		}
	}
	put("1")
	heard("1")
	large := strings.Repeat("x", 1<<20)
	fixture.MustPut(t, client, "large", large)
	if got, err := client.Get(t.Context(), "large"); err != nil || string(got.Kvs[0].Value) != large {
		t.Errorf("a large value does not come back: %v", err)
	}
	_, err := client.Get(t.Context(), "")
	direct := first.Client()
	defer direct.Close()
	if _, want := direct.Get(t.Context(), ""); fmt.Sprint(err) != fmt.Sprint(want) || err == nil {
		t.Errorf("an error comes as %v, and directly as %v", err, want)
	}
	for i, m := range c.Members {
		m.Kill()
		put(fmt.Sprint(10 + i))
		heard(fmt.Sprint(10 + i))
		if err := m.Start(); err != nil {
			t.Fatal(err)
		}
	}
	only := fixture.StartHTTPProxy(t, harness.Ours, "--initial-cluster="+first.Initial, "--proxy=readonly")
	reader := only.Client()
	defer reader.Close()
	if got, err := reader.Get(t.Context(), "k1"); err != nil || len(got.Kvs) != 1 {
		t.Errorf("a read-only proxy does not read: %v", err)
	}
	if _, err := reader.Put(t.Context(), "k", "v"); err == nil || !strings.Contains(err.Error(), "--proxy=readonly") {
		t.Errorf("a read-only proxy writes: %v", err)
	}
}

// TestHTTPProxyFallback forms a cluster of three through a discovery URL. A fourth process must fall back to proxy
// mode, and remain a proxy after a restart with other flags. Quorate must also start on the directory that etcd 3.4's
// proxy leaves, although etcd 3.4 itself rejects that directory.
func TestHTTPProxyFallback(t *testing.T) {
	harness.Parallel(t)
	for _, kind := range v2Servers {
		t.Run(kind.String(), func(t *testing.T) {
			harness.Parallel(t)
			c, token := clusterByURL(t, kind)
			c.Start(c.Members...)
			clusters.Check(t, c)
			files := fixture.Both(func(other harness.Kind) string {
				fourth := harness.NewMember(proxyKinds[other], t.TempDir())
				fourth.Name = "m4"
				t.Cleanup(func() { harness.Cleanup(t, fourth) })
				byURL(fourth, token, "--discovery-fallback=proxy")
				var lines []string
				for _, how := range []string{"full", "again", "by other flags"} {
					if how == "by other flags" {
						byURL(fourth, "", "--initial-cluster=m4="+fourth.PeerURL())
					}
					if err := fourth.Spawn(); err != nil {
						return err.Error()
					}
					fixture.WaitForMessage(t, fourth, "v2 proxy started listening on client requests")
					client := fourth.Client()
					if fourth.Kind == harness.Ours {
						fixture.MustPut(t, client, "through", how)
					}
					client.Close()
					file, err := os.ReadFile(filepath.Join(fourth.Dir, "proxy", "cluster"))
					lines = append(lines, fmt.Sprintf("%s %v", file, err))
					fourth.Kill()
					fourth.Kind = harness.Ours // etcd 3.4 rejects a directory with both member and proxy data
				}
				if _, err := os.Stat(filepath.Join(fourth.Dir, "member", "wal")); err == nil {
					t.Error("the proxy created a WAL")
				}
				return expect.JoinLines(lines)
			})
			if files[0] != files[1] || !strings.Contains(files[0], c.Members[2].PeerURL()) {
				t.Error(expect.SideBySide(files[0], files[1]))
			}
		})
	}
}

// TestHTTPProxyConcurrentClients sends requests from many concurrent clients through one proxy.
func TestHTTPProxyConcurrentClients(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours)
	proxy := fixture.StartHTTPProxy(t, harness.Ours, "--initial-cluster=m1="+m.PeerURL())
	var clients sync.WaitGroup
	for n := range 50 {
		clients.Go(func() {
			client := proxy.Client()
			defer client.Close()
			for i := range 20 {
				key := fmt.Sprintf("%d/%d", n, i)
				if _, err := client.Put(t.Context(), key, key); err != nil {
					t.Error(err)
					return
				}
				answer, err := http.Get(proxy.ClientURL() + "/version")
				if err != nil {
					t.Error(err)
					return
				}
				_, _ = io.Copy(io.Discard, answer.Body)
				answer.Body.Close()
				if answer.StatusCode != http.StatusOK {
					t.Error(answer.Status)
				}
			}
		})
	}
	clients.Wait()
	client := m.Client()
	defer client.Close()
	if got, err := client.Get(t.Context(), "", clientv3.WithFromKey(), clientv3.WithCountOnly()); err != nil || got.Count != 1000 {
		t.Errorf("%v, %v", got, err)
	}
}

// TestHTTPProxyTLS requires client certificates on both sides of each proxy, and on the peer port.
func TestHTTPProxyTLS(t *testing.T) {
	harness.Parallel(t)
	s := testcert.NewDir(t)
	files := []string{"--cert-file=" + s.Path("good.pem"), "--key-file=" + s.Path("good-key.pem"),
		"--trusted-ca-file=" + s.Path("ca.pem"), "--client-cert-auth",
		"--peer-cert-file=" + s.Path("good.pem"), "--peer-key-file=" + s.Path("good-key.pem"),
		"--peer-trusted-ca-file=" + s.Path("ca.pem"), "--peer-client-cert-auth"}
	secured := func(m *harness.Member) string { return strings.Replace(m.ClientURL(), "http:", "https:", 1) }
	c := harness.NewCluster(t, false, []harness.Kind{harness.Real})
	testcert.Secure(c, files...)
	member := c.Members[0]
	member.Flags = append(member.Flags, "--listen-client-urls="+secured(member), "--advertise-client-urls="+secured(member))
	if err := member.Spawn(); err != nil {
		t.Fatal(err)
	}
	fixture.WaitForMessage(t, member, "serving client traffic securely")
	var out [2]string
	for i, kind := range proxyKinds {
		port := harness.FreePort()
		proxy := fixture.StartHTTPProxy(t, kind, append(slices.Clone(files), "--initial-cluster="+member.Initial,
			"--listen-client-urls="+fixture.LocalURL("https", port))...)
		for _, caller := range []string{"good", ""} {
			// Ignore the protocol version: our proxy uses HTTP/2 if the client offers it.
			_, said, _ := strings.Cut(testcert.FetchTLS(fixture.LocalURL("https", port)+"/version", s.Config(caller)), " ")
			// With TLS 1.3, the rejection arrives after the client has started sending, and Go's error text depends on
			// the timing.
			if caller == "" && strings.HasPrefix(said, "answer: ") && !strings.Contains(said, "Timeout") {
				said = "answer: refused"
			}
			out[i] += said + "\n"
		}
		if kind == harness.Ours {
			flags := append(s.CtlFlags("good"), "--endpoints="+fixture.LocalURL("https", port))
			if said := fixture.Etcdctl(t, append(flags, "put", "a", "b")...); said != "OK" {
				t.Errorf("put: %s\n%s", said, proxy.LogTail(5))
			}
			if said := fixture.Etcdctl(t, append(flags, "get", "a")...); said != "a\nb" {
				t.Errorf("get: %s", said)
			}
		}
	}
	if out[0] != out[1] {
		t.Error(expect.SideBySide(out[0], out[1]))
	}
	t.Log(out[1])
}

// TestHTTPProxyJudgesWebPages has a member without --cors, so only the proxy's setting can admit a page.
func TestHTTPProxyJudgesWebPages(t *testing.T) {
	harness.Parallel(t)
	fixture.OwnTools(t)
	c := harness.NewCluster(t, false, []harness.Kind{harness.Ours})
	c.Start(c.Members...)
	proxy := fixture.StartHTTPProxy(t, harness.Ours, "--initial-cluster="+c.Members[0].Initial, "--cors=https://app.example")
	for origin, want := range map[string]string{"https://app.example": "200 https://app.example", "https://other.example": "403 "} {
		request := expect.ResultOf(http.NewRequest("POST", proxy.ClientURL()+"/v3/kv/range", strings.NewReader(`{"key":"YQ=="}`)))(t)
		request.Header.Set("Origin", origin)
		request.Header.Set("Sec-Fetch-Site", "cross-site")
		response := expect.ResultOf(http.DefaultClient.Do(request))(t)
		response.Body.Close()
		if got := fmt.Sprint(response.StatusCode, " ", response.Header.Get("Access-Control-Allow-Origin")); got != want {
			t.Errorf("%s got %q", origin, got)
		}
	}
}
