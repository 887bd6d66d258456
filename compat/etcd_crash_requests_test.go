package compat

import (
	"os"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"quorate/compat/harness"
)

// RaftIndex returns the index of the newest entry in the member's log, as its status reports it.
func (c *C) RaftIndex() uint64 {
	p, err := c.Maint.Status(c.Ctx, &pb.StatusRequest{})
	c.Must(err)
	return p.RaftIndex
}

// sendEtcdCrasher sends a transaction that would crash every etcd member, again at each restart. Quorate must respond,
// and must keep the transaction out of the raft log, because other members may run etcd.
func (c *C) sendEtcdCrasher(q *pb.TxnRequest) {
	before := c.RaftIndex()
	_, err := c.KV.Txn(c.Ctx, q)
	if got := harness.Error(err); got != harness.Error(rpctypes.ErrGRPCKeyNotFound) {
		c.Fail("answered with %s", got)
	}
	if after := c.RaftIndex(); after != before {
		c.Fail("the transaction was appended to the raft log")
	}
}

// TestOursAlone sends Quorate the requests that cannot be compared, because etcd crashes or never responds.
func TestOursAlone(t *testing.T) {
	t.Parallel()
	if realTwice() {
		t.Skip("real etcd crashes here")
	}
	keepValue := putOp(&pb.PutRequest{Key: b("a"), IgnoreValue: true})
	keepLease := putOp(&pb.PutRequest{Key: b("a"), Value: b("2"), IgnoreLease: true})
	m := harness.Launch(t, harness.Ours)
	for _, one := range []Case{
		{Name: "unknown alarm action", Run: func(c *C) { c.Alarm(9, c.Self, pb.AlarmType_NOSPACE) }},
		{Name: "a put keeps a value that its transaction deletes", Run: func(c *C) {
			c.Put("a=1")
			c.sendEtcdCrasher(then(del("a", "\x00"), keepValue))
		}},
		{Name: "a put keeps a lease that its transaction deletes", Run: func(c *C) {
			c.Put("a=1")
			c.sendEtcdCrasher(then(del("\x00", "\x00"), sub(then(keepLease))))
		}},
		{Name: "a put keeps a deleted value in the branch that is taken", Run: func(c *C) {
			c.Put("a=1")
			c.Txn(&pb.TxnRequest{Compare: []*pb.Compare{never()},
				Failure: []*pb.RequestOp{del("a", "\x00"), keepValue}})
		}},
	} {
		t.Run(one.Name, func(t *testing.T) {
			said := runCase(one, m)
			t.Logf("%s", said)
			if strings.Contains(said, "ABORTED") || strings.Contains(said, "Unavailable") || !m.Running() {
				t.Errorf("%s\n%s", said, m.LogTail(10))
			}
		})
	}
	harness.MustStop(t, m)
	harness.MustStart(t, m) // the log must be replayable
	if said := runCase(Case{Run: func(c *C) { c.Put("a=1"); c.All() }}, m); strings.Contains(said, "ABORTED") {
		t.Error(said)
	}
}

// TestStopWithoutDirectory checks that a shutdown that cannot write its files reports the error, and does not hang.
func TestStopWithoutDirectory(t *testing.T) {
	t.Parallel()
	if realTwice() {
		t.Skip("checks a guarantee that only Quorate gives")
	}
	m := harness.Launch(t, harness.Ours)
	if err := os.RemoveAll(m.Dir); err != nil {
		t.Fatal(err)
	}
	harness.MustStop(t, m)
	if said := m.LastLog(); m.ExitCode() != 1 || !strings.Contains(said, m.Dir+"/member/") {
		t.Errorf("%s\n%s", m.ExitText(), said)
	}
}
