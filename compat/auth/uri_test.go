package auth

import (
	"context"
	"crypto/x509"
	"crypto/x509/pkix"
	"net/url"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/page"
	"quorate/compat/internal/testcert"
)

const trustDomain = "spiffe://example.org/"

// asWorkload gives a certificate these URIs of the trust domain, and an empty subject.
func asWorkload(names ...string) func(*x509.Certificate) {
	return func(c *x509.Certificate) {
		c.Subject = pkix.Name{}
		for _, name := range names {
			uri, _ := url.Parse(trustDomain + name)
			c.URIs = append(c.URIs, uri)
		}
	}
}

// A uriCluster has followed "Users named by a URI" of the manual, and has authentication on.
type uriCluster struct {
	*harness.Cluster
	t     *testing.T
	certs *testcert.Dir
	urls  map[*harness.Member]string // the advertised client URLs, which have TLS
}

// newURICluster admits the clients admin, quorate, ann and bob. Of these, only ann and bob have no user.
func newURICluster(t *testing.T, mix clusters.Mix) *uriCluster {
	s := testcert.NewDir(t)
	for _, name := range []string{"admin", "quorate", "ann", "bob", "unlisted"} {
		s.Issue(name, nil, asWorkload(name))
	}
	blocks := slices.DeleteFunc(page.Blocks(t, "tasks/security.md"), func(b page.Block) bool {
		return !strings.HasPrefix(b.Heading, "Users named by a URI")
	})
	c := &uriCluster{t: t, certs: s, urls: map[*harness.Member]string{}}
	// The certificate of the client ports has no URI, so that the lists must not apply to it.
	c.Cluster = harness.NewCluster(t, false, mix.Kinds(), "--bcrypt-cost=4", "--heartbeat-interval=50", "--election-timeout=300",
		"--cert-file="+s.Path("good.pem"), "--key-file="+s.Path("good-key.pem"), "--trusted-ca-file="+s.Path("ca.pem"),
		"--client-cert-file="+s.Path("quorate.pem"), "--client-key-file="+s.Path("quorate-key.pem"), "--client-cert-auth")
	testcert.Secure(c.Cluster, "--peer-cert-file="+s.Path("quorate.pem"), "--peer-key-file="+s.Path("quorate-key.pem"),
		"--peer-trusted-ca-file="+s.Path("ca.pem"))
	for _, m := range c.Members {
		c.urls[m] = fixture.LocalURL("https", harness.FreePort())
		m.Flags = append(m.Flags, "--listen-client-urls="+m.ClientURL()+","+c.urls[m], "--advertise-client-urls="+c.urls[m])
		if m.Kind == harness.Ours {
			m.Flags = append(append(m.Flags, strings.Fields(blocks[1].Text)...),
				"--client-cert-allowed-uri="+trustDomain+strings.Join([]string{"admin", "quorate", "ann", "bob"}, ","+trustDomain))
		}
	}
	c.Start(c.Members...)
	shell := exec.Command("bash", "-ec", blocks[0].Text)
	shell.Env = append(page.Environment(t), "ETCDCTL_ENDPOINTS="+c.Members[0].Endpoint(), "ETCDCTL_COMMAND_TIMEOUT=1m")
	if output, err := shell.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
	fixture.EnableRoot(t, c.Cluster, "pw")
	return c
}

// TestAuthEnableNeedsAnAdministratorWithURIs has a root without a password, whom no URI can name.
func TestAuthEnableNeedsAnAdministratorWithURIs(t *testing.T) {
	harness.Parallel(t)
	fixture.OwnTools(t)
	s := testcert.NewDir(t)
	m := harness.Prepare(t, harness.Ours, "--cert-file="+s.Path("good.pem"), "--key-file="+s.Path("good-key.pem"),
		"--trusted-ca-file="+s.Path("ca.pem"), "--client-cert-auth", "--client-cert-user=uri")
	m.Flags = append(m.Flags, "--listen-client-urls="+m.ClientURL()+","+fixture.LocalURL("https", harness.FreePort()))
	harness.MustStart(t, m)
	client, must, ctx := fixture.Client(t, m), expect.Succeeds(t), t.Context()
	addAdministrator := func(name string) {
		must(client.UserAddWithOptions(ctx, name, "", &clientv3.UserAddOptions{NoPassword: true}))
		must(client.UserGrantRole(ctx, name, "root"))
	}
	addAdministrator("root")
	if _, err := client.AuthEnable(ctx); err == nil || !strings.Contains(err.Error(), "no user named by a URI") {
		t.Fatalf("without an administrator: %v", err)
	}
	addAdministrator(trustDomain + "admin")
	must(client.AuthEnable(ctx))
}

