package transport

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"quorate/compat/harness"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/measure"
	"quorate/compat/internal/testcert"
)

const (
	hostileWriters = 16
	// The number of writes in one short measurement. A full measurement takes seconds.
	hostileWrites = 600
	// The memory growth allowed during any kind of abuse, including the growth caused by the writes.
	hostileGrowthMax = 192 // MiB
	// The timeout of one write.
	hostileWriteMax = 10 * time.Second
	// The time after which a pipe without a reader is full.
	pipeFills = 200 * time.Millisecond
	// During abuse, the p99 write latency may be this many times the baseline (full size only).
	hostileRatioMax = 2.0
)

// abuse is one way of abusing a member while other clients write.
type abuse struct {
	name string
	// Whether the abuse continues after its context has ended.
	stays bool
	// prepare configures the member before it starts, and returns a function that begins the abuse. The abuse ends with
	// the context.
	prepare func(t *testing.T, m *harness.Member) func(ctx context.Context)
}

// logEveryRequest makes the member log a line for every request.
const logEveryRequest = "--warning-unary-request-duration=1ns"

func abuses() []abuse {
	return []abuse{
		{"stderr that nobody reads", true, blockedStderr},
		{"a log on a full disk", true, fullLogDisk},
		{"100 scrapers that do not read", false, hangingScrapers},
		{"1000 half-open TLS connections", false, halfOpen},
		{"300 bodies that come a byte at a time", false, slowBodies},
		{"5000 gRPC requests without a message", false, emptyRequests},
	}
}

func blockedStderr(t *testing.T, m *harness.Member) func(context.Context) {
	reader, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { reader.Close(); writer.Close() })
	m.Flags = append(m.Flags, logEveryRequest)
	m.Output = writer
	return func(context.Context) {
		// Fill the pipe. The copy then blocks until the end of the test.
		go func() { _, _ = io.Copy(writer, zeros{}) }()
		time.Sleep(pipeFills)
	}
}

func fullLogDisk(t *testing.T, m *harness.Member) func(context.Context) {
	dir := fixture.SmallDisk(t, 1)
	m.Flags = append(m.Flags, logEveryRequest, "--log-outputs="+filepath.Join(dir, "log"))
	return func(context.Context) {
		file, err := os.Create(filepath.Join(dir, "rest"))
		if err != nil {
			t.Error(err)
			return
		}
		defer file.Close()
		_, _ = io.Copy(file, zeros{})
	}
}

type zeros struct{}

func (zeros) Read(p []byte) (int, error) { clear(p); return len(p), nil }

func holdOpen(t *testing.T, ctx context.Context, address string, hello string) net.Conn {
	conn, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	context.AfterFunc(ctx, func() { conn.Close() })
	_, _ = io.WriteString(conn, hello)
	return conn
}

func hangingScrapers(t *testing.T, m *harness.Member) func(context.Context) {
	const question = "GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n"
	return func(ctx context.Context) {
		for range 100 {
			conn := holdOpen(t, ctx, m.Endpoint(), strings.Repeat(question, 50))
			_ = conn.(*net.TCPConn).SetReadBuffer(4096)
		}
	}
}

func halfOpen(t *testing.T, m *harness.Member) func(context.Context) {
	cert, key := testcert.SelfSigned(t)
	address := fmt.Sprintf("127.0.0.1:%d", harness.FreePort())
	m.Flags = append(m.Flags, "--cert-file="+cert, "--key-file="+key,
		"--listen-client-urls="+m.ClientURL()+",https://"+address)
	return func(ctx context.Context) {
		for i := range 1000 {
			// Half of the connections send the beginning of a TLS ClientHello.
			hello := ""
			if i%2 == 0 {
				hello = "\x16\x03\x01\x02\x00\x01"
			}
			holdOpen(t, ctx, address, hello)
		}
	}
}

func slowBodies(t *testing.T, m *harness.Member) func(context.Context) {
	return func(ctx context.Context) { sendSlowly(t, ctx, m) }
}

func sendSlowly(t *testing.T, ctx context.Context, m *harness.Member) {
	var conns []net.Conn
	for range 300 {
		conns = append(conns, holdOpen(t, ctx, m.Endpoint(), "POST /v3/kv/put HTTP/1.1\r\nHost: localhost\r\n"+
			"Content-Type: application/json\r\nContent-Length: 1500000\r\n\r\n{\"key\":\""))
	}
	go func() {
		for ctx.Err() == nil {
			for _, conn := range conns {
				_, _ = io.WriteString(conn, "a")
			}
			time.Sleep(50 * time.Millisecond)
		}
	}()
}

func emptyRequests(t *testing.T, m *harness.Member) func(context.Context) {
	return func(ctx context.Context) {
		for range 50 {
			requestNothing(t, ctx, m)
		}
	}
}

