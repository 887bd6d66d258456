package auth

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/httpcall"
	"quorate/compat/internal/testcert"
)

// TestV2BesideV3Users checks access through the v2 API when only the v3 API has users.
func TestV2BesideV3Users(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours, "--enable-v2", "--bcrypt-cost=4", "--quota-backend-bytes=5000000")
	c := apicase.NewCaller(t, m)
	id, err := m.ID()
	c.Must(err)
	c.Guarded("role grant r rw a")
	for token, status := range map[string]string{"": "401", c.Login("ann", "ann!"): "401", c.Login("root", "root!"): "204"} {
		header := http.Header{"Content-Type": {"application/json"}, "Authorization": {token}}
		body := fmt.Sprintf(`{"peerURLs":[%q]}`, m.PeerURL())
		httpcall.ExpectStatus(t, m.ClientURL(), httpcall.V2Call{Method: "PUT", Path: fmt.Sprintf("/v2/members/%x", id), Form: body, Header: header}, status)
	}

	large, last := "value="+strings.Repeat("x", 500_000), ""
	for i := range 12 {
		last = httpcall.V2Call{Method: "PUT", Path: fmt.Sprint("/v2/keys/k", i), Form: large}.Answer(m.ClientURL())
	}
	if !strings.Contains(last, "database space exceeded") {
		t.Errorf("v2 writes are not limited: %.200s", last)
	}
	c.As("ann", func() { c.Put("a=v3 still accepts writes") })
}

// TestV2PathStaysAmongKeys asks for the stored v2 users by a path that is not UTF-8.
func TestV2PathStaysAmongKeys(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours, "--enable-v2", "--bcrypt-cost=4")
	httpcall.ExpectStatus(t, m.ClientURL(), httpcall.V2Call{Method: "PUT", Path: "/v2/auth/users/root", Form: `{"user":"root","password":"pw"}`}, "201")
	httpcall.ExpectStatus(t, m.ClientURL(), httpcall.V2Call{Method: "GET", Path: "/v2/%ffeys../2/users/root"}, "404")
	httpcall.ExpectStatus(t, m.ClientURL(), httpcall.V2Call{Method: "PUT", Path: "/v2/keys/%ff", Form: "value=1"}, "201")
}

// TestV2WatchEndsWithThePermission revokes the guest role's read permission while a guest is waiting in a watch.
func TestV2WatchEndsWithThePermission(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours, "--enable-v2", "--bcrypt-cost=4")
	root := http.Header{"Authorization": {"Basic cm9vdDpwdw=="}}
	put := func(path, body string) {
		httpcall.ExpectStatus(t, m.ClientURL(), httpcall.V2Call{Method: "PUT", Path: path, Form: body, Header: root}, "20")
	}
	put("/v2/auth/users/root", `{"user":"root","password":"pw"}`)
	put("/v2/auth/enable", "")
	response, err := httpcall.V2Call{Method: "GET", Path: "/v2/keys/k?wait=true"}.Send(m.ClientURL())
	if err != nil || response.StatusCode != http.StatusOK {
		t.Fatal(response, err)
	}
	defer response.Body.Close()
	put("/v2/auth/roles/guest", `{"role":"guest","revoke":{"kv":{"read":["/*"]}}}`)
	put("/v2/keys/k", "value=secret")
	if body, err := io.ReadAll(response.Body); err == nil || len(body) > 0 {
		t.Errorf("the watch received %q, %v", body, err)
	}
}

// TestV2AuditNamesTheWrittenKey writes keys that differ from the paths of the requests.
func TestV2AuditNamesTheWrittenKey(t *testing.T) {
	harness.Parallel(t)
	dir := t.TempDir()
	policy := fixture.WriteFile(t, dir+"/policy",
		"rules: [{level: None, keyPrefixes: [/tmp/]}, {level: Metadata, keyPrefixes: [/secret/]}, {level: Request}]")
	m := harness.Launch(t, harness.Ours, "--enable-v2", "--audit-log-path="+dir+"/audit", "--audit-policy="+policy)
	httpcall.ExpectStatus(t, m.ClientURL(), httpcall.V2Call{Method: "POST", Path: "/v2/keys/secret", Form: "value=1"}, "201")
	httpcall.ExpectStatus(t, m.ClientURL(), httpcall.V2Call{Method: "PUT", Path: "/v2/keys/tmp/", Form: "value=1"}, "201")
	auditLine(t, dir+"/audit", "v2/Put", `"level":"Metadata"`)
	auditLine(t, dir+"/audit", "v2/Put", `"key":"/tmp"`)
}

// TestV2LongPollAtStop expects a broken response, after which clients try another member.
func TestV2LongPollAtStop(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours, "--enable-v2")
	response, err := httpcall.V2Call{Method: "GET", Path: "/v2/keys/k?wait=true"}.Send(m.ClientURL())
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	harness.MustStop(t, m)
	if body, err := io.ReadAll(response.Body); err == nil {
		t.Errorf("the response is complete: %q", body)
	}
}

