package api

import (
	"context"
	"fmt"
	"math/rand"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	electionpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	lockpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc/metadata"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/kvop"
)

func leasedPut(key string, lease int64) *pb.PutRequest {
	return &pb.PutRequest{Key: []byte(key), Value: []byte("v"), Lease: lease}
}

func init() {
	register("auth",
		apicase.Case{Name: "users and roles", Flags: fixture.CheapBcrypt, Run: func(c *apicase.C) {
			c.Manage("auth enable", "user add ", "user add ann", "user add ann", "user cert cert", "role add ", "role add r",
				"role add r", "user grant ann r", "user grant ann r", "user grant ann none", "user grant none r",
				"user grant ann root", "role grant r rw a", "role grant r r a", "role grant r w a b", "role grant r r b a",
				"role grant r r", "role grant none r a", "role grant r r z 0x00", "role grant r rw 0x00 0x00",
				"role revoke r a", "role revoke r a", "role revoke none a", "role revoke r a b")
			c.People()
			c.Manage("user revoke ann r", "user revoke ann r", "user revoke none r", "user grant ann r", "role delete r",
				"role delete r", "user passwd ann new", "user passwd none new", "user passwd cert new", "user delete ann",
				"user delete ann", "auth disable")
			c.People()
			c.Login("ann", "ann!")
		}},
		apicase.Case{Name: "answers that are not there", Flags: fixture.CheapBcrypt, Run: func(c *apicase.C) {
			p, err := c.Auth().UserGet(c.Ctx, &pb.AuthUserGetRequest{Name: "x"})
			c.Answer("user", p, err)
			q, err := c.Auth().RoleGet(c.Ctx, &pb.AuthRoleGetRequest{Role: "x"})
			c.Answer("role", q, err)
			g, err := c.Auth().RoleGrantPermission(c.Ctx, &pb.AuthRoleGrantPermissionRequest{Name: "x"})
			c.Answer("grant", g, err)
			a, err := c.Auth().UserAdd(c.Ctx, &pb.AuthUserAddRequest{Name: "x", Password: strings.Repeat("x", 73)})
			c.Answer("long password", a, err)
			a, err = c.Auth().UserAdd(c.Ctx, &pb.AuthUserAddRequest{Name: "x", Password: strings.Repeat("x", 72)})
			c.Answer("password", a, err)
			a, err = c.Auth().UserAdd(c.Ctx, &pb.AuthUserAddRequest{Name: "h", HashedPassword: "!"})
			c.Answer("a hash of the client's own counts for nothing", a, err)
			w, err := c.Auth().UserChangePassword(c.Ctx, &pb.AuthUserChangePasswordRequest{Name: "x", HashedPassword: "!"})
			c.Answer("changed to what is no hash", w, err)
		}},
		apicase.Case{Name: "enabling", Flags: fixture.CheapBcrypt, Run: func(c *apicase.C) {
			c.Manage("auth enable", "user add root", "auth enable", "role add root", "user grant root root", "auth enable",
				"auth enable", "user add x", "auth disable")
			c.People()
			c.As("root", func() {
				c.Manage("auth enable", "user delete root", "user revoke root root", "role delete root", "role add r",
					"user add ann", "user grant ann root")
				c.People()
			})
			c.As("ann", func() { c.Manage("user delete root", "user revoke ann root", "user add more", "auth disable") })
			c.As("root", func() { c.Manage("auth disable") })
			c.Manage("user delete root", "auth enable")
			c.People()
		}},
		apicase.Case{Name: "logins", Flags: fixture.CheapBcrypt, Run: func(c *apicase.C) {
			c.Login("root", "root!")
			c.Guarded("user cert cert", "user add empty", "user passwd empty")
			for _, pair := range []string{"ann:ann!", "ann:", "ann:Ann!", "none:x", ":", "cert:", "cert:x", "empty:", "empty:x"} {
				name, password, _ := strings.Cut(pair, ":")
				c.Login(name, password)
			}
			for _, token := range []string{"", "x", "x.y", "x.1.2", "x.1", "Bearer x.1", ".1", "x.-1", strings.Repeat("x", 9000) + ".1"} {
				_, err := c.KV.Range(fixture.WithToken(c.Ctx, token), &pb.RangeRequest{Key: []byte("a")})
				c.Log("token %.12q: %s", token, harness.Error(err))
				_, err = c.KV.Put(fixture.WithToken(c.Ctx, token), &pb.PutRequest{Key: []byte("a")})
				c.Log("put with token %.12q: %s", token, harness.Error(err))
			}
			good := c.Login("root", "root!")
			for _, value := range []string{good, "Bearer " + good, "bearer " + good} {
				for _, name := range []string{"token", "authorization"} {
					ctx := metadata.AppendToOutgoingContext(c.Ctx, name, value)
					_, err := c.KV.Range(ctx, &pb.RangeRequest{Key: []byte("a")})
					c.Log("%s %.7q: %s", name, strings.ReplaceAll(value, good, ""), harness.Error(err))
				}
			}
		}},
		apicase.Case{Name: "tokens end with what they stand for", Flags: fixture.CheapBcrypt, Run: func(c *apicase.C) {
			c.Guarded("role grant r rw a", "user add eve", "user grant eve r")
			tokens := map[string]string{}
			for _, name := range []string{"ann", "eve", "bob"} {
				tokens[name] = c.Login(name, name+"!")
			}
			look := func(when string) {
				for _, name := range []string{"ann", "eve", "bob"} {
					_, err := c.KV.Range(fixture.WithToken(c.Ctx, tokens[name]), &pb.RangeRequest{Key: []byte("a")})
					c.Log("%s, %s reads: %s", when, name, harness.Error(err))
				}
			}
			look("at first")
			c.As("root", func() { c.Prepare("user passwd ann x", "user delete eve", "user grant bob r") })
			look("after a password, a deletion and a grant")
			c.As("root", func() { c.Prepare("role delete r") })
			look("without the role")
			c.As("root", func() { c.Prepare("auth disable") })
			look("without authentication")
			c.Prepare("auth enable")
			look("with it again")
		}},
	)
	registerKeyPermissions()
	registerServices()
}

