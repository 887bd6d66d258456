package monitoring

import (
	"fmt"
	"strings"
	"testing"
	"time"

	collector "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// TestTracingRetries checks that spans are resent after a collector's transient error, but not after a permanent one.
func TestTracingRetries(t *testing.T) {
	harness.Parallel(t) // mostly waiting, because etcd retries after 5 s
	throttled, err := status.New(codes.ResourceExhausted, "for now").WithDetails(
		&errdetails.RetryInfo{RetryDelay: durationpb.New(100 * time.Millisecond)})
	if err != nil {
		t.Fatal(err)
	}
	refusals := []error{
		status.Error(codes.Unavailable, "busy"), status.Error(codes.InvalidArgument, "no"), throttled.Err(),
		status.Error(codes.ResourceExhausted, "for good"), status.Error(codes.Internal, "broken"),
	}
	out := fixture.Both(func(kind harness.Kind) string {
		c := newCollector(t)
		m := harness.Prepare(t, kind, "--enable-distributed-tracing", "--distributed-tracing-address="+c.address)
		m.Env = append(m.Env, "OTEL_BSP_SCHEDULE_DELAY=50")
		harness.MustStart(t, m)
		conn, err := m.Dial()
		if err != nil {
			return err.Error()
		}
		id := func(n int) string { return fmt.Sprintf("0af7651916cd43dd8448eb211c8032%02x", n) }
		send := func(n int) {
			tracedRequests[0].send(metadata.AppendToOutgoingContext(t.Context(),
				"traceparent", "00-"+id(n)+"-b7ad6b7169203331-01"), conn)
		}
		for n, refusal := range refusals {
			c.mu.Lock()
			c.replies = []collectorReply{{refusal: refusal}}
			c.mu.Unlock()
			send(n)
			for end := time.Now().Add(20 * time.Second); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
				c.mu.Lock()
				refused := len(c.replies) == 0
				c.mu.Unlock()
				if refused {
					break
				}
			}
			if refusal == refusals[0] || refusal == refusals[2] {
				c.of(id(n), 1) // wait for the retry, so that the next scripted error does not hit it
			}
		}
		// Batches are exported in order, so once the last trace has arrived, all retried spans have too.
		send(len(refusals))
		lines := []string{fmt.Sprint("the last one: ", len(c.of(id(len(refusals)), 2)))}
		for n, refusal := range refusals {
			lines = append(lines, fmt.Sprintf("%v: %v", refusal, len(c.of(id(n), 0)) > 0))
		}
		return expect.JoinLines(lines)
	})
	t.Logf("%s", out[1])
	if out[0] != out[1] {
		t.Error(expect.SideBySide(out[0], out[1]))
	}
}

// TestTracingPartialSuccess checks that a collector's message about partially rejected spans is logged.
func TestTracingPartialSuccess(t *testing.T) {
	harness.Parallel(t)
	for _, one := range []struct {
		partial *collector.ExportTracePartialSuccess
		line    string
	}{
		{&collector.ExportTracePartialSuccess{RejectedSpans: 1, ErrorMessage: "too old"}, `"count":1,"error":"the collector rejected some spans: too old"`},
		{&collector.ExportTracePartialSuccess{ErrorMessage: "almost full"}, `"warning":"almost full"`},
		{&collector.ExportTracePartialSuccess{}, ""},
	} {
		c := newCollector(t)
		c.replies = []collectorReply{{partial: one.partial}}
		m := harness.Launch(t, harness.Ours, "--enable-distributed-tracing", "--distributed-tracing-address="+c.address,
			"--distributed-tracing-sampling-rate=1000000")
		client := m.Client()
		defer client.Close()
		if _, err := client.Put(t.Context(), "a", "b"); err != nil {
			t.Fatal(err)
		}
		harness.MustStop(t, m) // exports the remaining spans
		if len(c.replies) > 0 {
			t.Errorf("%v: nothing was sent", one.partial)
		}
		if logged := strings.Contains(m.Log(), "collector"); logged != (one.line != "") || !strings.Contains(m.Log(), one.line) {
			t.Errorf("%v: the log does not contain %s\n%s", one.partial, one.line, m.LogTail(5))
		}
	}
}
