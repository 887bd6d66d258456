package harness

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"time"
)

// S3Fault is what an S3Proxy does to one request.
type S3Fault string

// The server carries out a request whose response is cut or dropped.
const (
	S3Pass        S3Fault = ""
	S3Delay       S3Fault = "delay"       // the request waits for s3Pause
	S3Unavailable S3Fault = "unavailable" // status 503
	S3Reset       S3Fault = "reset"       // the connection is reset before the request reaches the server
	S3Cut         S3Fault = "cut"         // the connection ends halfway through the response
	S3Drop        S3Fault = "drop"        // no response; the connection is reset after s3Pause
	S3Deny        S3Fault = "deny"        // status 403
)

// S3Faults are the faults after which a client should try again.
var S3Faults = []S3Fault{S3Delay, S3Unavailable, S3Reset, S3Cut, S3Drop}

const s3Pause = 200 * time.Millisecond

// S3Proxy forwards requests to the server of a Bucket. It counts them, and injects faults.
type S3Proxy struct {
	bucket    *Bucket
	server    *httptest.Server
	transport *http.Transport

	mu       sync.Mutex
	choose   func(kind string) S3Fault
	requests map[string]int
	faults   map[S3Fault]int
}

// Proxy starts a proxy without faults, which is closed when the test ends.
func (b *Bucket) Proxy() *S3Proxy {
	p := &S3Proxy{bucket: b, requests: map[string]int{}, faults: map[S3Fault]int{},
		transport: &http.Transport{DisableCompression: true, MaxIdleConnsPerHost: 32}}
	p.server = httptest.NewServer(http.HandlerFunc(p.serve))
	b.t.Cleanup(p.Close)
	return p
}

// URL is the value for --backup-to and --backup-from.
func (p *S3Proxy) URL() string {
	return p.bucket.urlAt(p.server.URL)
}

// Close waits for the requests in progress, and accepts no others.
func (p *S3Proxy) Close() {
	p.server.Close()
	p.transport.CloseIdleConnections()
}

// Inject sets the function that chooses the fault for each request, from its kind: PUT, GET, LIST or DELETE. Calls of
// the function never overlap. With nil there are no faults.
func (p *S3Proxy) Inject(choose func(kind string) S3Fault) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.choose = choose
}

// Requests returns the number of requests so far, by kind.
func (p *S3Proxy) Requests() map[string]int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return maps.Clone(p.requests)
}

// Faults returns how often each fault was injected.
func (p *S3Proxy) Faults() map[S3Fault]int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return maps.Clone(p.faults)
}

// s3Kind classifies a request as S3's price list does. The steps of a multipart upload count as PUT.
func s3Kind(r *http.Request) string {
	switch query := r.URL.Query(); {
	case r.Method == http.MethodDelete || query.Has("delete"):
		return "DELETE"
	case r.Method == http.MethodPut || r.Method == http.MethodPost:
		return "PUT"
	case query.Has("list-type"):
		return "LIST"
	}
	return "GET"
}

func (p *S3Proxy) admit(kind string) (fault S3Fault) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.requests[kind]++
	if p.choose != nil {
		fault = p.choose(kind)
	}
	if fault != S3Pass {
		p.faults[fault]++
	}
	return fault
}

func (p *S3Proxy) serve(w http.ResponseWriter, r *http.Request) {
	switch fault := p.admit(s3Kind(r)); fault {
	case S3Unavailable:
		refuseS3(w, r, http.StatusServiceUnavailable, "SlowDown")
	case S3Deny:
		refuseS3(w, r, http.StatusForbidden, "AccessDenied")
	case S3Reset:
		resetS3(w)
	case S3Delay:
		time.Sleep(s3Pause)
		fallthrough
	default:
		p.forward(w, r, fault)
	}
}

// forward keeps the Host header, which is signed. A request goes on even if its client has left, as on a real network.
func (p *S3Proxy) forward(w http.ResponseWriter, r *http.Request, fault S3Fault) {
	ctx, cancel := context.WithTimeout(context.Background(), ReadMax)
	defer cancel()
	request := r.Clone(ctx)
	request.RequestURI, request.URL.Scheme, request.URL.Host = "", "http", p.bucket.address
	// The server may finish reading the body only after the response has begun.
	_ = http.NewResponseController(w).EnableFullDuplex()
	response, err := p.transport.RoundTrip(request)
	if err != nil {
		resetS3(w)
		return
	}
	defer response.Body.Close()
	if fault == S3Drop {
		time.Sleep(s3Pause)
	}
	if fault == S3Drop || fault == S3Cut && response.ContentLength <= 0 {
		resetS3(w)
		return
	}
	maps.Copy(w.Header(), response.Header)
	w.WriteHeader(response.StatusCode)
	if fault == S3Cut {
		_, _ = io.CopyN(w, response.Body, response.ContentLength/2)
		_ = http.NewResponseController(w).Flush()
		panic(http.ErrAbortHandler)
	}
	if _, err := io.Copy(w, response.Body); err != nil {
		panic(http.ErrAbortHandler)
	}
}

func refuseS3(w http.ResponseWriter, r *http.Request, status int, code string) {
	_, _ = io.Copy(io.Discard, r.Body)
	w.Header().Set("Content-Type", "application/xml")
	w.WriteHeader(status)
	fmt.Fprintf(w, "<Error><Code>%s</Code><Message>refused by the proxy</Message></Error>", code)
}

func resetS3(w http.ResponseWriter) {
	if conn, _, err := http.NewResponseController(w).Hijack(); err == nil {
		_ = conn.(*net.TCPConn).SetLinger(0)
		conn.Close()
	}
}
