package api

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/httpcall"
)

// A gatewayRequest is one HTTP request, and says how much of the response is compared.
type gatewayRequest struct {
	method, path, body string
	headers            []string // "Name: value"
	gist               bool     // compare only the structure of the response body
}

// A gateway sends HTTP requests to one server and records the responses.
type gateway struct {
	url    string
	client http.Client
	lines  []string
}

func newGateway(url string) *gateway {
	// Record a redirect as the response, instead of following it.
	stay := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return &gateway{url: url, client: http.Client{Timeout: 10 * time.Second, CheckRedirect: stay}}
}

func (g *gateway) log(format string, args ...any) {
	g.lines = append(g.lines, fmt.Sprintf(format, args...))
}

var gatewayHeaders = []string{"Content-Type", "Grpc-Metadata-Content-Type", "Location", "Trailer", "Www-Authenticate",
	"Access-Control-Allow-Origin", "Access-Control-Allow-Methods", "Access-Control-Allow-Headers",
	"X-Content-Type-Options"}

// These masks hide values that differ between two servers, and the spaces that Go's protojson adds at random.
var gatewayMasks = []struct {
	pattern *regexp.Regexp
	with    string
}{
	{regexp.MustCompile(`"(cluster_id|member_id|raft_term|leader|raftIndex|raftTerm|raftAppliedIndex|dbSize|dbSizeInUse)":"\d+"`), `"$1":"#"`},
	{regexp.MustCompile(`"(ID|memberID)":"\d{10,}"`), `"$1":"#"`},
	{regexp.MustCompile(`"(peerURLs|clientURLs)":\["http://127[^\]]*\]`), `"$1":["#"]`},
	// These texts depend on the build, and on which end of etcd's internal connection first notices a deadline.
	{regexp.MustCompile("\u00a0"), " "},
	{regexp.MustCompile("stream terminated by RST_STREAM with error code: CANCEL"), "context deadline exceeded"},
}

func masked(text string) string {
	for _, mask := range gatewayMasks {
		text = mask.pattern.ReplaceAllString(text, mask.with)
	}
	return text
}

// compacted removes the whitespace between JSON tokens. Text that is not JSON stays unchanged.
func compacted(text string) string {
	var out bytes.Buffer
	if json.Compact(&out, []byte(text)) == nil {
		return out.String()
	}
	return text
}

