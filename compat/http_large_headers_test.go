package compat

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"math/rand"
	"net"
	"net/http"
	"net/http/httptrace"
	"strconv"
	"strings"
	"testing"

	"quorate/compat/harness"
)

// postRange reads a key through the JSON gateway, and describes the response.
func postRange(ctx context.Context, client *http.Client, url string, header http.Header) string {
	hasContinue := make(chan struct{}, 1)
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{Got100Continue: func() { hasContinue <- struct{}{} }})
	request, err := http.NewRequestWithContext(ctx, "POST", url+"/v3/kv/range",
		strings.NewReader(`{"key":"aw==","serializable":true}`))
	if err != nil {
		return err.Error()
	}
	request.Header = header
	response, err := client.Do(request)
	if err != nil {
		return err.Error()
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	return fmt.Sprintf("%s %d, date %v, length %v, continue %v, %v", response.Proto, response.StatusCode,
		response.Header.Get("Date") != "", response.ContentLength == int64(len(body)), len(hasContinue) > 0, err)
}

func manyHeaders(prefix string, count int) http.Header {
	header := http.Header{}
	for i := range count {
		header.Set(prefix+strconv.FormatInt(int64(i), 36)+"0", "")
	}
	return header
}

// TestRequestHeads sends large request headers and `Expect: 100-continue` to the JSON gateway, over HTTP/1.1 and
// HTTP/2.
func TestRequestHeads(t *testing.T) {
	t.Parallel()
	out := both(func(kind harness.Kind) string {
		// Both grpc-go and net/http treat a stream limit of 0 as unset, rather than as allowing no streams.
		_, ways := launchWithClientPorts(t, kind, "--max-concurrent-streams=0")
		var lines []string
		for _, way := range ways {
			// The certificate is self-signed and exists only for this test.
			client := &http.Client{Timeout: 2 * framesWaitMax, Transport: &http.Transport{ForceAttemptHTTP2: true,
				TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, ExpectContinueTimeout: framesWaitMax}}
			url, many := "http://"+way.address, 1_000
			if way.name == "TLS" {
				url, many = "https://"+way.address, 25_000
			}
			for _, header := range []http.Header{
				{"Expect": {"100-continue"}},
				{"X": {strings.Repeat("x", 1_000_000)}},
				manyHeaders("x", many),
				manyHeaders("grpc-metadata-", min(many, 15_000)),
			} {
				lines = append(lines, postRange(t.Context(), client, url, header))
			}
			client.CloseIdleConnections()
		}
		return joinLines(lines)
	})
	if out[0] != out[1] || strings.Count(out[0], " 200,") != 8 {
		t.Errorf("answers differ\n%s", sideBySide(out[0], out[1]))
	}
}

// TestProxyLargeHeads sends calls with very large metadata through the gRPC proxy.
func TestProxyLargeHeads(t *testing.T) {
	t.Parallel()
	m := harness.Launch(t, harness.Ours)
	p := startProxy(t, gatewayBins(t)[1], []string{m.Endpoint()})
	way := clientPort{name: "plain", dial: func() (net.Conn, error) { return net.Dial("tcp", p.address) }}
	for _, call := range largeCalls() {
		client := dialFrames(t, way)
		step := newFrameWriter(rand.New(rand.NewSource(1))).step([]oddCall{call}, nil)
		if err := client.run(step); err != nil {
			t.Fatalf("%s: %v", call.name, err)
		}
		client.conn.Close()
		for _, answer := range client.answers {
			if got := answer.describe(call, false); !strings.HasPrefix(got, "served") {
				t.Errorf("%s: %s", call.name, got)
			}
		}
	}
}
