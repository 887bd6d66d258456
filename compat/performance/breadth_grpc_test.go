//go:build soak

package performance

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

func rangeSteps(r *trial) {
	r.start(false)
	revision := r.fill(r.size, 0)
	const up, down = pb.RangeRequest_ASCEND, pb.RangeRequest_DESCEND
	requests := map[string]*pb.RangeRequest{
		"keys only":         {KeysOnly: true},
		"count":             {CountOnly: true},
		"old revision":      {Revision: (revision + 1) / 2},
		"newest revisions":  {MinModRevision: revision - 1},
		"descending":        {SortOrder: down},
		"by revision":       {SortOrder: down, SortTarget: pb.RangeRequest_MOD},
		"by value":          {SortOrder: up, SortTarget: pb.RangeRequest_VALUE},
		"first by creation": {SortOrder: up, SortTarget: pb.RangeRequest_CREATE, Limit: 10},
		"first by value":    {SortOrder: up, SortTarget: pb.RangeRequest_VALUE, Limit: 10},
	}
	for _, name := range slices.Sorted(maps.Keys(requests)) {
		q := requests[name]
		q.Key, q.RangeEnd = appStart, appEnd
		r.step(name, func() { r.each(1, 3, func(int) error { return errorOf(r.kv.Range(r.ctx, q)) }) })
	}
	r.calls("hash", 1, func(int) error { return errorOf(pb.NewMaintenanceClient(r.conn).HashKV(r.ctx, &pb.HashKVRequest{})) })
	r.calls("delete", 1, func(int) error {
		return errorOf(r.kv.DeleteRange(r.ctx, &pb.DeleteRangeRequest{Key: appStart, RangeEnd: appEnd, PrevKv: true}))
	})
	r.calls("compact", 1, func(int) error {
		return errorOf(r.kv.Compact(r.ctx, &pb.CompactionRequest{Revision: revision + 1, Physical: true}))
	})
}

func transactionSteps(r *trial) {
	r.start(false, fmt.Sprint("--max-txn-ops=", 4*r.size), "--max-request-bytes=10000000")
	var compares []*pb.Compare
	var puts, gets, mixed, deletes []*pb.RequestOp
	for i := range r.size {
		key := appKey(i)
		compares = append(compares, &pb.Compare{Key: key, Result: pb.Compare_GREATER, TargetUnion: &pb.Compare_Version{}})
		puts = append(puts, putOp(appPut(i, 0)))
		gets = append(gets, &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key}}})
		mixed = append(mixed, puts[i], gets[i])
		deletes = append(deletes, &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: key}}})
	}
	send := func(name string, compares []*pb.Compare, operations []*pb.RequestOp) {
		r.step(name, func() {
			response := expect.ResultOf(r.kv.Txn(r.ctx, &pb.TxnRequest{Compare: compares, Success: operations}))(r.t)
			if !response.Succeeded {
				r.t.Fatalf("%s: a comparison has failed", name)
			}
		})
	}
	send("puts", nil, puts)
	send("gets", nil, gets)
	send("guarded puts", compares, puts)
	send("puts and gets", nil, mixed)
	send("deletes", nil, deletes)
}

// exchange sends each request on a watch stream, and waits for one response to each.
func exchange(stream pb.Watch_WatchClient, count int, request func(i int) *pb.WatchRequest) error {
	for i := range count {
		if err := stream.Send(request(i)); err != nil {
			return err
		}
	}
	for range count {
		if _, err := stream.Recv(); err != nil {
			return err
		}
	}
	return nil
}

func receiveEvents(stream pb.Watch_WatchClient, events int) error {
	for events > 0 {
		response, err := stream.Recv()
		if err != nil || response.Canceled {
			return fmt.Errorf("a watch has ended with %d events missing: %v, %v", events, response, err)
		}
		events -= len(response.Events)
	}
	return nil
}

// watchOneKey measures the life of many watchers of one key, which connect through conn.
func (r *trial) watchOneKey(label string, conn *grpc.ClientConn) {
	const perStream, puts = 10, 20
	streams := make([]pb.Watch_WatchClient, max(1, r.size/perStream))
	r.calls(label+"create watchers", len(streams), func(i int) (err error) {
		if streams[i], err = pb.NewWatchClient(conn).Watch(r.ctx); err != nil {
			return err
		}
		return exchange(streams[i], perStream, func(int) *pb.WatchRequest {
			return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: appKey(0)}}}
		})
	})
	r.step(label+"send events", func() {
		for range puts {
			r.must(r.put(0))
			r.each(64, len(streams), func(i int) error { return receiveEvents(streams[i], perStream) })
		}
	})
	r.calls(label+"cancel watchers", len(streams), func(i int) error {
		return exchange(streams[i], perStream, func(id int) *pb.WatchRequest {
			return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: int64(id)}}}
		})
	})
}

