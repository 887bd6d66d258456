package api

import (
	"os"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/kvop"
)

// TestSurvivesRequestsThatCrashEtcd sends Quorate the requests that cannot be compared, because etcd crashes or never
// responds.
func TestSurvivesRequestsThatCrashEtcd(t *testing.T) {
	harness.Parallel(t)
	if fixture.RealTwice() {
		t.Skip("real etcd crashes here")
	}
	keepValue := kvop.PutOp(&pb.PutRequest{Key: []byte("a"), IgnoreValue: true})
	keepLease := kvop.PutOp(&pb.PutRequest{Key: []byte("a"), Value: []byte("2"), IgnoreLease: true})
	m := harness.Launch(t, harness.Ours)
	for _, one := range []apicase.Case{
		{Name: "unknown alarm action", Run: func(c *apicase.C) { c.Alarm(9, c.Self, pb.AlarmType_NOSPACE) }},
		{Name: "a put keeps a value that its transaction deletes", Run: func(c *apicase.C) {
			c.Put("a=1")
			c.SendEtcdCrasher(kvop.Then(kvop.Del("a", "\x00"), keepValue))
		}},
		{Name: "a put keeps a lease that its transaction deletes", Run: func(c *apicase.C) {
			c.Put("a=1")
			c.SendEtcdCrasher(kvop.Then(kvop.Del("\x00", "\x00"), kvop.Sub(kvop.Then(keepLease))))
		}},
		{Name: "a put keeps a deleted value in the branch that is taken", Run: func(c *apicase.C) {
			c.Put("a=1")
			c.Txn(&pb.TxnRequest{Compare: []*pb.Compare{kvop.Never()},
				Failure: []*pb.RequestOp{kvop.Del("a", "\x00"), keepValue}})
		}},
	} {
		t.Run(one.Name, func(t *testing.T) {
			said := apicase.Run(one, m)
			t.Logf("%s", said)
			if strings.Contains(said, "ABORTED") || strings.Contains(said, "Unavailable") || !m.Running() {
				t.Errorf("%s\n%s", said, m.LogTail(10))
			}
		})
	}
	harness.MustStop(t, m)
	harness.MustStart(t, m) // the log must be replayable
	if said := apicase.Run(apicase.Case{Run: func(c *apicase.C) { c.Put("a=1"); c.All() }}, m); strings.Contains(said, "ABORTED") {
		t.Error(said)
	}
}

// TestStopWithoutDirectory checks that a shutdown that cannot write its files reports the error, and does not hang.
func TestStopWithoutDirectory(t *testing.T) {
	harness.Parallel(t)
	if fixture.RealTwice() {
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
