// Package rawhttp2 sends gRPC calls as HTTP/2 frames, including those that a client library would refuse to send.
package rawhttp2

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/protobuf/proto"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/testcert"
)

// Client is a raw HTTP/2 client that can send invalid requests, and reports how each request ended. It indexes
// header fields as Go's client does.
type Client struct {
	Conn    net.Conn
	framer  *http2.Framer
	block   bytes.Buffer
	encoder *hpack.Encoder
	stream  uint32
}

// ClientPort is a client port of a member, with or without TLS.
type ClientPort struct {
	Name    string
	Address string
	Dial    func() (net.Conn, error)
}

// LaunchWithClientPorts starts a member with one plaintext port and one TLS port.
func LaunchWithClientPorts(t *testing.T, kind harness.Kind, flags ...string) (*harness.Member, []ClientPort) {
	t.Helper()
	cert, key := testcert.SelfSigned(t)
	m := harness.Prepare(t, kind, append(flags, "--cert-file="+cert, "--key-file="+key)...)
	secure := fmt.Sprint("127.0.0.1:", harness.FreePort())
	m.Flags = append(m.Flags, "--listen-client-urls="+m.ClientURL()+",https://"+secure)
	harness.MustStart(t, m)
	return m, []ClientPort{
		{"plain", m.Endpoint(), func() (net.Conn, error) { return net.Dial("tcp", m.Endpoint()) }},
		{"TLS", secure, func() (net.Conn, error) {
			// The certificate is self-signed and exists only for this test.
			return tls.Dial("tcp", secure, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2"}})
		}},
	}
}

func NewClient(d ClientPort) *Client {
	conn, err := d.Dial()
	if err != nil {
		panic(apicase.Abort(err.Error()))
	}
	a := &Client{Conn: conn, framer: http2.NewFramer(conn, conn), stream: 1}
	a.encoder = hpack.NewEncoder(&a.block)
	a.framer.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	_, _ = io.WriteString(conn, http2.ClientPreface)
	_ = a.framer.WriteSettings()
	return a
}

// Headers returns the header fields of a gRPC request. A change is "name=value" to set a field, or "name" to omit it.
func Headers(path string, changes ...string) [][2]string {
	fields := [][2]string{{":method", "POST"}, {":scheme", "http"}, {":path", path},
		{":authority", "localhost"}, {"content-type", "application/grpc"}, {"te", "trailers"}}
	for _, change := range changes {
		name, value, stays := strings.Cut(change, "=")
		kept, found := fields[:0:0], false
		for _, field := range fields {
			if field[0] == name {
				if found = true; !stays {
					continue
				}
				field[1] = value
			}
			kept = append(kept, field)
		}
		if !found {
			kept = append(kept, [2]string{name, value})
		}
		fields = kept
	}
	return fields
}

// Ask sends a request with one message. If more is set, the stream stays open.
func (a *Client) Ask(fields [][2]string, message []byte, more bool) {
	a.block.Reset()
	for _, field := range fields {
		_ = a.encoder.WriteField(hpack.HeaderField{Name: field[0], Value: field[1]})
	}
	_ = a.framer.WriteHeaders(http2.HeadersFrameParam{
		StreamID: a.stream, BlockFragment: a.block.Bytes(), EndHeaders: true})
	_ = a.framer.WriteData(a.stream, !more, apicase.Frame(0, message))
}

// Ended waits for the request's stream to end, and returns the status or the way in which it was aborted.
func (a *Client) Ended(limit time.Duration) string {
	defer func() { a.stream += 2 }()
	_ = a.Conn.SetReadDeadline(time.Now().Add(limit))
	for {
		frame, err := a.framer.ReadFrame()
		if _, isOfStream := err.(http2.StreamError); isOfStream {
			continue
		}
		if e, ok := err.(net.Error); ok && e.Timeout() {
			return "goes on"
		}
		if err != nil {
			return "connection lost"
		}
		if frame.Header().StreamID != a.stream {
			if f, ok := frame.(*http2.SettingsFrame); ok && !f.IsAck() {
				_ = a.framer.WriteSettingsAck()
			}
			if f, ok := frame.(*http2.GoAwayFrame); ok {
				return fmt.Sprint("go away: ", f.ErrCode)
			}
			continue
		}
		switch f := frame.(type) {
		case *http2.RSTStreamFrame:
			return fmt.Sprint("reset: ", f.ErrCode)
		case *http2.MetaHeadersFrame:
			if f.StreamEnded() {
				return describeTrailers(f)
			}
		}
	}
}

func describeTrailers(f *http2.MetaHeadersFrame) string {
	get := func(name string) string {
		for _, field := range f.Fields {
			if field.Name == name {
				return field.Value
			}
		}
		return "none"
	}
	if status := get("grpc-status"); status != "none" {
		// Clients treat an empty grpc-message like a missing one.
		return fmt.Sprintf("status %s %q", status, strings.TrimPrefix(get("grpc-message"), "none"))
	}
	return "http " + get(":status")
}

// Encoded serializes a message for the body of a request.
func Encoded(t *testing.T, m proto.Message) []byte {
	t.Helper()
	text, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	return text
}
