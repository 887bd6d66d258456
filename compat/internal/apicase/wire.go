package apicase

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"io"
	"net"
	"net/http"
	"sort"
	"strings"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"

	"quorate/compat/harness"
)

// RawCodec is a gRPC codec that passes bytes through unchanged.
type RawCodec struct{}

func (RawCodec) Name() string                       { return "proto" }
func (RawCodec) Marshal(v any) ([]byte, error)      { return *v.(*[]byte), nil }
func (RawCodec) Unmarshal(data []byte, v any) error { *v.(*[]byte) = bytes.Clone(data); return nil }

// Raw sends bytes as the message of a unary call and logs the error.
func (c *C) Raw(method string, body []byte) {
	var answer []byte
	err := c.Conn.Invoke(c.Ctx, method, &body, &answer, grpc.ForceCodec(RawCodec{}))
	c.Log("%s: %s", method, harness.Error(err))
}

// H2 sends a request by bare HTTP/2 and logs status, gRPC status and message.
func (c *C) H2(path string, headers map[string]string, body []byte) {
	transport := &http2.Transport{AllowHTTP: true,
		DialTLSContext: func(ctx context.Context, network, _ string, _ *tls.Config) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, network, c.M.Endpoint())
		}}
	defer transport.CloseIdleConnections()
	q, err := http.NewRequestWithContext(c.Ctx, "POST", c.M.ClientURL()+path, bytes.NewReader(body))
	c.Must(err)
	q.Header.Set("content-type", "application/grpc")
	q.Header.Set("te", "trailers")
	for name, value := range headers {
		if value == "" {
			q.Header.Del(name)
		} else {
			q.Header.Set(name, value)
		}
	}
	p, err := transport.RoundTrip(q)
	if err != nil {
		c.Log("%s: no answer", path)
		return
	}
	defer p.Body.Close()
	_, err = io.Copy(io.Discard, p.Body)
	get := func(name string) string {
		if value := p.Trailer.Get(name); value != "" {
			return value
		}
		return p.Header.Get(name)
	}
	message := strings.ReplaceAll(get("grpc-message"), "%C2%A0", " ")
	c.Log("%s: http %d %s, grpc %s %q, cut off %v", path, p.StatusCode, p.Header.Get("content-type"),
		get("grpc-status"), message, err != nil)
}

// Frame is one gRPC message frame.
func Frame(flag byte, body []byte) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{flag}, uint32(len(body))), body...)
}

const RangePath, PutPath = "/etcdserverpb.KV/Range", "/etcdserverpb.KV/Put"

// HTTP logs status, content type and body of a plain HTTP/1.1 request.
func (c *C) HTTP(method, path string) string {
	q, err := http.NewRequestWithContext(c.Ctx, method, c.M.ClientURL()+path, nil)
	c.Must(err)
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	p, err := client.Do(q)
	if err != nil {
		c.Log("%s %s: no answer", method, path)
		return ""
	}
	defer p.Body.Close()
	body, err := io.ReadAll(p.Body)
	c.Must(err)
	text := string(body)
	if strings.HasPrefix(path, "/readyz") || strings.HasPrefix(path, "/livez") {
		lines := strings.SplitAfter(text, "\n") // the order of the checks is random in etcd
		sort.Strings(lines)
		text = strings.Join(lines, "")
	}
	if len(text) > 600 {
		text = text[:20] + "..."
	}
	c.Log("%s %s: %d %q %q allow=%q nosniff=%q", method, path, p.StatusCode,
		p.Header.Get("Content-Type"), WithoutV2Hint(text), p.Header.Get("Allow"),
		p.Header.Get("X-Content-Type-Options"))
	return string(body)
}

// WithoutV2Hint removes what Quorate adds to etcd's response for /v2/ (docs/reference/deviations.md).
func WithoutV2Hint(text string) string {
	return strings.ReplaceAll(text, ": the v2 API is served only with --enable-v2", "")
}
