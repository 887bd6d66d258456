package transport

import (
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/keepalive"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// wire is a raw HTTP/2 connection that logs the frames it receives.
type wire struct {
	conn   net.Conn
	framer *http2.Framer
	mu     sync.Mutex // guards writes to the framer
	frames chan string
	lines  []string
	stream uint32
	ping   byte

	settingsAcks chan struct{}
}

func dialWire(m *harness.Member) *wire {
	conn, err := net.Dial("tcp", m.Endpoint())
	if err != nil {
		panic(apicase.Abort(err.Error()))
	}
	return wireOver(conn)
}

func wireOver(conn net.Conn) *wire {
	w := &wire{conn: conn, framer: http2.NewFramer(conn, conn), frames: make(chan string, 1000), stream: 1,
		settingsAcks: make(chan struct{}, 1000)}
	w.write(func() error {
		_, _ = io.WriteString(conn, http2.ClientPreface)
		return w.framer.WriteSettings()
	})
	go w.listen()
	w.awaitSettingsAck()
	return w
}

func (w *wire) awaitSettingsAck() {
	select {
	case <-w.settingsAcks:
	case <-time.After(time.Minute):
		w.lines = append(w.lines, "settings are not acknowledged")
	}
}

// write calls one under the framer's lock, and reports whether it succeeded. The cause of a failure shows in the
// received frames.
func (w *wire) write(one func() error) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return one() == nil
}

// listen reads frames, and sends a description of those that etcd and Quorate must send alike to w.frames. It leaves
// out settings and window updates, which may differ.
func (w *wire) listen() {
	defer close(w.frames)
	for {
		frame, err := w.framer.ReadFrame()
		if err != nil {
			w.frames <- "closed"
			return
		}
		switch f := frame.(type) {
		case *http2.SettingsFrame:
			if !f.IsAck() {
				w.write(w.framer.WriteSettingsAck)
			} else {
				w.settingsAcks <- struct{}{}
			}
		case *http2.PingFrame:
			if f.IsAck() {
				w.frames <- fmt.Sprint("pong ", f.Data[0])
			}
		case *http2.GoAwayFrame:
			w.frames <- fmt.Sprintf("go away: %v %q, last stream %d", f.ErrCode, f.DebugData(), f.LastStreamID)
		case *http2.HeadersFrame:
			if f.StreamEnded() {
				w.frames <- fmt.Sprint("end of stream ", f.StreamID)
			}
		}
	}
}

// logUntil logs received frames until a line has the given beginning, or until the connection closes.
func (w *wire) logUntil(beginning string) {
	limit := time.After(5 * time.Second)
	for {
		select {
		case line, open := <-w.frames:
			if !open {
				return
			}
			w.lines = append(w.lines, line)
			if strings.HasPrefix(line, beginning) || line == "closed" {
				return
			}
		case <-limit:
			w.lines = append(w.lines, "silence")
			return
		}
	}
}

// pings sends n pings, each after the previous one was acknowledged.
func (w *wire) pings(n int, pause time.Duration) {
	for range n {
		time.Sleep(pause)
		w.ping++
		if !w.write(func() error { return w.framer.WritePing(false, [8]byte{w.ping}) }) {
			return
		}
		w.logUntil("pong")
	}
}

// call begins a request; its stream stays open when only the headers are sent.
func (w *wire) call(path string, message []byte) {
	var block strings.Builder
	encoder := hpack.NewEncoder(&block)
	for _, field := range [][2]string{{":method", "POST"}, {":scheme", "http"}, {":path", path},
		{":authority", "localhost"}, {"content-type", "application/grpc"}, {"te", "trailers"}} {
		_ = encoder.WriteField(hpack.HeaderField{Name: field[0], Value: field[1]})
	}
	w.write(func() error {
		return w.framer.WriteHeaders(http2.HeadersFrameParam{StreamID: w.stream,
			BlockFragment: []byte(block.String()), EndHeaders: true})
	})
	if message != nil {
		w.write(func() error { return w.framer.WriteData(w.stream, true, apicase.Frame(0, message)) })
		w.logUntil("end of stream")
	} else {
		// Quorate sends the headers of a stream's response at once, which forgives the next ping. The
		// round trip makes sure that this is the first ping, which never counts anyway.
		w.write(func() error { return w.framer.WriteSettings() })
		w.awaitSettingsAck()
	}
	w.stream += 2
}

