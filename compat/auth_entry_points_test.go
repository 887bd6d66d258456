package compat

import (
	"crypto/x509"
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
)

// These tests cover the entry points other than gRPC, which must not grant more access than gRPC does.

func expectStatus(t *testing.T, base string, call v2Call, status string) {
	t.Helper()
	if got := call.answer(base); !strings.HasPrefix(got, status) {
		t.Errorf("%s %s: expected %s, got %.300s", call.method, call.path, status, got)
	}
}

// TestV2BesideV3Users checks access through the v2 API when only the v3 API has users.
func TestV2BesideV3Users(t *testing.T) {
	t.Parallel()
	m := harness.Launch(t, harness.Ours, "--enable-v2", "--bcrypt-cost=4", "--quota-backend-bytes=5000000")
	c := caller(t, m)
	id, err := m.ID()
	c.Must(err)
	c.Guarded("role grant r rw a")
	for token, status := range map[string]string{"": "401", c.Login("ann", "ann!"): "401", c.Login("root", "root!"): "204"} {
		header := http.Header{"Content-Type": {"application/json"}, "Authorization": {token}}
		body := fmt.Sprintf(`{"peerURLs":[%q]}`, m.PeerURL())
		expectStatus(t, m.ClientURL(), v2Call{"PUT", fmt.Sprintf("/v2/members/%x", id), body, header}, status)
	}

	large, last := "value="+strings.Repeat("x", 500_000), ""
	for i := range 12 {
		last = v2Call{method: "PUT", path: fmt.Sprint("/v2/keys/k", i), form: large}.answer(m.ClientURL())
	}
	if !strings.Contains(last, "database space exceeded") {
		t.Errorf("v2 writes are not limited: %.200s", last)
	}
	c.As("ann", func() { c.Put("a=v3 still accepts writes") })
}

// TestV2PathStaysAmongKeys asks for the stored v2 users by a path that is not UTF-8.
func TestV2PathStaysAmongKeys(t *testing.T) {
	t.Parallel()
	m := harness.Launch(t, harness.Ours, "--enable-v2", "--bcrypt-cost=4")
	expectStatus(t, m.ClientURL(), v2Call{method: "PUT", path: "/v2/auth/users/root", form: `{"user":"root","password":"pw"}`}, "201")
	expectStatus(t, m.ClientURL(), v2Call{method: "GET", path: "/v2/%ffeys../2/users/root"}, "404")
	expectStatus(t, m.ClientURL(), v2Call{method: "PUT", path: "/v2/keys/%ff", form: "value=1"}, "201")
}

// TestV2WatchEndsWithThePermission revokes the guest role's read permission while a guest is waiting in a watch.
func TestV2WatchEndsWithThePermission(t *testing.T) {
	t.Parallel()
	m := harness.Launch(t, harness.Ours, "--enable-v2", "--bcrypt-cost=4")
	root := http.Header{"Authorization": {"Basic cm9vdDpwdw=="}}
	put := func(path, body string) { expectStatus(t, m.ClientURL(), v2Call{"PUT", path, body, root}, "20") }
	put("/v2/auth/users/root", `{"user":"root","password":"pw"}`)
	put("/v2/auth/enable", "")
	response, err := v2Call{method: "GET", path: "/v2/keys/k?wait=true"}.send(m.ClientURL())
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
	t.Parallel()
	dir := t.TempDir()
	policy := write(t, dir+"/policy",
		"rules: [{level: None, keyPrefixes: [/tmp/]}, {level: Metadata, keyPrefixes: [/secret/]}, {level: Request}]")
	m := harness.Launch(t, harness.Ours, "--enable-v2", "--audit-log-path="+dir+"/audit", "--audit-policy="+policy)
	expectStatus(t, m.ClientURL(), v2Call{method: "POST", path: "/v2/keys/secret", form: "value=1"}, "201")
	expectStatus(t, m.ClientURL(), v2Call{method: "PUT", path: "/v2/keys/tmp/", form: "value=1"}, "201")
	auditLine(t, dir+"/audit", "v2/Put", `"level":"Metadata"`)
	auditLine(t, dir+"/audit", "v2/Put", `"key":"/tmp"`)
}

// TestV2LongPollAtStop expects a broken response, after which clients try another member.
func TestV2LongPollAtStop(t *testing.T) {
	t.Parallel()
	m := harness.Launch(t, harness.Ours, "--enable-v2")
	response, err := v2Call{method: "GET", path: "/v2/keys/k?wait=true"}.send(m.ClientURL())
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	harness.MustStop(t, m)
	if body, err := io.ReadAll(response.Body); err == nil {
		t.Errorf("the response is complete: %q", body)
	}
}

// withUserCertificates returns certificates for ann and root, and the flags of a member
// that accepts them.
func withUserCertificates(t *testing.T) (*certDir, []string) {
	s := newCertDir(t)
	for _, name := range []string{"ann", "root"} {
		s.issue("cn-"+name, nil, func(c *x509.Certificate) { c.Subject.CommonName = name })
	}
	return s, append(slices.Clone(cheap), "--cert-file="+s.path("good.pem"), "--key-file="+s.path("good-key.pem"),
		"--trusted-ca-file="+s.path("ca.pem"), "--client-cert-auth")
}

