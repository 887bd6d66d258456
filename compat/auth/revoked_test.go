package auth

import (
	"context"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/observe"
)

// revocations are the ways to end the tokens of the administrator "admin" while that name keeps the role root.
var revocations = map[string][]string{
	"new password": {"user passwd admin admin!"},
	"new user":     {"user delete admin", "user add admin", "user grant admin root"},
}

// administer makes the requests for which etcd ignores a token's auth revision, and returns their errors.
func administer(c *apicase.C, token string, lease int64) map[string]error {
	ctx := fixture.WithToken(c.Ctx, token)
	_, added := c.Auth().RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: "added"})
	_, listed := pb.NewLeaseClient(c.Conn).LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: lease, Keys: true})
	_, revoked := pb.NewLeaseClient(c.Conn).LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: lease})
	download, downloaded := pb.NewMaintenanceClient(c.Conn).Snapshot(ctx, &pb.SnapshotRequest{})
	for downloaded == nil {
		_, downloaded = download.Recv()
	}
	if downloaded == io.EOF {
		downloaded = nil
	}
	return map[string]error{"role add": added, "keys of a lease": listed, "lease revoke": revoked, "snapshot": downloaded}
}

// withAdmin starts three members with the administrator "admin" and a leased key. It returns a caller with root's token at
// the leader, a follower, and the lease.
func withAdmin(t *testing.T, tokens string) (*harness.Cluster, *apicase.C, *harness.Member, int64) {
	flags := slices.Concat(clusters.LagFlags, fixture.CheapBcrypt, []string{"--auth-token=" + tokens})
	c := harness.LaunchCluster(t, true, clusters.Mix("QQQ").Kinds(), flags...)
	leader := c.WaitLeader()
	root := apicase.NewCaller(t, leader)
	lease := expect.ResultOf(pb.NewLeaseClient(root.Conn).LeaseGrant(root.Ctx, &pb.LeaseGrantRequest{TTL: 3600}))(t).ID
	expect.ResultOf(root.KV.Put(root.Ctx, &pb.PutRequest{Key: []byte("leased"), Lease: lease}))(t)
	root.Guarded("user add admin", "user grant admin root")
	root.Ctx = fixture.WithToken(root.Ctx, root.Login("root", "root!"))
	for _, m := range c.Members {
		m.Root = "root!"
		m.Reconnect()
	}
	return c, root, c.Others(leader)[0], lease
}

// awaitUsers waits until a member has applied all changes of users.
func awaitUsers(t *testing.T, c *apicase.C) {
	expect.Eventually(t, "a login at the member", func() bool { return c.Login("root", "root!") != "" })
}

// TestJWTEndsWithItsPassword revokes an administrator's JWT. A member learns of that from the log, from a snapshot, or from
// its own database after a restart. As in etcd, it renews leases after a new password, and changes of other users do
// not revoke one.
func TestJWTEndsWithItsPassword(t *testing.T) {
	harness.Parallel(t)
	for name, revocation := range revocations {
		for _, source := range []string{"log", "snapshot", "restart"} {
			t.Run(name+"/"+source, func(t *testing.T) {
				harness.Parallel(t)
				options, _, _ := writeSigningKeys(t, "HS256")
				c, root, member, lease := withAdmin(t, options)
				caller := apicase.NewCaller(t, member)
				old := caller.Login("admin", "admin!")
				if source == "snapshot" {
					clusters.CutOff(t, c, member)
				}
				root.Prepare(revocation...)
				switch source {
				case "snapshot":
					clusters.FillLog(t, c, c.WaitLeader(c.Others(member)...), clusters.LagEntries)
					c.Net.Heal()
				case "restart":
					awaitUsers(t, caller)
					harness.MustStop(t, member)
					harness.MustStart(t, member)
					caller = apicase.NewCaller(t, member)
				}
				awaitUsers(t, caller)
				for request, err := range administer(caller, old, lease) {
					if !strings.Contains(harness.Error(err), "revision of auth store is old") {
						t.Errorf("%s with the revoked token: %v", request, err)
					}
				}
				renewals := expect.ResultOf(pb.NewLeaseClient(caller.Conn).LeaseKeepAlive(fixture.WithToken(caller.Ctx, old)))(t)
				caller.Must(renewals.Send(&pb.LeaseKeepAliveRequest{ID: lease}))
				// Only the log tells a new user from a new password.
				renewed, err := renewals.Recv()
				if name == "new password" && renewed.GetTTL() == 0 || name == "new user" && source == "log" && err == nil {
					t.Errorf("a renewal with the revoked token: %v", err)
				}
				outdated := caller.Login("admin", "admin!")
				root.Prepare("user add other")
				for request, err := range administer(caller, outdated, lease) {
					if err != nil {
						t.Errorf("%s with the new token: %v", request, err)
					}
				}
				if source == "snapshot" && clusters.SnapshotsInstalled(t, member) == 0 {
					t.Errorf("no snapshot was needed")
				}
			})
		}
	}
}