func watcherSteps(r *trial) {
	r.start(false)
	r.watchOneKey("", r.conn)
	r.calls("watch distinct prefixes", r.size, func(i int) error {
		q := &pb.WatchCreateRequest{Key: fmt.Appendf(nil, "/idle/%d/", i), RangeEnd: fmt.Appendf(nil, "/idle/%d0", i)}
		stream, err := fixture.WatchFrom(r.ctx, r.conn, q)
		if err != nil {
			return err
		}
		return errorOf(stream.Recv())
	})
	r.calls("put beside those", r.size, r.put)
}

// catchUpSteps resumes many watches at once, each on a new connection, as after the restart of their clients.
func catchUpSteps(r *trial) {
	const history = 10_000
	r.start(false)
	r.fill(history, 0)
	resume := func(name string, streams int, key, end string, events int) {
		r.step(name, func() {
			r.each(streams, streams, func(int) error {
				conn, err := r.member.Dial()
				if err != nil {
					return err
				}
				defer conn.Close()
				stream, err := fixture.WatchFrom(r.ctx, conn, &pb.WatchCreateRequest{Key: []byte(key), RangeEnd: []byte(end), StartRevision: 1})
				if err != nil {
					return err
				}
				return receiveEvents(stream, events)
			})
		})
	}
	resume("one key", r.size, appLastKey, "", 1)
	resume("one directory", r.size, "/app/dir-00/", "/app/dir-000", history/appDirectories)
	resume("all keys", (r.size+9)/10, "/app/", "/app0", history+1)
}

// grant grants the lease with the ID i+1.
func (r *trial) grant(i int) error {
	return errorOf(pb.NewLeaseClient(r.conn).LeaseGrant(r.ctx, &pb.LeaseGrantRequest{ID: int64(i + 1), TTL: 3600}))
}

func leaseSteps(r *trial) {
	r.start(false)
	leases := pb.NewLeaseClient(r.conn)
	describe := func(i int) error {
		return errorOf(leases.LeaseTimeToLive(r.ctx, &pb.LeaseTimeToLiveRequest{ID: int64(i + 1), Keys: true}))
	}
	revoke := func(i int) error { return errorOf(leases.LeaseRevoke(r.ctx, &pb.LeaseRevokeRequest{ID: int64(i + 1)})) }
	r.calls("grant", r.size, r.grant)
	r.calls("attach", r.size, func(i int) error { return errorOf(r.kv.Put(r.ctx, appPut(i, int64(i+1)))) })
	r.step("renew", func() {
		stream := expect.ResultOf(leases.LeaseKeepAlive(r.ctx))(r.t)
		for i := range r.size {
			r.must(stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(i + 1)}))
			r.must(errorOf(stream.Recv()))
		}
	})
	r.calls("time to live", r.size, describe)
	r.calls("list", 10, func(int) error { return errorOf(leases.LeaseLeases(r.ctx, &pb.LeaseLeasesRequest{})) })
	r.calls("revoke", r.size, revoke)
	r.must(r.grant(0))
	r.fill(r.size, 1)
	r.calls("list the keys of one", 10, func(int) error { return describe(0) })
	r.calls("revoke one with all keys", 1, revoke)
}

func lockSteps(r *trial) {
	r.start(false)
	r.each(64, r.size, r.grant)
	locks, elections, name := v3lockpb.NewLockClient(r.conn), v3electionpb.NewElectionClient(r.conn), []byte("job")
	r.step("lock", func() {
		r.each(r.size, r.size, func(i int) error {
			held, err := locks.Lock(r.ctx, &v3lockpb.LockRequest{Name: name, Lease: int64(i + 1)})
			if err != nil {
				return err
			}
			return errorOf(locks.Unlock(r.ctx, &v3lockpb.UnlockRequest{Key: held.Key}))
		})
	})
	var observers []v3electionpb.Election_ObserveClient
	lead := func(i int) error {
		won, err := elections.Campaign(r.ctx, &v3electionpb.CampaignRequest{Name: name, Lease: int64(i%r.size + 1), Value: name})
		for at := 0; err == nil && at < len(observers); at++ {
			_, err = observers[at].Recv()
		}
		if err != nil {
			return err
		}
		return errorOf(elections.Resign(r.ctx, &v3electionpb.ResignRequest{Leader: won.Leader}))
	}
	r.step("campaign", func() { r.each(r.size, r.size, lead) })
	// With etcd, this step may not end.
	if r.server.kind == harness.Ours {
		r.step("observe", func() {
			for range r.size {
				observers = append(observers, expect.ResultOf(elections.Observe(r.ctx, &v3electionpb.LeaderRequest{Name: name}))(r.t))
			}
			r.each(1, 10, lead)
		})
	}
}

