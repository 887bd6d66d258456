package api

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/kvop"
)

// etcdutl runs the real etcdutl.
func etcdutl(args ...string) (string, error) {
	tools, err := harness.LoadTools()
	if err != nil {
		return "", err
	}
	out, err := exec.Command(tools.Etcdutl, args...).CombinedOutput()
	return string(out), err
}

func init() {
	const (
		list = pb.AlarmRequest_GET
		on   = pb.AlarmRequest_ACTIVATE
		off  = pb.AlarmRequest_DEACTIVATE
	)
	register("alarm",
		apicase.Case{Name: "none", Run: func(c *apicase.C) {
			c.Alarm(list, 0, pb.AlarmType_NONE)
			c.Alarm(list, 7, pb.AlarmType_CORRUPT)
			c.Alarm(off, 0, pb.AlarmType_NOSPACE)
			c.Alarm(on, 0, pb.AlarmType_NONE)
		}},
		apicase.Case{Name: "activate and deactivate", Run: func(c *apicase.C) {
			c.Alarm(on, c.Self, pb.AlarmType_NOSPACE)
			c.Alarm(on, c.Self, pb.AlarmType_NOSPACE)
			c.Alarm(list, 0, pb.AlarmType_NONE)
			c.Alarm(list, 0, pb.AlarmType_NOSPACE)
			c.Alarm(list, 0, pb.AlarmType_CORRUPT)
			c.Alarm(off, 0, pb.AlarmType_NOSPACE)
			c.Alarm(off, c.Self, pb.AlarmType_CORRUPT)
			c.Alarm(off, c.Self, pb.AlarmType_NONE)
			c.Alarm(list, 0, pb.AlarmType_NONE)
			c.Alarm(off, c.Self, pb.AlarmType_NOSPACE)
			c.Alarm(list, 0, pb.AlarmType_NONE)
		}},
		apicase.Case{Name: "of other members", Run: func(c *apicase.C) {
			c.Alarm(on, 5, pb.AlarmType_NOSPACE)
			c.Alarm(on, 0, pb.AlarmType_CORRUPT)
			p, err := c.Maint.Alarm(c.Ctx, &pb.AlarmRequest{})
			c.Must(err)
			c.Log("%d alarms", len(p.Alarms))
			c.Alarm(off, 5, pb.AlarmType_NOSPACE)
			c.Alarm(off, 0, pb.AlarmType_CORRUPT)
			c.Alarm(list, 0, pb.AlarmType_NONE)
		}},
		apicase.Case{Name: "NOSPACE blocks what grows", Run: func(c *apicase.C) {
			c.Put("a=1", "b=1")
			c.Grant(5, 60)
			c.Alarm(on, c.Self, pb.AlarmType_NOSPACE)
			c.PutReq(&pb.PutRequest{Key: []byte("a")})
			c.PutReq(&pb.PutRequest{})
			c.Grant(6, 60)
			c.Grant(5, 60)
			c.Txn(kvop.Then(kvop.Put("a", "1")))
			c.Txn(&pb.TxnRequest{Failure: []*pb.RequestOp{kvop.Put("a", "1")}})
			c.Txn(kvop.Then(kvop.Sub(kvop.Then(kvop.Put("a", "1")))))
			c.Txn(kvop.Then(kvop.Get("a"), kvop.Del("b", "")))
			c.Txn(kvop.Then(kvop.Get("a")))
			c.Del(&pb.DeleteRangeRequest{Key: []byte("a")})
			c.Compact(c.Rev(2), true)
			c.KeepAlive(5)
			c.Revoke(5)
			c.All()
			c.Alarm(off, c.Self, pb.AlarmType_NOSPACE)
			c.PutReq(&pb.PutRequest{Key: []byte("a")})
		}},
		apicase.Case{Name: "CORRUPT blocks every write", Run: func(c *apicase.C) {
			c.Put("a=1")
			c.Grant(5, 60)
			c.Alarm(on, c.Self, pb.AlarmType_CORRUPT)
			c.PutReq(&pb.PutRequest{Key: []byte("a")})
			c.PutReq(&pb.PutRequest{})
			c.Grant(6, 60)
			c.Revoke(5)
			c.Txn(kvop.Then(kvop.Put("a", "1")))
			c.Txn(kvop.Then(kvop.Get("a"), kvop.Del("b", "")))
			c.Txn(kvop.Then(kvop.Get("a")))
			c.Del(&pb.DeleteRangeRequest{Key: []byte("a")})
			c.Compact(c.Rev(1), true)
			c.All()
			c.Range(&pb.RangeRequest{Key: []byte("a"), Serializable: true})
			c.Alarm(off, c.Self, pb.AlarmType_CORRUPT)
			c.PutReq(&pb.PutRequest{Key: []byte("a")})
		}},
		apicase.Case{Name: "both at once", Run: func(c *apicase.C) {
			c.Alarm(on, c.Self, pb.AlarmType_NOSPACE)
			c.Alarm(on, c.Self, pb.AlarmType_CORRUPT)
			c.PutReq(&pb.PutRequest{Key: []byte("a")})
			c.Grant(6, 60)
			c.Del(&pb.DeleteRangeRequest{Key: []byte("a")})
		}},
		apicase.Case{Name: "is seen in status and health", Run: func(c *apicase.C) {
			c.Alarm(on, c.Self, pb.AlarmType_NOSPACE)
			p, err := c.Maint.Status(c.Ctx, &pb.StatusRequest{})
			c.Must(err)
			for _, text := range p.Errors {
				text = strings.Join(strings.Fields(text), " ")
				c.Log("%s", strings.ReplaceAll(text, fmt.Sprint(c.Self), "SELF"))
			}
			c.HTTP("GET", "/health")
			c.HTTP("GET", "/health?exclude=NOSPACE")
			c.HTTP("GET", "/readyz")
			c.Alarm(on, c.Self, pb.AlarmType_CORRUPT)
			c.HTTP("GET", "/health?exclude=NOSPACE")
			c.HTTP("GET", "/health?exclude=NOSPACE&exclude=CORRUPT")
			c.HTTP("GET", "/readyz/data_corruption")
			c.HTTP("GET", "/livez")
		}},
		apicase.Case{Name: "quota is exceeded", Flags: []string{"--quota-backend-bytes=3000000"}, Run: exceedQuota},
	)
	register("maintenance",
		apicase.Case{Name: "status", Run: func(c *apicase.C) {
			c.Settle()
			c.Put("a=1")
			p := apicase.Call(c, "status", c.Maint.Status, &pb.StatusRequest{})
			c.Log("in use is within %v, index above applied %v", p.DbSizeInUse <= p.DbSize,
				p.RaftIndex >= p.RaftAppliedIndex)
		}},
		apicase.Case{Name: "status of a fresh member", Own: true, Run: func(c *apicase.C) {
			c.Settle()
			p := apicase.Call(c, "status", c.Maint.Status, &pb.StatusRequest{})
			c.Log("term %d", p.RaftTerm)
		}},
		apicase.Case{Name: "status shows the quota", Flags: []string{"--quota-backend-bytes=-1"},
			Run: func(c *apicase.C) {
				c.Settle()
				apicase.Call(c, "status", c.Maint.Status, &pb.StatusRequest{})
			}},
		// This case needs its own servers: on shared ones, leases of earlier cases may still be expiring.
		apicase.Case{Name: "raft index grows by one for each write", Own: true, Run: func(c *apicase.C) {
			c.Settle()
			index := func() uint64 {
				p, err := c.Maint.Status(c.Ctx, &pb.StatusRequest{})
				c.Must(err)
				return p.RaftIndex
			}
			before := index()
			c.Put("a=1")
			c.Log("put %d", index()-before)
			c.Del(&pb.DeleteRangeRequest{Key: []byte("zz")})
			c.Log("delete of nothing %d", index()-before)
			c.All()
			c.Log("range %d", index()-before)
			c.PutReq(&pb.PutRequest{Key: []byte("a"), Lease: 99})
			c.Log("failed put %d", index()-before)
			c.Txn(kvop.Then(kvop.Get("a")))
			c.Log("read only txn %d", index()-before)
			c.Txn(kvop.Then(kvop.Sub(kvop.Then(kvop.Get("a")))))
			c.Log("nested read only txn %d", index()-before)
			c.Alarm(list, 0, 0)
			c.Log("alarm get %d", index()-before)
			c.Grant(5, 60)
			c.KeepAlive(5)
			c.Log("grant and keepalive %d", index()-before)
		}},
		apicase.Case{Name: "member list", Run: func(c *apicase.C) {
			apicase.Call(c, "members", c.Cluster.MemberList, &pb.MemberListRequest{})
			apicase.Call(c, "members", c.Cluster.MemberList, &pb.MemberListRequest{Linearizable: true})
		}},
		apicase.Case{Name: "hash", Run: func(c *apicase.C) {
			c.Put("a=1")
			p, err := c.Maint.Hash(c.Ctx, &pb.HashRequest{})
			if err == nil {
				c.Log("some hash %v", p.Hash != 0)
				p.Hash = 0
			}
			c.Answer("hash", p, err)
		}},
		apicase.Case{Name: "hash changes with the data only", Run: func(c *apicase.C) {
			c.Put("a=1")
			hash := func() uint32 {
				p, err := c.Maint.Hash(c.Ctx, &pb.HashRequest{})
				c.Must(err)
				return p.Hash
			}
			first := hash()
			c.Log("same %v", first == hash())
			c.Put("a=2")
			c.Log("same %v", first == hash())
		}},
		apicase.Case{Name: "defragment", Run: func(c *apicase.C) {
			c.Put("a=1", "b=1")
			apicase.Call(c, "defragment", c.Maint.Defragment, &pb.DefragmentRequest{})
			c.Put("c=1")
			c.All()
		}},
		apicase.Case{Name: "snapshot", Run: func(c *apicase.C) {
			churn(c)
			file := c.SnapshotFile()
			defer os.RemoveAll(filepath.Dir(file))
			out, err := etcdutl("snapshot", "status", file, "-w", "fields")
			c.Log("accepted %v", err == nil)
			for _, line := range strings.Split(out, "\n") {
				if strings.Contains(line, "Revision") || strings.Contains(line, "Version") {
					c.Log("%s", strings.ReplaceAll(line, fmt.Sprint(c.Rev(12)), "NOW"))
				}
			}
			out, err = etcdutl("hashkv", file)
			if err != nil {
				c.Fail("%s", out)
			}
			c.Log("hashkv of the file: %s", strings.Split(out, ",")[0])
			c.Log("hashkv of the member: %d", c.HashKV(0).GetHash())
		}, Own: true},
		apicase.Case{Name: "snapshot counts what is there", Own: true, Run: func(c *apicase.C) {
			status := func(when string) {
				file := c.SnapshotFile()
				defer os.RemoveAll(filepath.Dir(file))
				out, err := etcdutl("snapshot", "status", file, "-w", "json")
				if err != nil {
					c.Fail("%s", out)
				}
				var found struct {
					Revision, TotalKey int64
					Version            string
				}
				c.Must(json.Unmarshal([]byte(out), &found))
				c.Log("%s: revision %d, %d keys, version %s", when, found.Revision, found.TotalKey,
					found.Version)
			}
			status("fresh")
			c.Put("a=1")
			status("after one put")
			for i := range 400 { // so that the pages of the keys are split
				c.Put(fmt.Sprintf("k%03d=%s", i, strings.Repeat("v", i)))
				if i%100 == 0 {
					status(fmt.Sprintf("after %d puts", i+2))
				}
			}
			c.Put("a=2", "a=3")
			c.Delete("k001", "k002")
			status("after deletes")
			c.Compact(c.Rev(200), true)
			status("after a compaction")
			_, err := c.KV.DeleteRange(c.Ctx, &pb.DeleteRangeRequest{Key: kvop.Zero, RangeEnd: kvop.Zero})
			c.Must(err)
			status("after deleting all")
			c.Put("a=1")
			status("after one more")
		}},
		apicase.Case{Name: "snapshot is restored by etcdutl", Run: func(c *apicase.C) {
			churn(c)
			file := c.SnapshotFile()
			defer os.RemoveAll(filepath.Dir(file))
			data := filepath.Join(filepath.Dir(file), "restored")
			_, err := etcdutl("snapshot", "restore", file, "--data-dir", data)
			c.Log("restored %v", err == nil)
			if out, err := etcdutl("hashkv", filepath.Join(data, "member", "snap", "db")); err == nil {
				c.Log("%s", strings.Split(out, ",")[0])
			}
		}, Own: true},
		apicase.Case{Name: "snapshot of several megabytes", Run: func(c *apicase.C) {
			value := bytes.Repeat([]byte("v"), 60000)
			for i := range 80 {
				_, err := c.KV.Put(c.Ctx, &pb.PutRequest{Key: fmt.Appendf(nil, "k%d", i), Value: value})
				c.Must(err)
			}
			file := c.SnapshotFile()
			defer os.RemoveAll(filepath.Dir(file))
			out, err := etcdutl("hashkv", file)
			c.Log("%v %s", err == nil, strings.Split(out, ",")[0])
		}, Own: true},
		apicase.Case{Name: "grpc health", Run: func(c *apicase.C) {
			health := healthpb.NewHealthClient(c.Conn)
			apicase.Call(c, "check", health.Check, &healthpb.HealthCheckRequest{})
			apicase.Call(c, "check", health.Check, &healthpb.HealthCheckRequest{Service: "etcdserverpb.KV"})
			p, err := health.List(c.Ctx, &healthpb.HealthListRequest{})
			if err != nil {
				c.Log("list: %s", harness.Error(err))
			} else {
				c.Log("list: %v", p.Statuses)
			}
			for _, name := range []string{"", "nobody"} {
				stream, err := health.Watch(c.Ctx, &healthpb.HealthCheckRequest{Service: name})
				c.Must(err)
				p, err := stream.Recv()
				c.Answer("watch", p, err)
			}
		}},
		apicase.Case{Name: "two calls at once on one connection", Run: func(c *apicase.C) {
			done := make(chan error, 50)
			for i := range 50 {
				go func() {
					_, err := c.KV.Put(c.Ctx, &pb.PutRequest{Key: fmt.Appendf(nil, "k%d", i%10)},
						grpc.WaitForReady(true))
					done <- err
				}()
			}
			for range 50 {
				c.Must(<-done)
			}
			c.Range(kvop.All(&pb.RangeRequest{CountOnly: true}))
		}},
	)
}

