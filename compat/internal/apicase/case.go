// Package apicase sends requests to one server and records a transcript, which tests compare between the products.
package apicase

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"quorate/compat/harness"
	"quorate/compat/internal/kvop"
)

// A Case sends requests to one server and records a transcript. The transcripts of etcd and Quorate must be equal. A
// case starts without keys, leases or alarms, and its transcript shows revisions relative to the starting revision.
type Case struct {
	Name  string
	Run   func(c *C)
	Own   bool     // the case needs its own pair of new servers
	Flags []string // additional server flags, which imply Own
}

// caseTimeout is the timeout of one case on one server.
const caseTimeout = 2 * time.Minute

// C is one run of a case on one server.
type C struct {
	harness.Normal
	Ctx     context.Context
	M       *harness.Member
	Conn    *grpc.ClientConn
	KV      pb.KVClient
	Watcher pb.WatchClient
	Lease   pb.LeaseClient
	Cluster pb.ClusterClient
	Maint   pb.MaintenanceClient

	Self   uint64 // the member's id
	Lines  []string
	leases int
}

type Abort string

// Log adds a line to the transcript.
func (c *C) Log(format string, args ...any) {
	line := fmt.Sprintf(format, args...)
	c.Lines = append(c.Lines, c.Text.Replace(line))
}

// Fail ends the case on this server; the reason becomes part of the transcript and fails the test.
func (c *C) Fail(format string, args ...any) {
	panic(Abort(fmt.Sprintf(format, args...)))
}

// Must aborts the case if a setup step has failed.
func (c *C) Must(err error) {
	if err != nil {
		c.Fail("preparing: %s", harness.Error(err))
	}
}

// Answer logs a response or an error.
func (c *C) Answer(what string, m proto.Message, err error) {
	if err != nil {
		c.Log("%s: %s", what, harness.Error(err))
		return
	}
	c.Log("%s: %s", what, c.Message(m))
}

func Call[Q any, P proto.Message](
	c *C, what string, f func(context.Context, Q, ...grpc.CallOption) (P, error), q Q,
) P {
	p, err := f(c.Ctx, q)
	c.Answer(what, p, err)
	return p
}

// The calls below log their response.

func (c *C) Range(q *pb.RangeRequest) *pb.RangeResponse { return Call(c, "range", c.KV.Range, q) }
func (c *C) PutReq(q *pb.PutRequest) *pb.PutResponse    { return Call(c, "put", c.KV.Put, q) }
func (c *C) Del(q *pb.DeleteRangeRequest) *pb.DeleteRangeResponse {
	return Call(c, "delete", c.KV.DeleteRange, q)
}
func (c *C) Txn(q *pb.TxnRequest) *pb.TxnResponse { return Call(c, "txn", c.KV.Txn, q) }
func (c *C) Compact(revision int64, physical bool) {
	Call(c, "compact", c.KV.Compact, &pb.CompactionRequest{Revision: revision, Physical: physical})
}
func (c *C) HashKV(revision int64) *pb.HashKVResponse {
	return Call(c, "hashkv", c.Maint.HashKV, &pb.HashKVRequest{Revision: revision})
}
func (c *C) Grant(id, ttl int64) *pb.LeaseGrantResponse {
	return Call(c, "grant", c.Lease.LeaseGrant, &pb.LeaseGrantRequest{ID: id, TTL: ttl})
}
func (c *C) Revoke(id int64) {
	Call(c, "revoke", c.Lease.LeaseRevoke, &pb.LeaseRevokeRequest{ID: id})
}

// Rev returns the revision at the start of the case plus n.
func (c *C) Rev(n int64) int64 { return c.Base + n }

// Put writes key=value pairs without logging, each in its own revision, and returns the last revision.
func (c *C) Put(pairs ...string) int64 {
	var revision int64
	for _, pair := range pairs {
		key, value, _ := strings.Cut(pair, "=")
		p, err := c.KV.Put(c.Ctx, &pb.PutRequest{Key: []byte(key), Value: []byte(value)})
		c.Must(err)
		revision = p.Header.Revision
	}
	return revision
}

// Delete removes one key without logging.
func (c *C) Delete(keys ...string) {
	for _, key := range keys {
		_, err := c.KV.DeleteRange(c.Ctx, &pb.DeleteRangeRequest{Key: []byte(key)})
		c.Must(err)
	}
}