// dial connects to the first member with a certificate.
func (c *uriCluster) dial(certificate string) *grpc.ClientConn {
	conn := expect.ResultOf(grpc.NewClient(strings.TrimPrefix(c.urls[c.Members[0]], "https://"),
		grpc.WithTransportCredentials(credentials.NewTLS(c.certs.Config(certificate)))))(c.t)
	c.t.Cleanup(func() { conn.Close() })
	return conn
}

// expectPut requires that a put succeeds if refusal is empty, and otherwise fails with that text.
func expectPut(t *testing.T, conn *grpc.ClientConn, key, refusal string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte(key)})
	if (err == nil) != (refusal == "") || err != nil && !strings.Contains(err.Error(), refusal) {
		t.Errorf("put %s: got %v, want %q", key, err, refusal)
	}
}

// TestURINamesTheUser also has an etcd member, which must apply the writes of such users.
func TestURINamesTheUser(t *testing.T) {
	harness.Parallel(t)
	fixture.OwnTools(t)
	c := newURICluster(t, "QE")
	first, root, must, ctx := c.Members[0], c.Client(), expect.Succeeds(t), t.Context()
	must(root.UserAddWithOptions(ctx, trustDomain+"ann", "", &clientv3.UserAddOptions{NoPassword: true}))
	must(root.RoleAdd(ctx, "app"))
	must(root.RoleGrantPermission(ctx, "app", "/app/", "/app0", clientv3.PermissionType(clientv3.PermReadWrite)))
	must(root.UserGrantRole(ctx, trustDomain+"ann", "app"))
	c.Settle()

	c.certs.Issue("bob-as-root", nil, func(cert *x509.Certificate) { asWorkload("bob")(cert); cert.Subject.CommonName = "root" })
	expectPut(t, c.dial("admin"), "/any", "")
	expectPut(t, c.dial("ann"), "/app/k", "")
	expectPut(t, c.dial("ann"), "/any", "permission denied")
	expectPut(t, c.dial("bob-as-root"), "/any", "permission denied")

	// The CA signs for every workload, so the lists decide who may connect.
	c.certs.Issue("two", nil, asWorkload("admin", "quorate"))
	for address, admitted := range map[string][]string{c.urls[first]: {"quorate", "admin"}, first.Advertise: {"quorate"}} {
		for _, name := range []string{"quorate", "admin", "unlisted", "two", "good"} {
			outcome := testcert.TryTLS("tcp", strings.TrimPrefix(address, "https://"), c.certs.Config(name))
			if (outcome == "served 200") != slices.Contains(admitted, name) {
				t.Errorf("%s at %s: %s", name, address, outcome)
			}
		}
	}
	fixture.WaitLogged(t, first, trustDomain+"unlisted")

	// A proxy lends its URI to no client, even if that URI has the role root.
	proxy := fixture.StartProxy(t, fixture.OwnTools(t).Ours, []string{c.urls[first]}, c.certs.CtlFlags("admin")...)
	expectPut(t, proxy.Dial(), "/any", "permission denied")

	// A connection outlives its certificate, but not its user.
	end := time.Now().Add(5 * time.Second)
	c.certs.Issue("brief", nil, func(cert *x509.Certificate) { asWorkload("ann")(cert); cert.NotAfter = end })
	open := c.dial("brief")
	if _, err := pb.NewKVClient(open).Put(ctx, &pb.PutRequest{Key: []byte("/app/k")}); err != nil {
		harness.TimingIf(t, time.Until(end) < time.Second).Fatal(err)
	}
	time.Sleep(time.Until(end) + time.Second)
	expectPut(t, c.dial("brief"), "/app/k", "Unavailable")
	expectPut(t, open, "/app/k", "")
	must(c.ClientOf(first).UserDelete(ctx, trustDomain+"ann"))
	expectPut(t, open, "/app/k", "permission denied")
	c.Agree(1)
}

// TestAutoJoinByURI replaces a member that has no password. It waits until its URI has the role root.
func TestAutoJoinByURI(t *testing.T) {
	harness.Parallel(t)
	fixture.OwnTools(t)
	c := newURICluster(t, "QQQ")
	lost, must := c.Members[2], expect.Succeeds(t)
	former, root := c.MustID(lost), c.ClientOf(c.Others(lost)...)
	must(root.UserRevokeRole(t.Context(), trustDomain+"quorate", "root"))
	lost.Kill()
	must(nil, os.RemoveAll(lost.Dir))
	lost.Flags = append(lost.Flags, "--auto-join")
	must(nil, lost.Spawn())
	fixture.WaitLogged(t, lost, "cannot remove the former member")
	must(root.UserGrantRole(t.Context(), trustDomain+"quorate", "root"))
	fixture.WaitLogged(t, lost, "this member was promoted to a voter")
	c.WaitVoter(lost)
	if c.MustID(lost) == former {
		t.Error("the member has its former ID")
	}
}