// exceedQuota exceeds a small quota, and logs the alarm and the results of a put and a delete while the alarm is
// active.
func exceedQuota(c *apicase.C) {
	value := bytes.Repeat([]byte("x"), 100000)
	var refused error
	for i := range 1000 {
		_, refused = c.KV.Put(c.Ctx, &pb.PutRequest{Key: fmt.Appendf(nil, "k%02d", i), Value: value})
		if refused != nil {
			break
		}
	}
	c.Log("%s", harness.Error(refused))
	var alarms *pb.AlarmResponse
	var err error
	for alarms == nil || len(alarms.Alarms) == 0 { // a rejection during apply raises the alarm later
		alarms, err = c.Maint.Alarm(c.Ctx, &pb.AlarmRequest{})
		c.Must(err) // the revision depends on when batches of the database were committed
	}
	c.Log("%d %s", len(alarms.Alarms), alarms.Alarms[0].Alarm)
	_, err = c.KV.Put(c.Ctx, &pb.PutRequest{Key: []byte("small")})
	c.Log("%s", harness.Error(err))
	_, err = c.KV.DeleteRange(c.Ctx, &pb.DeleteRangeRequest{Key: []byte("k"), RangeEnd: []byte("l")})
	c.Log("delete %s", harness.Error(err))
	if grpcCode(refused) != codes.ResourceExhausted {
		c.Fail("the quota was never reached")
	}
}