// All logs every key.
func (c *C) All() { c.Range(&pb.RangeRequest{Key: kvop.Zero, RangeEnd: kvop.Zero}) }

// Client opens an etcd client that is closed when the case ends.
func (c *C) Client() *clientv3.Client {
	client := c.M.Client()
	context.AfterFunc(c.Ctx, func() { client.Close() })
	return client
}

// W is one watch stream.
type W struct {
	peeked        *pb.WatchResponse // the response that Next returns first
	c             *C
	Stream        pb.Watch_WatchClient
	CancelContext context.CancelFunc
	in            chan *pb.WatchResponse
	err           error // valid after the channel in is closed
}

// Watch opens a watch stream and creates the watchers given.
func (c *C) Watch(creates ...*pb.WatchCreateRequest) *W {
	ctx, cancel := context.WithCancel(c.Ctx)
	stream, err := c.Watcher.Watch(ctx)
	c.Must(err)
	w := &W{c: c, Stream: stream, CancelContext: cancel, in: make(chan *pb.WatchResponse, 4096)}
	go func() {
		defer close(w.in)
		for {
			p, err := stream.Recv()
			if err != nil {
				w.err = err
				return
			}
			w.in <- p
		}
	}()
	for _, q := range creates {
		w.Create(q)
	}
	return w
}

// WatchHistory is like Watch for a watcher that starts in the past. If that asks for fragments, its first response must
// be large enough to be split. etcd does not split a response that is ready before it has confirmed the watcher, so its
// watcher is created again in that case.
func (c *C) WatchHistory(create *pb.WatchCreateRequest) *W {
	const attemptsMax = 5
	logged := len(c.Lines)
	for attempt := 1; ; attempt++ {
		w := c.Watch(create)
		if !create.Fragment || c.M.Kind == harness.Ours || attempt == attemptsMax {
			return w
		}
		if w.peeked = w.Next(); w.peeked.Fragment {
			return w
		}
		w.CancelContext()
		c.Lines = c.Lines[:logged]
	}
}

// Send sends a watch request without waiting for a response.
func (w *W) Send(q *pb.WatchRequest) { w.c.Must(w.Stream.Send(q)) }

// SendCreate sends a create request.
func (w *W) SendCreate(q *pb.WatchCreateRequest) {
	w.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: q}})
}

// Create sends a create request and logs one response.
func (w *W) Create(q *pb.WatchCreateRequest) *pb.WatchResponse {
	w.SendCreate(q)
	return w.Log(1)
}

// Cancel sends a cancel request.
func (w *W) Cancel(id int64) {
	w.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{
		CancelRequest: &pb.WatchCancelRequest{WatchId: id}}})
}

// Progress sends a progress request.
func (w *W) Progress() {
	w.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{
		ProgressRequest: &pb.WatchProgressRequest{}}})
}

// Next waits for the next response.
func (w *W) Next() *pb.WatchResponse {
	if p := w.peeked; p != nil {
		w.peeked = nil
		return p
	}
	select {
	case p, ok := <-w.in:
		if !ok {
			w.c.Fail("the watch stream ended: %s", harness.Error(w.err))
		}
		return p
	case <-time.After(time.Minute):
		w.c.Fail("timed out waiting for a watch response")
	case <-w.c.Ctx.Done():
		w.c.Fail("the case timed out while waiting for a watch response")
	}
	return nil
}

// Log logs the next n responses and returns the last one.
func (w *W) Log(n int) *pb.WatchResponse {
	var p *pb.WatchResponse
	for range n {
		p = w.Next()
		w.c.Log("watch: %s", w.c.Message(p))
	}
	return p
}

// Events collects n events of one watcher and logs them one by one, however they were batched. All events of one
// revision must arrive in the same response.
func (w *W) Events(n int) {
	var events []*mvccpb.Event
	var last int64
	for len(events) < n {
		p := w.Next()
		if p.Canceled || len(p.Events) == 0 {
			w.c.Log("watch: %s", w.c.Message(p))
			return
		}
		if first := p.Events[0].Kv.ModRevision; first <= last {
			w.c.Log("revision %s came in two answers", w.c.Revision(first))
		}
		last = p.Events[len(p.Events)-1].Kv.ModRevision
		if p.Header.Revision < last {
			w.c.Log("header revision %d is below its events' %d", p.Header.Revision, last)
		}
		events = append(events, p.Events...)
	}
	for _, e := range events {
		w.c.Log("event: %s", w.c.Message(e))
	}
}