// requestNothing opens a connection with a hundred requests whose bodies never arrive.
func requestNothing(t *testing.T, ctx context.Context, m *harness.Member) {
	conn := holdOpen(t, ctx, m.Endpoint(), http2.ClientPreface)
	framer := http2.NewFramer(conn, conn)
	_ = framer.WriteSettings()
	go func() {
		for {
			frame, err := framer.ReadFrame()
			if err != nil {
				return
			}
			if s, ok := frame.(*http2.SettingsFrame); ok && !s.IsAck() {
				_ = framer.WriteSettingsAck()
			}
		}
	}()
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	for i := range 100 {
		block.Reset()
		for _, field := range [][2]string{{":method", "POST"}, {":scheme", "http"},
			{":path", "/etcdserverpb.KV/Put"}, {":authority", "localhost"},
			{"content-type", "application/grpc"}, {"te", "trailers"}} {
			_ = encoder.WriteField(hpack.HeaderField{Name: field[0], Value: field[1]})
		}
		_ = framer.WriteHeaders(http2.HeadersFrameParam{
			StreamID: uint32(2*i + 1), BlockFragment: block.Bytes(), EndHeaders: true})
	}
}

// latencies returns the sorted latencies of writes by several concurrent writers. On Quorate, every write must succeed.
func latencies(t *testing.T, client *clientv3.Client, kind harness.Kind, seconds int) []time.Duration {
	t.Helper()
	var group sync.WaitGroup
	var mu sync.Mutex
	var all []time.Duration
	value := strings.Repeat("v", 256)
	end := time.Now().Add(time.Duration(seconds) * time.Second)
	for writer := range hostileWriters {
		group.Go(func() {
			var own []time.Duration
			for i := 0; time.Now().Before(end) || seconds == 0 && i < hostileWrites/hostileWriters; i++ {
				ctx, cancel := context.WithTimeout(context.Background(), hostileWriteMax)
				began := time.Now()
				_, err := client.Put(ctx, fmt.Sprintf("hostile/%d/%d", writer, i%100), value)
				cancel()
				if err != nil && kind == harness.Ours {
					t.Errorf("a write failed: %v", err)
				}
				if err != nil {
					return // the member has stopped serving for good
				}
				own = append(own, time.Since(began))
			}
			mu.Lock()
			all = append(all, own...)
			mu.Unlock()
		})
	}
	group.Wait()
	slices.Sort(all)
	return all
}

// TestWritesContinueBesideHostileClients abuses a member in several ways. Writes must continue, and memory must stay
// bounded. With COMPAT_SCALE it also measures the write latency for some seconds, and compares it with an
// undisturbed member and with etcd.
func TestWritesContinueBesideHostileClients(t *testing.T) {
	seconds := harness.Scaled(t, "seconds", 0, 3)
	kinds := []harness.Kind{harness.Ours}
	if seconds > 0 {
		kinds = append(kinds, harness.Real)
	}
	for _, h := range abuses() {
		for _, kind := range kinds {
			t.Run(h.name+"/"+kind.String(), func(t *testing.T) { hostile(t, h, kind, seconds) })
		}
	}
}

func hostile(t *testing.T, h abuse, kind harness.Kind, seconds int) {
	m := harness.NewMember(kind, t.TempDir())
	begin := h.prepare(t, m)
	if err := m.Start(); err != nil {
		t.Fatal(err)
	}
	defer m.Kill()
	client := m.Client()
	defer client.Close()
	latencies(t, client, kind, 0) // warm-up
	before, _, err := m.Memory()
	if err != nil {
		t.Fatal(err)
	}
	rounds := 1
	if seconds > 0 {
		rounds = 3
	}
	var quiet, abused []time.Duration
	writes := 0
	for range rounds {
		quiet = append(quiet, measure.P99(latencies(t, client, kind, seconds)))
	}
	for round := range rounds {
		ctx, cancel := context.WithCancel(context.Background())
		if round == 0 || !h.stays {
			begin(ctx)
		}
		all := latencies(t, client, kind, seconds)
		writes += len(all)
		abused = append(abused, measure.P99(all))
		cancel()
	}
	if t.Failed() && kind == harness.Ours {
		t.Log(m.LogTail(20))
	}
	_, after, err := m.Memory()
	if err != nil {
		t.Fatalf("the member ended: %v", err)
	}
	slices.Sort(quiet)
	slices.Sort(abused)
	ratio := float64(abused[rounds/2]) / float64(max(quiet[rounds/2], 1))
	told := fmt.Sprintf("%d writes; p99 %s, in quiet %s, x%.2f; memory +%d MiB", writes,
		abused[rounds/2].Round(10*time.Microsecond), quiet[rounds/2].Round(10*time.Microsecond), ratio, after-before)
	if writes == 0 {
		told = "no write was answered"
	}
	t.Logf("evidence: %s: %s: %s", h.name, kind, told)
	if kind != harness.Ours {
		return
	}
	if writes == 0 {
		t.Error("nothing was written")
	}
	if after-before > hostileGrowthMax {
		t.Errorf("memory grew by %d MiB", after-before)
	}
	if seconds > 0 && ratio > hostileRatioMax {
		t.Errorf("the p99 write latency is %.2f times the baseline", ratio)
	}
}