// TestCertificateThroughGatewayAndProxy checks that a client certificate identifies the user over HTTP/2, and that the
// HTTP proxy's certificate does not identify the proxy's clients.
func TestCertificateThroughGatewayAndProxy(t *testing.T) {
	t.Parallel()
	s, flags := withUserCertificates(t)
	secure := local("https", harness.FreePort())
	m := harness.Prepare(t, harness.Ours, flags...)
	m.Flags = append(m.Flags, "--listen-client-urls="+m.ClientURL()+","+secure, "--advertise-client-urls="+secure)
	harness.MustStart(t, m)
	caller(t, m).Guarded("role grant r rw a")
	put := func(base string) (protocol, body string) {
		client := http.Client{Transport: &http.Transport{TLSClientConfig: s.config("cn-ann"), ForceAttemptHTTP2: true}}
		defer client.CloseIdleConnections()
		response, err := client.Post(base+"/v3/kv/put", "application/json", strings.NewReader(`{"key":"YQ=="}`))
		s.must(err)
		defer response.Body.Close()
		text, _ := io.ReadAll(response.Body)
		return response.Proto, string(text)
	}
	if protocol, body := put(secure); protocol != "HTTP/2.0" || !strings.Contains(body, "header") {
		t.Errorf("the gateway by %s: %s", protocol, body)
	}
	proxy := startHTTPProxy(t, harness.Ours, "--initial-cluster=m="+m.PeerURL(), "--cert-file="+s.path("cn-ann.pem"),
		"--key-file="+s.path("cn-ann-key.pem"), "--trusted-ca-file="+s.path("ca.pem"))
	_, body := put(proxy.ClientURL())
	c := caller(t, proxy)
	_, err := c.KV.Put(c.Ctx, &pb.PutRequest{Key: b("a")})
	if !strings.Contains(body, "user name is empty") || !strings.Contains(harness.Error(err), "user name is empty") {
		t.Errorf("through the proxy, JSON: %s; gRPC: %v", body, err)
	}
}

// TestPromotionWithUsers promotes a learner through a follower of Quorate: by token at a leader of
// either product, and by certificate. The leader's peer port refuses a promotion without a token.
func TestPromotionWithUsers(t *testing.T) {
	t.Parallel()
	for name, leaderKind := range map[string]harness.Kind{"token at etcd": harness.Real, "token": harness.Ours, "certificate": harness.Ours} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, flags := withUserCertificates(t)
			c := harness.NewCluster(t, false, []harness.Kind{leaderKind, harness.Ours})
			leader, follower, secure := c.Members[0], c.Members[1], harness.FreePort()
			leader.Flags = slices.Clone(cheap)
			follower.Flags = append(flags, "--listen-client-urls="+follower.ClientURL()+","+local("https", secure))
			c.Start(c.Members...)
			c.MoveLeader(leader)
			id := c.MustID(c.Join(harness.Ours, true))
			root := caller(t, follower)
			root.Guarded()
			// The follower may apply the change, and respond, before the leader has applied it.
			atLeader := caller(t, leader)
			eventually(t, "authentication on the leader", func() bool {
				_, err := atLeader.KV.Range(root.Ctx, &pb.RangeRequest{Key: b("a")})
				return strings.Contains(harness.Error(err), "user name is empty")
			})
			expectStatus(t, leader.PeerURL(), v2Call{method: "POST", path: fmt.Sprint("/members/promote/", id)}, "500")

			ctx, cluster := withToken(root.Ctx, root.Login("root", "root!")), root.Cluster
			if name == "certificate" {
				conn, err := grpc.NewClient("passthrough:///"+host(secure),
					grpc.WithTransportCredentials(credentials.NewTLS(s.config("cn-root"))))
				s.must(err)
				defer conn.Close()
				ctx, cluster = root.Ctx, pb.NewClusterClient(conn)
			}
			eventually(t, "the learner is promoted", func() bool {
				_, err := cluster.MemberPromote(ctx, &pb.MemberPromoteRequest{ID: id})
				return err == nil
			})
		})
	}
}

// TestTokenAfterSnapshot changes ann's password while a member is cut off, which then gets a snapshot.
func TestTokenAfterSnapshot(t *testing.T) {
	t.Parallel()
	c := harness.LaunchCluster(t, true, mix("QQQ").kinds(), append(slices.Clone(lagFlags), cheap...)...)
	leader := c.WaitLeader()
	lagging := c.Others(leader)[0]
	root, behind := caller(t, leader), caller(t, lagging)
	root.Guarded("role grant r rw a", "user grant bob r")
	ann, bob := behind.Login("ann", "ann!"), behind.Login("bob", "bob!")
	for _, m := range c.Members {
		m.Root = "root!"
		m.Reconnect()
	}
	c.Net.Isolate(lagging, harness.Link{Cut: true})
	root.As("root", func() { root.Prepare("user passwd ann new") })
	fillLog(t, c, leader, lagEntries)
	c.Net.Heal()
	read := func(token string) error {
		_, err := behind.KV.Range(withToken(behind.Ctx, token), &pb.RangeRequest{Key: b("a")})
		return err
	}
	eventually(t, "a read by bob, whose token is still valid", func() bool { return read(bob) == nil })
	if err := read(ann); !strings.Contains(harness.Error(err), "invalid auth token") {
		t.Errorf("ann's old token: %v", err)
	}
	if installed(t, lagging) == 0 {
		harness.Timing(t).Errorf("no snapshot was needed")
	}
}