func (g *gateway) ask(q gatewayRequest) string {
	request, err := http.NewRequest(q.method, g.url+q.path, strings.NewReader(q.body))
	if err != nil {
		g.log("%v: %v", q, err)
		return ""
	}
	for _, header := range q.headers {
		name, value, _ := strings.Cut(header, ": ")
		request.Header.Add(name, value)
	}
	name := fmt.Sprintf("%s %s %.200q %q", q.method, q.path, q.body, q.headers)
	answer, err := g.client.Do(request)
	if err != nil {
		g.log("%s: %v", name, err)
		return ""
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	text := []string{}
	for line := range strings.Lines(string(body)) {
		text = append(text, compacted(strings.TrimSuffix(line, "\n"))+line[len(strings.TrimSuffix(line, "\n")):])
	}
	whole := masked(strings.Join(text, ""))
	if q.gist {
		whole = regexp.MustCompile(`"remaining_bytes":"\d+",|"\d+"|"[^"]{40,}"|:\d+`).ReplaceAllString(whole, "~")
		kinds := strings.Split(strings.ReplaceAll(whole, "~\"blob", "\"blob"), "\n")
		slices.Sort(kinds)
		whole = strings.Join(slices.Compact(kinds), "\n")
	}
	var headers []string
	for _, name := range gatewayHeaders {
		for _, value := range answer.Header.Values(name) {
			headers = append(headers, name+"="+value)
		}
	}
	trailers := fmt.Sprint(answer.Trailer)
	length := "a length"
	if answer.ContentLength < 0 && q.method != "HEAD" {
		length = "chunks"
	}
	g.log("%s: %d %q in %s %v %q %v", name, answer.StatusCode, headers, length, trailers, whole, err)
	return string(body)
}

// compareGateways requires that the transcripts of both servers are equal.
func compareGateways(t *testing.T, etcd, ours []string) {
	t.Helper()
	for i, line := range ours {
		switch {
		case i >= len(etcd):
			t.Fatalf("Quorate's transcript has an extra line: %s", line)
		case line != etcd[i] && (strings.Contains(line, "Timeout: 200m") || strings.Contains(line, "Timeout: 300m")):
			harness.Timing(t).Errorf("line %d\netcd %.2500s\nours %.2500s", i+1, etcd[i], line)
		case line != etcd[i]:
			t.Errorf("line %d\netcd %.2500s\nours %.2500s", i+1, etcd[i], line)
		}
	}
	if len(ours) < len(etcd) {
		t.Errorf("Quorate's transcript lacks the line: %s", etcd[len(ours)])
	}
	t.Logf("%d answers compared", len(ours))
}

// TestGatewayResponsesMatchEtcd sends the same requests to both: every route with good and bad bodies, and a corpus.
func TestGatewayResponsesMatchEtcd(t *testing.T) {
	harness.Parallel(t)
	routes := httpcall.GatewayRoutes(t)
	logs := fixture.Both(func(kind harness.Kind) []string {
		// The low bcrypt cost keeps password hashing within the timeouts of the corpus, even on a busy machine.
		m := harness.Launch(t, kind, fixture.CheapBcrypt...)
		apicase.NewCaller(t, m).Settle()
		g := newGateway(m.ClientURL())
		for _, q := range gatewayCorpus(routes) {
			g.ask(q)
		}
		return g.lines
	})
	if len(logs[harness.Real]) < 200 {
		t.Errorf("only %d requests", len(logs[harness.Real]))
	}
	compareGateways(t, logs[harness.Real], logs[harness.Ours])
}

// TestGatewayAccess compares the access rules of the JSON gateway, and checks that the gateway can be disabled.
func TestGatewayAccess(t *testing.T) {
	harness.Parallel(t)
	logs := fixture.Both(func(kind harness.Kind) []string {
		open := newGateway(harness.Launch(t, kind, "--cors=http://ok.example:80", "--host-whitelist=127.0.0.1").ClientURL())
		// etcd executes the request of a page that may not read the response. Quorate refuses it.
		other := newGateway(open.url)
		body := other.ask(gatewayRequest{method: "POST", path: "/v3/kv/range", body: `{"key":"YQ=="}`, headers: []string{"Origin: http://other.example"}})
		if strings.Contains(body, "another origin") != (kind == harness.Ours && !fixture.RealTwice()) {
			t.Errorf("%v answered another origin with %s", kind, other.lines)
		}
		for _, origin := range []string{"http://ok.example:80", ""} {
			for _, method := range []string{"POST", "OPTIONS", "GET"} {
				headers := []string{}
				if origin != "" {
					headers = []string{"Origin: " + origin}
				}
				open.ask(gatewayRequest{method: method, path: "/v3/kv/range", body: `{"key":"YQ=="}`, headers: headers})
			}
		}
		foreign := newGateway(strings.Replace(open.url, "127.0.0.1", "localhost", 1))
		foreign.ask(gatewayRequest{method: "POST", path: "/v3/kv/range", body: `{"key":"YQ=="}`, gist: true})
		status := strings.Fields(foreign.lines[0])
		open.log("by another name: %v", slices.Contains(status, "421"))
		closed := newGateway(harness.Launch(t, kind, "--enable-grpc-gateway=false").ClientURL())
		for _, path := range []string{"/v3/kv/range", "/v3beta/kv/range", "/v3/", "/v3", "/v3/nonsense"} {
			closed.ask(gatewayRequest{method: "POST", path: path, body: `{"key":"YQ=="}`})
		}
		return append(open.lines, closed.lines...)
	})
	compareGateways(t, logs[harness.Real], logs[harness.Ours])
}

// A gatewayStream is a request whose body is written while its answer is read.
type gatewayStream struct {
	g     *gateway
	body  *io.PipeWriter
	lines chan string
}

func (g *gateway) stream(path string) *gatewayStream {
	in, body := io.Pipe()
	s := &gatewayStream{g, body, make(chan string, 100)}
	request, err := http.NewRequest("POST", g.url+path, in)
	if err != nil {
		panic(err)
	}
	go func() {
		defer close(s.lines)
		answer, err := g.client.Do(request)
		if err != nil {
			s.lines <- "no answer"
			return
		}
		defer answer.Body.Close()
		s.lines <- fmt.Sprint(answer.StatusCode, answer.Header["Content-Type"])
		for scanner := bufio.NewScanner(answer.Body); scanner.Scan(); {
			s.lines <- scanner.Text()
		}
	}()
	return s
}

func (s *gatewayStream) write(text string) { _, _ = io.WriteString(s.body, text) }

// etcdFirstReadBytes is how much of a request body etcd's JSON decoder asks for in its first read.
const etcdFirstReadBytes = 512

// sendBody writes the pieces and ends the body. Only Quorate gets them one by one.
//
// Before Go's HTTP/1.1 server sends the first response, it discards the unread part of the request body, while etcd's
// gateway still decodes that body in another goroutine. So etcd reliably sees only what arrives in its first read.
func (s *gatewayStream) sendBody(kind harness.Kind, pieces ...string) {
	if kind == harness.Real || fixture.RealTwice() {
		pieces = []string{strings.Join(pieces, "")}
		if len(pieces[0]) > etcdFirstReadBytes {
			panic("etcd may discard a part of this body: " + pieces[0])
		}
	}
	for _, piece := range pieces {
		s.write(piece)
	}
	s.body.Close()
}

// read logs count lines of the response, or fewer if the response ends earlier.
func (s *gatewayStream) read(count int) {
	for range count {
		select {
		case line, ok := <-s.lines:
			if !ok {
				line = "the end"
			}
			s.g.log("%s", masked(line))
		case <-time.After(5 * time.Second):
			s.g.log("nothing")
			return
		}
	}
}

// readSorted is like read, for lines whose order is random.
func (s *gatewayStream) readSorted(count int) {
	before := len(s.g.lines)
	s.read(count)
	slices.Sort(s.g.lines[before:])
}

// TestGatewayStreams requires that Quorate answers a body in pieces as etcd answers the same body in one piece. Over
// HTTP/1.1, etcd responds only after the body has ended. Quorate responds at once; see TestGatewayDuplex.
func TestGatewayStreams(t *testing.T) {
	harness.Parallel(t)
	logs := fixture.Both(func(kind harness.Kind) []string {
		g := newGateway(harness.Launch(t, kind).ClientURL())
		put := func(value string) {
			g.ask(gatewayRequest{method: "POST", path: "/v3/kv/put", body: `{"key":"YQ==","value":"` + value + `"}`})
		}
		put("MQ==")
		put("Mg==")
		s := g.stream("/v3/watch")
		s.sendBody(kind, `{"create_request":{"key":"YQ`, `==","start_revision":1}}`,
			"\n\t "+`{"create_request":{"key":"YQ==","watch_id":"7","prev_kv":true}}{"cancelRequest":{"watch_id":9}} `,
			`{"create_request":{"key":"Yg==","range_end":"YQ=="}}nonsense{"create_request":{}}`)
		s.readSorted(5)
		put("Mw==")
		s.readSorted(2)
		put("NA==")
		s.readSorted(2)

		g.ask(gatewayRequest{method: "POST", path: "/v3/lease/grant", body: `{"ID":7,"TTL":600}`})
		for _, pieces := range [][]string{{`{"ID":7}`}, {`{"ID":7}{"I`, `D":"8"}`, ` {"ID":7} `}, {`{"ID":7}{"ID"`}, {``}, {`[]`}} {
			s = g.stream("/v3/lease/keepalive")
			s.sendBody(kind, pieces...)
			s.read(len(pieces) + 2)
		}
		return g.lines
	})
	compareGateways(t, logs[harness.Real], logs[harness.Ours])
}

// TestGatewayDuplex reads Quorate's responses while the request body is still being sent.
func TestGatewayDuplex(t *testing.T) {
	harness.Parallel(t)
	g := newGateway(harness.Launch(t, harness.Ours).ClientURL())
	s := g.stream("/v3/watch")
	s.write(`{"create_request":{"key":"YQ==","watch_id":"3"}}`)
	s.read(2)
	g.ask(gatewayRequest{method: "POST", path: "/v3/kv/put", body: `{"key":"YQ=="}`})
	s.read(1)
	s.write(`{"cancel_request":`)
	s.write(`{"watch_id":3}}`)
	s.read(1)
	s.body.Close()
	for i, want := range []string{"200", `"created":true`, "/v3/kv/put", `"events":[`, `"canceled":true`} {
		if i >= len(g.lines) || !strings.Contains(g.lines[i], want) {
			t.Fatalf("%q is not in line %d of %q", want, i+1, g.lines)
		}
	}
}

// TestGatewayStreamsLargeResponse slowly reads a response that is much larger than the member may buffer.
func TestGatewayStreamsLargeResponse(t *testing.T) {
	harness.Parallel(t)
	const values, growthMax = 48, 48 // MiB; the response has 63 MiB
	m := harness.Launch(t, harness.Ours)
	g := newGateway(m.ClientURL())
	g.client.Timeout = time.Minute
	value := strings.Repeat("abc", 340_000)
	client := m.Client()
	for i := range values {
		if _, err := client.Put(t.Context(), fmt.Sprintf("key%03d", i), value); err != nil {
			t.Fatal(err)
		}
	}
	if err := m.ForgetPeak(); err != nil {
		t.Fatal(err)
	}
	before, _, err := m.Memory()
	if err != nil {
		t.Fatal(err)
	}
	answer, err := g.client.Post(g.url+"/v3/kv/range", "application/json", strings.NewReader(`{"key":"AA==","range_end":"AA=="}`))
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	time.Sleep(time.Second) // give Quorate time to run ahead of the reader
	var all struct {
		Kvs   []struct{ Key, Value string }
		Count string
	}
	if err := json.NewDecoder(answer.Body).Decode(&all); err != nil {
		t.Fatal(err)
	}
	if len(all.Kvs) != values || all.Count != fmt.Sprint(values) || all.Kvs[values-1].Value != base64.StdEncoding.EncodeToString([]byte(value)) {
		t.Errorf("%d rows, count %s", len(all.Kvs), all.Count)
	}
	_, peak, err := m.Memory()
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("memory %d MiB before, %d MiB at most", before, peak)
	if peak-before > growthMax {
		t.Errorf("%d MiB more than before", peak-before)
	}
}

// TestGatewayCancelsCallsOnDisconnect checks that Quorate cancels the calls of a client that disconnects, on every
// transport.
func TestGatewayCancelsCallsOnDisconnect(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours)
	g := newGateway(m.ClientURL())
	streams := func() string {
		answer, err := g.client.Get(g.url + "/metrics")
		if err != nil {
			t.Fatal(err)
		}
		defer answer.Body.Close()
		text, _ := io.ReadAll(answer.Body)
		return regexp.MustCompile(`(?m)^etcd_debugging_mvcc_watch_stream_total \d+$`).FindString(string(text))
	}
	wait := func(count int) {
		t.Helper()
		want := fmt.Sprint("etcd_debugging_mvcc_watch_stream_total ", count)
		for deadline := time.Now().Add(30 * time.Second); streams() != want; time.Sleep(20 * time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatalf("%q, not %q", streams(), want)
			}
		}
	}
	create := `{"create_request":{"key":"YQ=="}}`
	request := fmt.Sprintf("POST /v3/watch HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n%s", len(create), create)
	open := "POST /v3/watch HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n" +
		fmt.Sprintf("%x\r\n%s\r\n", len(create), create)
	malformed := "POST /v3/watch HTTP/1.1\r\nHost: a\r\nContent-Length: 1000\r\n\r\n" + create + "x"
	var conns []net.Conn
	for _, text := range []string{request, open, malformed} {
		conn, err := net.Dial("tcp", m.Endpoint())
		if err != nil {
			t.Fatal(err)
		}
		conns = append(conns, conn)
		if _, err := io.WriteString(conn, text); err != nil {
			t.Fatal(err)
		}
	}
	s := g.socket("/v3/watch")
	s.write(create)
	s.read(1)
	wait(4)
	for i, conn := range conns {
		conn.Close()
		wait(3 - i)
	}
	s.conn.Close()
	wait(0)
}

// TestGatewayLimits sends requests that exceed Quorate's size limits.
func TestGatewayLimits(t *testing.T) {
	harness.Parallel(t)
	g := newGateway(harness.Launch(t, harness.Ours).ClientURL())
	g.client.Timeout = time.Minute
	long := strings.Repeat(" ", 5<<20)
	for _, q := range []gatewayRequest{
		{method: "POST", path: "/v3/kv/put", body: `{"key":"YQ==",` + long + `"value":""}`},
		{method: "POST", path: "/v3/kv/put", body: `{"key":"YQ=="}` + long},
		{method: "POST", path: "/v3/lease/keepalive", body: `{"ID":7}{"x":` + long + `}{"ID":7}`},
	} {
		g.ask(q)
	}
	for i, want := range []string{": 429 ", ": 200 ", ": 200 "} {
		if !strings.Contains(g.lines[i], want) {
			t.Errorf("not %q: %.300q", want, g.lines[i][max(0, len(g.lines[i])-300):])
		}
	}
	if strings.Count(g.lines[2], "result") != 1 {
		t.Errorf("expected exactly one result: %.300q", g.lines[2][max(0, len(g.lines[2])-300):])
	}
}