// TestKeepalivePingPolicyMatchesEtcd compares the GOAWAY (ENHANCE_YOUR_CALM) that clients receive when they ping too
// often.
func TestKeepalivePingPolicyMatchesEtcd(t *testing.T) {
	harness.Parallel(t)
	const watchPath = "/etcdserverpb.Watch/Watch"
	short := []string{"--grpc-keepalive-min-time=50ms"}
	for _, one := range []struct {
		name  string
		flags []string
		run   func(*wire)
	}{
		{"no stream", nil, func(w *wire) { w.pings(6, 0); w.logUntil("closed") }},
		{"no stream, however long the pause", short, func(w *wire) { w.pings(6, 100*time.Millisecond); w.logUntil("closed") }},
		{"a stream", nil, func(w *wire) { w.call(watchPath, nil); w.pings(6, 0); w.logUntil("closed") }},
		{"a stream and patience", short, func(w *wire) {
			w.call(watchPath, nil)
			w.pings(6, 100*time.Millisecond)
			w.write(func() error { return w.framer.WriteRSTStream(1, http2.ErrCodeCancel) })
			w.pings(6, 100*time.Millisecond)
			w.logUntil("closed")
		}},
		{"answers forgive", nil, func(w *wire) {
			for range 4 {
				w.pings(2, 0)
				w.call(apicase.RangePath, []byte{0x0a, 1, 'a'})
			}
			w.pings(6, 0)
			w.logUntil("closed")
		}},
		{"zero is the default of the library", []string{"--grpc-keepalive-min-time=0"}, func(w *wire) {
			w.call(watchPath, nil)
			w.pings(6, 0)
			w.logUntil("closed")
		}},
		{"a port for gRPC alone", []string{"--listen-client-http-urls=http://127.0.0.1:0"},
			func(w *wire) { w.pings(6, 0); w.logUntil("closed") }},
	} {
		t.Run(one.name, func(t *testing.T) {
			harness.Parallel(t)
			out := fixture.Both(func(kind harness.Kind) string {
				w := dialWire(harness.Launch(t, kind, one.flags...))
				defer w.conn.Close()
				one.run(w)
				return expect.JoinLines(w.lines)
			})
			t.Logf("%s", out[0])
			if out[0] != out[1] {
				harness.Timing(t).Errorf("etcd:\n%s\nquorate:\n%s", out[0], out[1])
			}
		})
	}
}

// TestKeepalivePingsOfGoClient pings at the Go client's minimum interval of ten seconds, which servers allow only while
// a stream is open. The connection without a stream must break after its fourth ping, and the other must survive. This
// takes a minute, so it is a top-level test, which starts earlier than subtests do.
func TestKeepalivePingsOfGoClient(t *testing.T) {
	harness.Parallel(t)
	out := fixture.Both(func(kind harness.Kind) string {
		m := harness.Launch(t, kind)
		var wait sync.WaitGroup
		lines := make([]string, 2)
		for i, name := range []string{"idle", "watching"} {
			conn, err := m.Dial(grpc.WithKeepaliveParams(keepalive.ClientParameters{
				Time: time.Second, PermitWithoutStream: true}))
			if err != nil {
				return err.Error()
			}
			ctx, cancel := context.WithTimeout(t.Context(), 55*time.Second)
			defer cancel()
			if name == "watching" {
				_, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true},
					"/etcdserverpb.Watch/Watch")
				if err != nil {
					return err.Error()
				}
			}
			conn.Connect()
			for state := conn.GetState(); state != connectivity.Ready; state = conn.GetState() {
				conn.WaitForStateChange(ctx, state)
			}
			wait.Go(func() {
				begun := time.Now()
				lost := conn.WaitForStateChange(ctx, connectivity.Ready)
				lines[i] = fmt.Sprintf("%s: lost %v", name, lost)
				if lost {
					lines[i] += fmt.Sprint(" after ", time.Since(begun).Round(10*time.Second))
				}
			})
		}
		wait.Wait()
		return expect.JoinLines(lines)
	})
	t.Logf("%s", out[0])
	if out[0] != out[1] {
		harness.Timing(t).Errorf("etcd:\n%s\nquorate:\n%s", out[0], out[1])
	}
}