func roleSteps(r *trial) {
	r.start(false, fixture.CheapBcrypt...)
	auth, must := pb.NewAuthClient(r.conn), expect.Succeeds(r.t)
	must(auth.RoleAdd(r.ctx, &pb.AuthRoleAddRequest{Name: "app"}))
	must(auth.UserAdd(r.ctx, &pb.AuthUserAddRequest{Name: "ann", Password: "secret"}))
	must(auth.UserGrantRole(r.ctx, &pb.AuthUserGrantRoleRequest{User: "ann", Role: "app"}))
	fixture.EnableAuth(r.t, r.client(0))
	as := func(user string) context.Context {
		login := expect.ResultOf(auth.Authenticate(r.ctx, &pb.AuthenticateRequest{Name: user, Password: "secret"}))(r.t)
		return fixture.WithToken(r.ctx, login.Token)
	}
	root := as("root")
	r.calls("grant", r.size, func(i int) error {
		permission := &authpb.Permission{PermType: authpb.Permission_READWRITE, Key: appKey(i)}
		return errorOf(auth.RoleGrantPermission(root, &pb.AuthRoleGrantPermissionRequest{Name: "app", Perm: permission}))
	})
	if r.offers("ctl auth", "apply") {
		r.step("ctl auth export", func() { fixture.WriteFile(r.t, r.dir+"/access.yaml", r.tool("ctl auth export --user=root:secret")) })
		must(auth.RoleDelete(root, &pb.AuthRoleDeleteRequest{Role: "app"}))
		r.step("ctl auth apply", func() { r.tool("ctl auth apply access.yaml --yes --user=root:secret") })
	}
	r.ctx = as("ann")
	r.calls("put", 1000, func(i int) error { return r.put(i % r.size) })
	r.calls("get", 1000, func(i int) error { return r.get(i % r.size) })
}

// policySteps repeats the same requests under the settings that inspect each request.
func policySteps(r *trial) {
	measureWith := func(name string, flags ...string) {
		r.start(false, flags...)
		r.calls("put with "+name, r.size, r.put)
		r.calls("get with "+name, r.size, r.get)
	}
	measureWith("defaults")
	if r.server.kind == harness.Real {
		return
	}
	limits := []string{"prefixes:"}
	for i := range appDirectories {
		limits = append(limits, fmt.Sprintf("- {prefix: /app/dir-%02d/, keys: %d}", i, r.size))
	}
	measureWith("prefix limits", "--limits="+fixture.WriteFile(r.t, r.dir+"/limits.yaml", strings.Join(limits, "\n")))
	measureWith("an audit log", "--audit-log-path="+r.dir+"/audit.log")
	measureWith("a strict audit log", "--audit-log-path="+r.dir+"/strict.log", "--audit-strict")
}

// proxySteps measures the proxies without the member behind them.
func proxySteps(r *trial) {
	r.start(false)
	for _, kind := range []string{"grpc-proxy", "gateway"} {
		r.member.Door = fixture.LocalAddress(harness.FreePort())
		line := fmt.Sprintf("%s start --endpoints=%s --listen-addr=%s", kind, r.member.Endpoint(), r.member.Door)
		if kind == "grpc-proxy" {
			line += " --advertise-client-url=" + r.member.Door
		}
		proxy := r.command(line)
		r.must(proxy.Start())
		// The end of the test kills the proxy, through its context.
		r.t.Cleanup(func() { _ = proxy.Wait() })
		conn := expect.ResultOf(r.member.Dial())(r.t)
		r.kv, r.pids = pb.NewKVClient(conn), []int{proxy.Process.Pid}
		r.must(errorOf(r.kv.Range(r.ctx, &pb.RangeRequest{Key: appStart}, grpc.WaitForReady(true))))

		r.calls(kind+", put", r.size, r.put)
		r.calls(kind+", get", r.size, r.get)
		r.calls(kind+", serializable get", r.size, func(i int) error {
			return errorOf(r.kv.Range(r.ctx, &pb.RangeRequest{Key: appKey(i % 10), Serializable: true}))
		})
		r.calls(kind+", list", 10, func(int) error { return errorOf(r.kv.Range(r.ctx, &pb.RangeRequest{Key: appStart, RangeEnd: appEnd})) })
		r.watchOneKey(kind+", ", conn)
	}
}
