package transport

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand"
	"net"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"quorate/compat/harness"
	"quorate/compat/internal/rawhttp2"
)

const (
	// Only a server that hangs reaches this limit.
	framesWaitMax = 60 * time.Second
	// The number of steps on one connection. Their responses fit in the connection's initial window.
	framesSteps = 6
	// The value of the key that the calls read.
	framesValue = "the value of the frames test"
)

// frameStep is a sequence of frames after which the server must end certain streams, or the connection.
// The last stream is an ordinary call, which shows that the connection has survived the step.
type frameStep struct {
	bytes   []byte
	cut     int // where the bytes are split into two writes
	streams []uint32
	calls   map[uint32]oddCall
	names   []string
}

// frameAnswer is the server's response on one stream.
type frameAnswer struct {
	isReset, isEnded, hasContinue bool
	fields                        map[string]string
	body                          []byte
}

// describe lists what a client can notice of an answer. For a gRPC call that net/http refuses, etcd sends
// no gRPC status, so only the HTTP status is described.
func (a *frameAnswer) describe(call oddCall, isTLS bool) string {
	status := a.fields[":status"]
	switch {
	case a.isReset:
		return "reset"
	case status != "200" && isTLS:
		return "http " + status
	case call.isPlain:
		length, hasLength := a.fields["content-length"]
		return fmt.Sprintf("http %s, date %v, body %v, length %v, matches %v, continue %v", status,
			a.fields["date"] != "", len(a.body) > 0, hasLength, length == strconv.Itoa(len(a.body)),
			a.hasContinue)
	case a.fields["grpc-status"] == "0":
		return fmt.Sprintf("served, %q, value %v", a.fields["grpc-encoding"],
			bytes.Contains(a.body, []byte(framesValue)) || a.fields["grpc-encoding"] == "gzip" && len(a.body) > 0)
	case call.hasOwnText:
		return fmt.Sprintf("http %s, status %s", status, a.fields["grpc-status"])
	}
	// Go's protobuf library randomly puts a non-breaking space into its errors.
	text := strings.ReplaceAll(a.fields["grpc-message"], "%C2%A0", " ")
	return fmt.Sprintf("http %s, status %s %q", status, a.fields["grpc-status"], text)
}

// frameClient sends prepared steps, and collects the answers.
type frameClient struct {
	conn    net.Conn
	framer  *http2.Framer
	answers map[uint32]*frameAnswer
}

func dialFrames(t *testing.T, way rawhttp2.ClientPort) *frameClient {
	t.Helper()
	conn, err := way.Dial()
	if err != nil {
		t.Fatal(err)
	}
	c := &frameClient{conn: conn, framer: http2.NewFramer(conn, conn), answers: map[uint32]*frameAnswer{}}
	c.framer.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	_, _ = io.WriteString(conn, http2.ClientPreface)
	_ = c.framer.WriteSettings()
	_ = c.framer.WriteSettingsAck()
	return c
}