// TestCertificateThroughGatewayAndProxy checks that a client certificate identifies the user over HTTP/2, and that the
// HTTP proxy's certificate does not identify the proxy's clients.
func TestCertificateThroughGatewayAndProxy(t *testing.T) {
	harness.Parallel(t)
	s, flags := testcert.ForUsers(t)
	secure := fixture.LocalURL("https", harness.FreePort())
	m := harness.Prepare(t, harness.Ours, flags...)
	m.Flags = append(m.Flags, "--listen-client-urls="+m.ClientURL()+","+secure, "--advertise-client-urls="+secure)
	harness.MustStart(t, m)
	apicase.NewCaller(t, m).Guarded("role grant r rw a")
	put := func(base string) (protocol, body string) {
		client := http.Client{Transport: &http.Transport{TLSClientConfig: s.Config("cn-ann"), ForceAttemptHTTP2: true}}
		defer client.CloseIdleConnections()
		response, err := client.Post(base+"/v3/kv/put", "application/json", strings.NewReader(`{"key":"YQ=="}`))
		s.Must(err)
		defer response.Body.Close()
		text, _ := io.ReadAll(response.Body)
		return response.Proto, string(text)
	}
	if protocol, body := put(secure); protocol != "HTTP/2.0" || !strings.Contains(body, "header") {
		t.Errorf("the gateway by %s: %s", protocol, body)
	}
	proxy := fixture.StartHTTPProxy(t, harness.Ours, "--initial-cluster=m="+m.PeerURL(), "--cert-file="+s.Path("cn-ann.pem"),
		"--key-file="+s.Path("cn-ann-key.pem"), "--trusted-ca-file="+s.Path("ca.pem"))
	_, body := put(proxy.ClientURL())
	c := apicase.NewCaller(t, proxy)
	_, err := c.KV.Put(c.Ctx, &pb.PutRequest{Key: []byte("a")})
	if !strings.Contains(body, "user name is empty") || !strings.Contains(harness.Error(err), "user name is empty") {
		t.Errorf("through the proxy, JSON: %s; gRPC: %v", body, err)
	}
}

// TestPromotionWithUsers promotes a learner through a follower of Quorate: by token at a leader of
// either product, and by certificate. The leader's peer port refuses a promotion without a token.
func TestPromotionWithUsers(t *testing.T) {
	harness.Parallel(t)
	for name, leaderKind := range map[string]harness.Kind{"token at etcd": harness.Real, "token": harness.Ours, "certificate": harness.Ours} {
		t.Run(name, func(t *testing.T) {
			harness.Parallel(t)
			s, flags := testcert.ForUsers(t)
			c := harness.NewCluster(t, false, []harness.Kind{leaderKind, harness.Ours})
			leader, follower, secure := c.Members[0], c.Members[1], harness.FreePort()
			leader.Flags = slices.Clone(fixture.CheapBcrypt)
			follower.Flags = append(flags, "--listen-client-urls="+follower.ClientURL()+","+fixture.LocalURL("https", secure))
			c.Start(c.Members...)
			c.MoveLeader(leader)
			id := c.MustID(c.Join(harness.Ours, true))
			root := apicase.NewCaller(t, follower)
			root.Guarded()
			// The follower may apply the change, and respond, before the leader has applied it.
			atLeader := apicase.NewCaller(t, leader)
			expect.Eventually(t, "authentication on the leader", func() bool {
				_, err := atLeader.KV.Range(root.Ctx, &pb.RangeRequest{Key: []byte("a")})
				return strings.Contains(harness.Error(err), "user name is empty")
			})
			httpcall.ExpectStatus(t, leader.PeerURL(), httpcall.V2Call{Method: "POST", Path: fmt.Sprint("/members/promote/", id)}, "500")

			ctx, cluster := fixture.WithToken(root.Ctx, root.Login("root", "root!")), root.Cluster
			if name == "certificate" {
				conn, err := grpc.NewClient("passthrough:///"+fixture.LocalAddress(secure),
					grpc.WithTransportCredentials(credentials.NewTLS(s.Config("cn-root"))))
				s.Must(err)
				defer conn.Close()
				ctx, cluster = root.Ctx, pb.NewClusterClient(conn)
			}
			expect.Eventually(t, "the learner is promoted", func() bool {
				_, err := cluster.MemberPromote(ctx, &pb.MemberPromoteRequest{ID: id})
				return err == nil
			})
		})
	}
}

// TestTokenAfterSnapshot changes ann's password while a member is cut off, which then gets a snapshot.
func TestTokenAfterSnapshot(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, true, clusters.Mix("QQQ").Kinds(), append(slices.Clone(clusters.LagFlags), fixture.CheapBcrypt...)...)
	leader := c.WaitLeader()
	lagging := c.Others(leader)[0]
	root, behind := apicase.NewCaller(t, leader), apicase.NewCaller(t, lagging)
	root.Guarded("role grant r rw a", "user grant bob r")
	ann, bob := behind.Login("ann", "ann!"), behind.Login("bob", "bob!")
	for _, m := range c.Members {
		m.Root = "root!"
		m.Reconnect()
	}
	clusters.CutOff(t, c, lagging)
	root.As("root", func() { root.Prepare("user passwd ann new") })
	clusters.FillLog(t, c, leader, clusters.LagEntries)
	c.Net.Heal()
	read := func(token string) error {
		_, err := behind.KV.Range(fixture.WithToken(behind.Ctx, token), &pb.RangeRequest{Key: []byte("a")})
		return err
	}
	expect.Eventually(t, "a read by bob, whose token is still valid", func() bool { return read(bob) == nil })
	if err := read(ann); !strings.Contains(harness.Error(err), "invalid auth token") {
		t.Errorf("ann's old token: %v", err)
	}
	if clusters.SnapshotsInstalled(t, lagging) == 0 {
		t.Errorf("no snapshot was needed")
	}
}