// registerKeyPermissions adds the cases for permissions on keys.
func registerKeyPermissions() {
	put := func(key string) *pb.RequestOp {
		return kvop.PutOp(&pb.PutRequest{Key: []byte(key), Value: []byte("v")})
	}
	get := func(key, end string) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte(key), RangeEnd: []byte(end)}}}
	}
	register("auth rights",
		apicase.Case{Name: "keys", Flags: fixture.CheapBcrypt, Run: func(c *apicase.C) {
			c.Guarded("role grant r r a c", "role grant r rw m", "role grant r w x z")
			all := func() {
				for _, key := range []string{"a", "b", "c", "m", "m0", "x", "z"} {
					c.Range(&pb.RangeRequest{Key: []byte(key)})
					c.PutReq(&pb.PutRequest{Key: []byte(key), Value: []byte("1")})
					c.PutReq(&pb.PutRequest{Key: []byte(key), Value: []byte("1"), PrevKv: true})
					c.Del(&pb.DeleteRangeRequest{Key: []byte(key)})
					c.Del(&pb.DeleteRangeRequest{Key: []byte(key), PrevKv: true})
				}
				for _, ends := range []string{"a c", "a b", "a b0", "a d", "b \x00", "x z", "x y", "m m\x00", "m m0", "\x00 \x00"} {
					key, end, _ := strings.Cut(ends, " ")
					c.Range(&pb.RangeRequest{Key: []byte(key), RangeEnd: []byte(end)})
					c.Del(&pb.DeleteRangeRequest{Key: []byte(key), RangeEnd: []byte(end)})
				}
			}
			for _, name := range []string{"", "bob", "ann", "root"} {
				c.Log("--- %q", name)
				c.As(name, all)
			}
		}},
		apicase.Case{Name: "transactions", Flags: fixture.CheapBcrypt, Run: func(c *apicase.C) {
			c.Guarded("role grant r rw a", "role grant r r b")
			is := func(key, end string) *pb.Compare {
				return &pb.Compare{Key: []byte(key), RangeEnd: []byte(end), Target: pb.Compare_VERSION, Result: pb.Compare_EQUAL}
			}
			txns := []*pb.TxnRequest{
				{},
				{Success: []*pb.RequestOp{put("a")}},
				{Success: []*pb.RequestOp{put("b")}},
				{Compare: []*pb.Compare{is("a", "")}, Success: []*pb.RequestOp{put("a")}, Failure: []*pb.RequestOp{put("b")}},
				{Compare: []*pb.Compare{is("c", "")}, Success: []*pb.RequestOp{put("a")}},
				{Compare: []*pb.Compare{is("a", "c")}, Success: []*pb.RequestOp{put("a")}},
				{Compare: []*pb.Compare{is("a", "d")}},
				{Success: []*pb.RequestOp{get("a", ""), get("b", "")}},
				{Success: []*pb.RequestOp{get("a", "")}, Failure: []*pb.RequestOp{get("c", "")}},
				kvop.Then(kvop.Sub(kvop.Then(put("a")))),
				kvop.Then(kvop.Sub(kvop.Then(put("b")))),
				kvop.Then(kvop.Sub(kvop.Then(kvop.Sub(kvop.Then(get("c", "")))))),
				kvop.Then(kvop.Sub(&pb.TxnRequest{Compare: []*pb.Compare{is("c", "")}})),
				kvop.Then(kvop.PutOp(&pb.PutRequest{Key: []byte("a"), PrevKv: true})),
				kvop.Then(kvop.Del("a", "")),
				kvop.Then(kvop.Del("b", "")),
				kvop.Then(kvop.Del("b", "a"), put("a")),
			}
			for _, name := range []string{"", "bob", "ann", "root"} {
				c.Log("--- %q", name)
				c.As(name, func() {
					for _, txn := range txns {
						if name == "" && len(txn.Success) == 0 {
							continue // etcd serves an anonymous request that has nothing to do
						}
						c.Txn(txn)
					}
				})
			}
		}},
		apicase.Case{Name: "leases", Flags: fixture.CheapBcrypt, Run: func(c *apicase.C) {
			c.Guarded("role grant r rw a", "role grant r r b")
			c.As("root", func() {
				c.Grant(7, 600)
				c.Grant(8, 600)
				c.PutReq(leasedPut("a", 7))
				c.PutReq(leasedPut("b", 8))
			})
			for _, name := range []string{"", "bob", "ann", "root"} {
				c.Log("--- %q", name)
				c.As(name, func() {
					c.Grant(9, 600)
					c.PutReq(leasedPut("a", 7))
					c.PutReq(leasedPut("a", 8))
					c.Txn(kvop.Then(kvop.PutOp(leasedPut("a", 8))))
					for _, id := range []int64{7, 8, 9, 10} {
						c.TTL(id, false)
						c.TTL(id, true)
						c.KeepAlive(id)
					}
					c.Leases()
					c.Revoke(8)
					c.Revoke(9)
					c.Revoke(10)
				})
			}
		}},
		apicase.Case{Name: "expired leases go whoever owns the keys", Flags: fixture.CheapBcrypt, Run: func(c *apicase.C) {
			c.Guarded("role grant r rw a")
			c.As("ann", func() {
				c.Grant(7, 2)
				c.PutReq(leasedPut("a", 7))
				for range 100 {
					p, err := c.KV.Range(c.Ctx, &pb.RangeRequest{Key: []byte("a")})
					c.Must(err)
					if p.Count == 0 {
						c.Log("gone")
						return
					}
					time.Sleep(100 * time.Millisecond)
				}
				c.Fail("the key is still there")
			})
		}},
		apicase.Case{Name: "watches", Flags: fixture.CheapBcrypt, Run: func(c *apicase.C) {
			c.Guarded("role grant r r a c")
			for _, name := range []string{"", "bob", "ann", "root"} {
				c.Log("--- %q", name)
				c.As(name, func() {
					w := c.Watch()
					for _, q := range []*pb.WatchCreateRequest{
						{Key: []byte("a")}, {Key: []byte("a"), RangeEnd: []byte("c")}, {Key: []byte("a"), RangeEnd: kvop.Zero}, {Key: []byte("d")}, {},
						{Key: []byte("d"), StartRevision: -1}, {Key: []byte("b"), RangeEnd: []byte("a")}, {Key: []byte("x"), RangeEnd: []byte("d")},
					} {
						w.Create(q)
					}
				})
			}
			w := c.Watch()
			w.CancelContext()
			w = &apicase.W{}
			c.Ctx = fixture.WithToken(c.Ctx, "none.1")
			w = c.Watch(&pb.WatchCreateRequest{Key: []byte("a")})
			w.CancelContext()
		}},
		apicase.Case{Name: "drawn", Flags: fixture.CheapBcrypt, Run: func(c *apicase.C) {
			// Grant short key ranges, many adjacent and some open-ended. Some of the requested ranges end before they
			// begin.
			c.Guarded()
			draw := rand.New(rand.NewSource(17))
			word := func() string { return string(rune('a' + draw.Intn(9))) }
			var ann, root context.Context
			c.As("ann", func() { ann = c.Ctx })
			c.As("root", func() { root = c.Ctx })
			before := c.Ctx
			for round := range 25 {
				c.Ctx = root
				role := fmt.Sprintf("r%d", round)
				c.Prepare("role add "+role, "user grant ann "+role)
				for range 1 + draw.Intn(8) {
					line := fmt.Sprintf("role grant %s %s %s", role, []string{"r", "w", "rw"}[draw.Intn(3)], word())
					switch draw.Intn(6) {
					case 0:
					case 1:
						line += " 0x00"
					default:
						line += " " + word()
					}
					c.Manage(line)
				}
				c.Ctx = ann
				for range 40 {
					key, end := word(), []string{"", "\x00", word(), word()}[draw.Intn(4)]
					_, read := c.KV.Range(c.Ctx, &pb.RangeRequest{Key: []byte(key), RangeEnd: []byte(end)})
					_, written := c.KV.DeleteRange(c.Ctx, &pb.DeleteRangeRequest{Key: []byte(key), RangeEnd: []byte(end)})
					_, both := c.KV.Txn(c.Ctx, kvop.Then(kvop.Del(key, end), get(key, end)))
					c.Log("%q %q: %s, %s, %s", key, end, harness.Error(read), harness.Error(written), harness.Error(both))
				}
				c.Ctx = root
				if round%3 != 0 {
					c.Prepare("user revoke ann " + role)
				}
			}
			c.Ctx = before
		}},
	)
}