// TestLaggingMemberProposesNothingForARevokedToken holds back the revocation from a member that can still send proposals.
func TestLaggingMemberProposesNothingForARevokedToken(t *testing.T) {
	harness.Parallel(t)
	for name, revocation := range revocations {
		for _, kind := range []string{"simple", "jwt"} {
			t.Run(name+"/"+kind, func(t *testing.T) {
				harness.Parallel(t)
				tokens := kind
				if kind == "jwt" {
					tokens, _, _ = writeSigningKeys(t, "HS256")
				}
				c, root, member, lease := withAdmin(t, tokens)
				caller := apicase.NewCaller(t, member)
				old := fixture.WithToken(caller.Ctx, caller.Login("admin", "admin!"))
				moved := &pb.MemberUpdateRequest{
					ID: c.MustID(member), PeerURLs: []string{member.PeerURL(), fixture.LocalURL("http", harness.FreePort())},
				}
				for _, other := range c.Others(member) {
					c.Net.Set(other, member, harness.Link{Hold: true})
				}
				root.Prepare(revocation...)
				ctx, cancel := context.WithTimeout(old, 500*time.Millisecond)
				defer cancel()
				// The member cannot respond, so only the effects count.
				var sent sync.WaitGroup
				sent.Go(func() { _, _ = caller.Auth().RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: "added"}) })
				sent.Go(func() { _, _ = pb.NewLeaseClient(caller.Conn).LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: lease}) })
				sent.Go(func() { _, _ = caller.Cluster.MemberUpdate(ctx, moved) })
				sent.Wait()
				c.Net.Heal()
				awaitUsers(t, caller)
				members := expect.ResultOf(caller.Cluster.MemberList(root.Ctx, &pb.MemberListRequest{Linearizable: true}))(t)
				if strings.Contains(members.String(), moved.PeerURLs[1]) {
					t.Errorf("the revoked token has changed a member: %v", members)
				}
				// These requests fail if the earlier ones took effect.
				for request, err := range administer(caller, caller.Login("admin", "admin!"), lease) {
					if err != nil {
						t.Errorf("%s with a new token: %v", request, err)
					}
				}
			})
		}
	}
}

// TestLaggingMemberListsNoForbiddenKey asks a lagging member for a lease's keys, which that member gets from the leader.
func TestLaggingMemberListsNoForbiddenKey(t *testing.T) {
	harness.Parallel(t)
	for name, test := range map[string]struct {
		user, key string
		changes   []string
	}{
		"key outside the role": {user: "ann", key: "secret"},
		"revoked role":         {user: "ann", key: "later", changes: []string{"user revoke ann r"}},
		"revoked token":        {user: "admin", key: "later", changes: revocations["new password"]},
	} {
		t.Run(name, func(t *testing.T) {
			harness.Parallel(t)
			c, root, member, lease := withAdmin(t, "simple")
			root.Prepare("role grant r r l m")
			caller := apicase.NewCaller(t, member)
			ctx := fixture.WithToken(caller.Ctx, caller.Login(test.user, test.user+"!"))
			leases, request := pb.NewLeaseClient(caller.Conn), &pb.LeaseTimeToLiveRequest{ID: lease, Keys: true}
			if listed, err := leases.LeaseTimeToLive(ctx, request); len(listed.GetKeys()) != 1 {
				t.Fatalf("the permitted key: %v, %v", listed, err)
			}
			for _, other := range c.Others(member) {
				c.Net.Set(other, member, harness.Link{Hold: true})
			}
			root.Prepare(test.changes...)
			expect.ResultOf(root.KV.Put(root.Ctx, &pb.PutRequest{Key: []byte(test.key), Lease: lease}))(t)
			defer time.AfterFunc(300*time.Millisecond, c.Net.Heal).Stop()
			if listed, err := leases.LeaseTimeToLive(ctx, request); err == nil {
				t.Errorf("the member has listed %q", listed.Keys)
			}
		})
	}
}

