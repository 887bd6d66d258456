package api

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/textproto"
	"strings"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/fixture"
)

// watchFromStart watches the key "a", with previous values.
const watchFromStart = `{"create_request": {"key": "YQ==", "start_revision": 1, "prev_kv": true}}`

// openRawStream sends a request, and returns the body of the response with its chunk framing.
func openRawStream(t *testing.T, m *harness.Member, version, path, body string) *bufio.Reader {
	conn, err := net.Dial("tcp", m.Endpoint())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(3 * time.Minute))
	fmt.Fprintf(conn, "POST /v3/%s HTTP/%s\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s", path, version, len(body), body)
	stream := textproto.NewReader(bufio.NewReader(conn))
	status, _ := stream.ReadLine()
	if _, err := stream.ReadMIMEHeader(); err != nil || !strings.HasSuffix(status, "200 OK") {
		t.Fatalf("%s: %q, %v", path, status, err)
	}
	return stream.R
}

type streamedJSON struct {
	Result struct {
		Events []struct{ Kv struct{ Value []byte } }
		Kv     struct{ Value []byte }
		Blob   []byte
	}
}

// nextChunk parses a chunk as one message, and returns nil at the end. etcd may send a newline as a separate chunk.
func nextChunk(t *testing.T, stream *bufio.Reader) (message *streamedJSON) {
	t.Helper()
	var size int
	if _, err := fmt.Fscanf(stream, "%x\n", &size); err != nil {
		t.Fatal(err)
	}
	data := make([]byte, size+2)
	if _, err := io.ReadFull(stream, data); err != nil || !bytes.HasSuffix(data, []byte("\r\n")) {
		t.Fatalf("a chunk does not end after %d bytes: %v", size, err)
	}
	if string(data) == "\n\r\n" {
		return nextChunk(t, stream)
	}
	if err := json.Unmarshal(data, &message); size > 0 && err != nil {
		t.Fatalf("a chunk of %d bytes is not one message: %v", size, err)
	}
	return message
}

// TestEachJSONMessageIsOneChunk reads streams as etcd3gw does, which parses each HTTP chunk on its own.
func TestEachJSONMessageIsOneChunk(t *testing.T) {
	harness.Parallel(t)
	sizes := append(make([]int, 150), 1, 8100, 8200, 8300, 20_000, 20_001, 20_002, 1_000_000, 1)
	for _, m := range []*harness.Member{
		harness.Launch(t, harness.Real), harness.Launch(t, harness.Ours), harness.Launch(t, harness.Ours, "--memory-limit=128MiB"),
	} {
		t.Log(m.Kind, m.Flags)
		client, live := fixture.Client(t, m), openRawStream(t, m, "1.1", "watch", watchFromStart)
		for _, size := range sizes {
			fixture.MustPut(t, client, "a", strings.Repeat("v", size))
		}
		for _, stream := range []*bufio.Reader{live, openRawStream(t, m, "1.1", "watch", watchFromStart)} {
			for left := sizes; len(left) > 0; {
				for _, event := range nextChunk(t, stream).Result.Events {
					if string(event.Kv.Value) != strings.Repeat("v", left[0]) {
						t.Fatalf("got a value of %d bytes, want %d", len(event.Kv.Value), left[0])
					}
					left = left[1:]
				}
			}
		}

		fixture.MustPut(t, client, "e/1", strings.Repeat("v", 100_000))
		leader := nextChunk(t, openRawStream(t, m, "1.1", "election/observe", `{"name": "ZQ=="}`)).Result.Kv.Value
		snapshot, saved := openRawStream(t, m, "1.1", "maintenance/snapshot", "{}"), 0
		for message := nextChunk(t, snapshot); message != nil; message = nextChunk(t, snapshot) {
			saved += len(message.Result.Blob)
		}
		if len(leader) != 100_000 || saved < 1_000_000 {
			t.Errorf("the leader's value has %d bytes, and the snapshot %d", len(leader), saved)
		}

		// HTTP/1.0 has no chunks.
		lines := json.NewDecoder(openRawStream(t, m, "1.0", "watch", watchFromStart))
		for message := (streamedJSON{}); len(message.Result.Events) == 0; {
			if err := lines.Decode(&message); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// TestLongJSONChunksAreNotHeldInMemory stalls watchers within one revision whose JSON is 32 MB for each of them.
func TestLongJSONChunksAreNotHeldInMemory(t *testing.T) {
	harness.Parallel(t)
	const values, watchers, limit = 24, 6, 128 << 20
	m := harness.Launch(t, harness.Ours, fmt.Sprint("--memory-limit=", limit))
	client := fixture.Client(t, m)
	for i := range values {
		fixture.MustPut(t, client, fmt.Sprint("a", i), strings.Repeat("v", 1_000_000))
	}
	openRawStream(t, m, "1.1", "kv/deleterange", `{"key": "YQ==", "range_end": "Yg=="}`)
	before, _, _ := m.Memory()
	var stream *bufio.Reader
	for range watchers {
		stream = openRawStream(t, m, "1.1", "watch", fmt.Sprintf(
			`{"create_request": {"key": "YQ==", "range_end": "Yg==", "prev_kv": true, "start_revision": %d}}`, values+2))
		nextChunk(t, stream)
		if _, err := stream.Peek(100); err != nil {
			t.Fatal(err)
		}
	}
	if now, _, err := m.Memory(); err != nil || (now-before)<<20 > limit/2 {
		t.Errorf("the memory grew from %d to %d MiB: %v", before, now, err)
	}
	if got := len(nextChunk(t, stream).Result.Events); got != values {
		t.Errorf("the chunk has %d of %d events", got, values)
	}
}