// Quiet checks that no response is pending: it creates a watcher, whose confirmation must be the next response.
func (w *W) Quiet() {
	w.SendCreate(&pb.WatchCreateRequest{Key: []byte("quiet-fence")})
	p := w.Next()
	if !p.Created || len(p.Events) > 0 {
		w.c.Log("not quiet: %s", w.c.Message(p))
	}
}

// End waits for the end of the stream and logs it.
func (w *W) End() {
	for {
		select {
		case p, ok := <-w.in:
			if !ok {
				if w.err == io.EOF {
					w.c.Log("stream ended")
				} else {
					w.c.Log("stream: %s", harness.Error(w.err))
				}
				return
			}
			w.c.Log("watch: %s", w.c.Message(p))
		case <-time.After(time.Minute):
			w.c.Fail("the stream did not end")
		}
	}
}

// Run runs a case on one server and returns its transcript.
func Run(one Case, m *harness.Member) (transcript string) {
	ctx, cancel := context.WithTimeout(context.Background(), caseTimeout)
	defer cancel()
	c := &C{M: m, Ctx: ctx}
	c.Text = strings.NewReplacer(m.ClientURL(), "CLIENT-URL", m.PeerURL(), "PEER-URL",
		m.Endpoint(), "ENDPOINT")
	defer func() {
		if r := recover(); r != nil {
			reason, ok := r.(Abort)
			if !ok {
				panic(r)
			}
			c.Lines = append(c.Lines, "ABORTED: "+string(reason))
		}
		transcript = strings.Join(c.Lines, "\n") + "\n"
	}()
	conn, err := m.Dial()
	c.Must(err)
	defer conn.Close()
	c.Conn = conn
	c.KV, c.Watcher, c.Lease = pb.NewKVClient(conn), pb.NewWatchClient(conn), pb.NewLeaseClient(conn)
	c.Cluster, c.Maint = pb.NewClusterClient(conn), pb.NewMaintenanceClient(conn)
	c.reset()
	one.Run(c)
	return
}

// reset removes all keys, leases and alarms, and records the base revision.
func (c *C) reset() {
	alarms, err := c.Maint.Alarm(c.Ctx, &pb.AlarmRequest{})
	c.Must(err)
	for _, alarm := range alarms.Alarms {
		_, err := c.Maint.Alarm(c.Ctx, &pb.AlarmRequest{
			Action: pb.AlarmRequest_DEACTIVATE, MemberID: alarm.MemberID, Alarm: alarm.Alarm})
		c.Must(err)
	}
	leases, err := c.Lease.LeaseLeases(c.Ctx, &pb.LeaseLeasesRequest{})
	c.Must(err)
	for _, lease := range leases.Leases {
		_, err := c.Lease.LeaseRevoke(c.Ctx, &pb.LeaseRevokeRequest{ID: lease.ID})
		c.Must(err)
	}
	p, err := c.KV.DeleteRange(c.Ctx, &pb.DeleteRangeRequest{Key: kvop.Zero, RangeEnd: kvop.Zero})
	c.Must(err)
	c.Base = p.Header.Revision
	c.Self = p.Header.MemberId
	c.Name(p.Header.MemberId, "self")
}

// NewCaller returns a C for calls to a member outside of a comparison. A failed C.Must fails the test.
func NewCaller(t *testing.T, m *harness.Member) *C {
	t.Helper()
	conn, err := m.Dial()
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	t.Cleanup(func() { cancel(); conn.Close() })
	return &C{Normal: harness.Normal{Text: strings.NewReplacer()}, M: m, Ctx: ctx, Conn: conn, KV: pb.NewKVClient(conn), Watcher: pb.NewWatchClient(conn),
		Lease: pb.NewLeaseClient(conn), Cluster: pb.NewClusterClient(conn), Maint: pb.NewMaintenanceClient(conn)}
}
