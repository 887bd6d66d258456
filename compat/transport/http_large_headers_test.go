package transport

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
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/rawhttp2"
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

// TestLargeHeadersAndExpectContinue sends large request headers and `Expect: 100-continue` to the JSON gateway, over
// HTTP/1.1 and HTTP/2.
func TestLargeHeadersAndExpectContinue(t *testing.T) {
	harness.Parallel(t)
	out := fixture.Both(func(kind harness.Kind) string {
		// Both grpc-go and net/http treat a stream limit of 0 as unset, rather than as allowing no streams.
		_, ways := rawhttp2.LaunchWithClientPorts(t, kind, "--max-concurrent-streams=0")
		var lines []string
		for _, way := range ways {
			// The certificate is self-signed and exists only for this test.
			client := &http.Client{Timeout: 2 * framesWaitMax, Transport: &http.Transport{ForceAttemptHTTP2: true,
				TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, ExpectContinueTimeout: framesWaitMax}}
			url, many := "http://"+way.Address, 1_000
			if way.Name == "TLS" {
				url, many = "https://"+way.Address, 25_000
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
		return expect.JoinLines(lines)
	})
	if out[0] != out[1] || strings.Count(out[0], " 200,") != 8 {
		t.Errorf("answers differ\n%s", expect.SideBySide(out[0], out[1]))
	}
}

// TestLargeMetadataThroughGrpcProxy sends calls with very large metadata through the gRPC proxy.
func TestLargeMetadataThroughGrpcProxy(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours)
	p := fixture.StartProxy(t, fixture.ServerBinaries(t)[1], []string{m.Endpoint()})
	way := rawhttp2.ClientPort{Name: "plain", Dial: func() (net.Conn, error) { return net.Dial("tcp", p.Address) }}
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