// TestLaggingMemberProposesNothingAnonymous holds back `auth enable` from a member that can still send proposals.
func TestLaggingMemberProposesNothingAnonymous(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, true, clusters.Mix("QQQ").Kinds(), fixture.CheapBcrypt...)
	leader := c.WaitLeader()
	member := c.Others(leader)[0]
	root, caller := apicase.NewCaller(t, leader), apicase.NewCaller(t, member)
	put := func() int64 {
		return expect.ResultOf(caller.KV.Put(caller.Ctx, &pb.PutRequest{Key: []byte("key")}))(t).Header.Revision
	}
	first, second := put(), put()
	moved := &pb.MemberUpdateRequest{
		ID: c.MustID(member), PeerURLs: []string{member.PeerURL(), fixture.LocalURL("http", harness.FreePort())},
	}
	for _, other := range c.Others(member) {
		c.Net.Set(other, member, harness.Link{Hold: true})
	}
	root.Guarded()
	root.Ctx = fixture.WithToken(root.Ctx, root.Login("root", "root!"))
	defer time.AfterFunc(300*time.Millisecond, c.Net.Heal).Stop()
	maintenance := pb.NewMaintenanceClient(caller.Conn)
	var sent sync.WaitGroup
	for name, request := range map[string]func() (any, error){
		"compaction":    func() (any, error) { return caller.KV.Compact(caller.Ctx, &pb.CompactionRequest{Revision: second}) },
		"member update": func() (any, error) { return caller.Cluster.MemberUpdate(caller.Ctx, moved) },
		"alarm": func() (any, error) {
			return maintenance.Alarm(caller.Ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: moved.ID, Alarm: pb.AlarmType_NOSPACE})
		},
		"downgrade": func() (any, error) {
			return maintenance.Downgrade(caller.Ctx, &pb.DowngradeRequest{Action: pb.DowngradeRequest_ENABLE, Version: "3.6"})
		},
	} {
		sent.Go(func() {
			if _, err := request(); !strings.Contains(harness.Error(err), "user name is empty") {
				t.Errorf("an anonymous %s: %v", name, err)
			}
		})
	}
	sent.Wait()
	if _, err := root.KV.Range(root.Ctx, &pb.RangeRequest{Key: []byte("key"), Revision: first}); err != nil {
		t.Errorf("the old revision: %v", err)
	}
}

// TestLaggingMemberRefusesAPromotionForARevokedToken checks that the member reports the cause instead of a timeout. The
// leader's refusal looks like a temporary failure.
func TestLaggingMemberRefusesAPromotionForARevokedToken(t *testing.T) {
	harness.Parallel(t)
	c, root, member, _ := withAdmin(t, "simple")
	caller := apicase.NewCaller(t, member)
	old := fixture.WithToken(caller.Ctx, caller.Login("admin", "admin!"))
	for _, other := range c.Others(member) {
		c.Net.Set(other, member, harness.Link{Hold: true})
	}
	root.Prepare(revocations["new password"]...)
	result := make(chan error, 1)
	go func() {
		_, err := caller.Cluster.MemberPromote(old, &pb.MemberPromoteRequest{ID: 1})
		result <- err
	}()
	const started = `grpc_server_started_total{grpc_method="MemberPromote",grpc_service="etcdserverpb.Cluster",grpc_type="unary"}`
	expect.Eventually(t, "the request has arrived", func() bool {
		return observe.MetricOf(t, member.ClientURL()+"/metrics", started) > 0
	})
	c.Net.Heal()
	if err := <-result; !strings.Contains(harness.Error(err), "invalid auth token") {
		t.Errorf("the promotion: %v", err)
	}
}

// TestMalformedDowngradeFailsWithoutQuorum checks that the request fails before the member waits for a read index.
func TestMalformedDowngradeFailsWithoutQuorum(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, true, []harness.Kind{harness.Real, harness.Ours})
	callers := []*apicase.C{apicase.NewCaller(t, c.Members[0]), apicase.NewCaller(t, c.Members[1])}
	c.Net.Isolate(c.Members[0], harness.Link{Cut: true})
	for i, caller := range callers {
		for _, action := range []pb.DowngradeRequest_DowngradeAction{pb.DowngradeRequest_VALIDATE, pb.DowngradeRequest_ENABLE} {
			_, err := caller.Maint.Downgrade(caller.Ctx, &pb.DowngradeRequest{Action: action, Version: "x"})
			if !strings.Contains(harness.Error(err), "wrong downgrade target version format") {
				t.Errorf("member %d, %v: %v", i, action, err)
			}
		}
	}
}