// run sends a step and waits for the end of its streams. The error tells how the connection has ended.
func (c *frameClient) run(step frameStep) error {
	_ = c.conn.SetDeadline(time.Now().Add(framesWaitMax))
	for _, stream := range step.streams {
		c.answers[stream] = &frameAnswer{fields: map[string]string{}}
	}
	// If a write fails, the reads below report why.
	_, _ = c.conn.Write(step.bytes[:step.cut])
	_, _ = c.conn.Write(step.bytes[step.cut:])
	for _, stream := range step.streams {
		for !c.answers[stream].isEnded {
			if err := c.readFrame(); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *frameClient) readFrame() error {
	frame, err := c.framer.ReadFrame()
	if err != nil {
		return err
	}
	if f, ok := frame.(*http2.GoAwayFrame); ok {
		return fmt.Errorf("GOAWAY %v %q", f.ErrCode, f.DebugData())
	}
	answer := c.answers[frame.Header().StreamID]
	if answer == nil || answer.isEnded {
		return nil
	}
	switch f := frame.(type) {
	case *http2.RSTStreamFrame:
		answer.isReset, answer.isEnded = true, true
	case *http2.DataFrame:
		answer.body = append(answer.body, f.Data()...)
		answer.isEnded = f.StreamEnded()
	case *http2.MetaHeadersFrame:
		answer.hasContinue = answer.hasContinue || f.PseudoValue("status") == "100"
		for _, field := range f.Fields {
			answer.fields[field.Name] = field.Value
		}
		answer.isEnded = f.StreamEnded()
	}
	return nil
}

// compareSteps runs steps on a new connection to each product, for as long as etcd keeps its connection.
// It returns how many steps that were.
func compareSteps(t *testing.T, ways [2]rawhttp2.ClientPort, steps []frameStep) int {
	t.Helper()
	real, ours := dialFrames(t, ways[harness.Real]), dialFrames(t, ways[harness.Ours])
	defer real.conn.Close()
	defer ours.conn.Close()
	isTLS := ways[harness.Real].Name == "TLS"
	for done, step := range steps {
		err := real.run(step)
		if errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatalf("etcd does not answer %q", step.names)
		}
		if err != nil {
			return done
		}
		if err := ours.run(step); err != nil {
			t.Errorf("step %d, %q: etcd answers and keeps the connection; quorate: %v", done, step.names, err)
			return done
		}
		for _, stream := range step.streams {
			call := step.calls[stream]
			want, got := real.answers[stream].describe(call, isTLS), ours.answers[stream].describe(call, isTLS)
			isLenient := call.mayBeServed && strings.HasPrefix(got, "served")
			if want != got && want != "reset" && !isLenient {
				t.Errorf("step %d, %q in %q:\n   etcd: %s\nquorate: %s", done, call.name, step.names, want, got)
			}
		}
	}
	return len(steps)
}

// TestHTTP2FrameSequencesMatchEtcd sends generated HTTP/2 frame sequences, valid and nearly valid, to both products,
// with and without TLS. Where etcd keeps the connection and answers, Quorate does so too, with the same answer.
//
// The verdict does not depend on timing: the client waits for events, and the generator leaves out frames
// whose effect depends on whether a handler has already finished.
func TestHTTP2FrameSequencesMatchEtcd(t *testing.T) {
	harness.Parallel(t)
	seed := harness.Seed(t)
	connections := harness.Size(40, 5_000)
	var all [2][]rawhttp2.ClientPort
	for _, kind := range []harness.Kind{harness.Real, harness.Ours} {
		m, ways := rawhttp2.LaunchWithClientPorts(t, kind)
		client := m.Client()
		ctx, cancel := context.WithTimeout(t.Context(), framesWaitMax)
		_, err := client.Put(ctx, "k", framesValue)
		cancel()
		client.Close()
		if err != nil {
			t.Fatal(err)
		}
		all[kind] = ways
	}
	for i, way := range all[harness.Real] {
		t.Run(way.Name, func(t *testing.T) {
			ways := [2]rawhttp2.ClientPort{all[0][i], all[1][i]}
			random := rand.New(rand.NewSource(seed))
			isTLS := way.Name == "TLS"
			calls, noises := oddCalls(isTLS), frameNoises()
			// Try each unusual call alone, so that its coverage does not depend on the seed.
			for _, call := range append(largeCalls(), calls...) {
				compareSteps(t, ways, []frameStep{newFrameWriter(random).step([]oddCall{call}, nil)})
			}
			// Random steps mostly use the noises that etcd survives, or few would be compared.
			var harmless []frameNoise
			for _, noise := range noises {
				w := newFrameWriter(random)
				steps := []frameStep{w.step(nil, nil), w.step(nil, []frameNoise{noise})}
				if compareSteps(t, ways, steps) == len(steps) {
					harmless = append(harmless, noise)
				}
			}
			compared := 0
			for range connections {
				w := newFrameWriter(random)
				var steps []frameStep
				for range framesSteps {
					from := harmless
					if random.Intn(20) == 0 {
						from = noises
					}
					steps = append(steps, w.step(drawSome(random, calls, 3), drawSome(random, from, 2)))
				}
				if compared += compareSteps(t, ways, steps); t.Failed() {
					return
				}
			}
			t.Logf("evidence: %d of %d steps compared; etcd survives %d of %d kinds of stray frames",
				compared, connections*framesSteps, len(harmless), len(noises))
			if compared < connections {
				t.Errorf("etcd has ended nearly every connection: only %d steps were compared", compared)
			}
		})
	}
}

// drawSome picks a random number of elements, from zero up to the limit `most`. An element may be picked twice.
func drawSome[T any](random *rand.Rand, from []T, most int) []T {
	var some []T
	for range random.Intn(most + 1) {
		some = append(some, from[random.Intn(len(from))])
	}
	return some
}