// registerServices adds the cases for methods whose permission does not depend on keys.
func registerServices() {
	register("auth services",
		apicase.Case{Name: "cluster and maintenance", Flags: fixture.CheapBcrypt, Run: func(c *apicase.C) {
			c.Guarded("role grant r rw 0x00 0x00")
			for _, name := range []string{"", "bob", "ann", "root"} {
				c.Log("--- %q", name)
				c.As(name, func() {
					said := func(what string, err error) { c.Log("%s: %s", what, harness.Error(err)) }
					_, err := c.Maint.Status(c.Ctx, &pb.StatusRequest{})
					said("status", err)
					_, err = c.Maint.Hash(c.Ctx, &pb.HashRequest{})
					said("hash", err)
					_, err = c.Maint.HashKV(c.Ctx, &pb.HashKVRequest{})
					said("hashkv", err)
					_, err = c.Maint.Defragment(c.Ctx, &pb.DefragmentRequest{})
					said("defragment", err)
					_, err = c.Maint.MoveLeader(c.Ctx, &pb.MoveLeaderRequest{TargetID: 1})
					said("move leader", err)
					_, err = c.Maint.Downgrade(c.Ctx, &pb.DowngradeRequest{Action: pb.DowngradeRequest_VALIDATE, Version: "3.6.0"})
					said("downgrade", err)
					for action := range int32(3) {
						_, err = c.Maint.Alarm(c.Ctx, &pb.AlarmRequest{
							Action: pb.AlarmRequest_AlarmAction(action), MemberID: 1, Alarm: pb.AlarmType_NOSPACE})
						said(fmt.Sprint("alarm ", action), err)
					}
					snapshot, err := c.Maint.Snapshot(c.Ctx, &pb.SnapshotRequest{})
					c.Must(err)
					_, err = snapshot.Recv()
					said("snapshot", err)
					_, err = c.Cluster.MemberList(c.Ctx, &pb.MemberListRequest{})
					said("members", err)
					_, err = c.Cluster.MemberList(c.Ctx, &pb.MemberListRequest{Linearizable: true})
					said("members", err)
					_, err = c.Cluster.MemberAdd(c.Ctx, &pb.MemberAddRequest{PeerURLs: []string{"nonsense"}})
					said("add", err)
					_, err = c.Cluster.MemberRemove(c.Ctx, &pb.MemberRemoveRequest{ID: 1})
					said("remove", err)
					_, err = c.Cluster.MemberUpdate(c.Ctx, &pb.MemberUpdateRequest{ID: 1, PeerURLs: []string{"http://127.0.0.1:1"}})
					said("update", err)
					_, err = c.Cluster.MemberPromote(c.Ctx, &pb.MemberPromoteRequest{ID: 1})
					said("promote", err)
					_, err = c.KV.Compact(c.Ctx, &pb.CompactionRequest{Revision: 9999})
					said("compact", err)
				})
			}
		}},
		apicase.Case{Name: "users may look at themselves", Flags: fixture.CheapBcrypt, Run: func(c *apicase.C) {
			c.Guarded("role grant r r a", "role add s")
			for _, name := range []string{"", "bob", "ann", "root"} {
				c.Log("--- %q", name)
				c.As(name, func() {
					c.People()
					for _, other := range []string{"root", "ann", "bob", "none"} {
						p, err := c.Auth().UserGet(c.Ctx, &pb.AuthUserGetRequest{Name: other})
						c.Answer("user "+other, p, err)
					}
					for _, role := range []string{"root", "r", "s", "none"} {
						p, err := c.Auth().RoleGet(c.Ctx, &pb.AuthRoleGetRequest{Role: role})
						c.Answer("role "+role, p, err)
					}
					if name != "root" {
						c.Manage("auth enable", "auth disable", "user add x", "user delete ann", "user passwd "+name+" x",
							"user grant "+name+" r", "user revoke ann r", "role add x", "role delete r", "role grant r r z", "role revoke r a")
					}
				})
			}
		}},
		apicase.Case{Name: "locks and elections", Flags: fixture.CheapBcrypt, Run: func(c *apicase.C) {
			c.Guarded("role grant r rw mine/ mine0")
			locks, elections := lockpb.NewLockClient(c.Conn), electionpb.NewElectionClient(c.Conn)
			for _, name := range []string{"", "bob", "ann", "root"} {
				c.Log("--- %q", name)
				c.As(name, func() {
					said := func(what string, err error) { c.Log("%s: %s", what, harness.Error(err)) }
					for _, line := range []string{"mine", "other"} {
						p, err := locks.Lock(c.Ctx, &lockpb.LockRequest{Name: []byte(line)})
						said("lock "+line, err)
						_, err = locks.Unlock(c.Ctx, &lockpb.UnlockRequest{Key: append([]byte(line+"/"), p.GetKey()...)})
						said("unlock "+line, err)
						if err == nil {
							_, err = locks.Unlock(c.Ctx, &lockpb.UnlockRequest{Key: p.GetKey()})
							said("unlock "+line, err)
						}
						q, err := elections.Campaign(c.Ctx, &electionpb.CampaignRequest{Name: []byte(line), Value: []byte("v")})
						said("campaign "+line, err)
						_, err = elections.Leader(c.Ctx, &electionpb.LeaderRequest{Name: []byte(line)})
						said("leader "+line, err)
						if q != nil {
							_, err = elections.Proclaim(c.Ctx, &electionpb.ProclaimRequest{Leader: q.Leader, Value: []byte("w")})
							said("proclaim "+line, err)
							_, err = elections.Resign(c.Ctx, &electionpb.ResignRequest{Leader: q.Leader})
							said("resign "+line, err)
						}
					}
				})
			}
		}},
	)
}
