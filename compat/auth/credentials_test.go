package auth

import (
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/testcert"
)

// utf16File is the password "pw" as Windows PowerShell saves it.
const utf16File = "\xff\xfep\x00w\x00\r\x00\n\x00"

// A ctlCaller runs `quorate ctl` against one endpoint.
type ctlCaller struct {
	t     *testing.T
	flags []string
	stdin string
}

// expect requires a success if refusal is empty, and otherwise a failure with that text.
func (c ctlCaller) expect(refusal, line string) {
	c.t.Helper()
	args := slices.Concat([]string{"ctl", "--dial-timeout=1m", "--command-timeout=1m"}, c.flags, strings.Fields(line))
	cmd := exec.Command(fixture.OwnTools(c.t).Ours, args...)
	cmd.Env, cmd.Stdin = harness.CleanEnv(), strings.NewReader(c.stdin)
	if out, err := cmd.CombinedOutput(); (err == nil) != (refusal == "") || !strings.Contains(string(out), refusal) {
		c.t.Errorf("%s, stdin %q: want %q, got %v\n%s", line, c.stdin, refusal, err, out)
	}
}

func (c ctlCaller) reading(stdin string) ctlCaller {
	c.stdin = stdin
	return c
}

func (c ctlCaller) passwordFile(text string) string {
	return " --password-file=" + fixture.WriteFile(c.t, c.t.TempDir()+"/password", text)
}

func ctlOf(t *testing.T, m *harness.Member) ctlCaller {
	return ctlCaller{t: t, flags: []string{"--endpoints=" + m.Endpoint()}}
}

func TestPasswordFilesSetTheShownPassword(t *testing.T) {
	harness.Parallel(t)
	ctl := ctlOf(t, harness.Launch(t, harness.Ours, "--bcrypt-cost=4"))
	for text, cause := range map[string]string{"pw \r\n": "ends with a space", "pw\nold\n": "several lines", "p\xe9": "as UTF-8"} {
		ctl.expect(cause, "auth init"+ctl.passwordFile(text))
	}
	ctl.expect("", "put still open")
	for _, text := range []string{"\ufeffpw\r\n", "pw\n  \n", utf16File} {
		ctl.expect("", "auth init"+ctl.passwordFile(text))
		ctl.reading(text).expect("", "--user=root user list")
		ctl.reading(text).expect("", "--user=root:pw user passwd root --interactive=false")
		ctl.expect("", "--user=root:pw auth disable")
	}

	m := harness.Prepare(t, harness.Ours, "--bcrypt-cost=4", "--auth-init-password-file="+fixture.WriteFile(t, t.TempDir()+"/password", utf16File))
	m.Root = "pw"
	harness.MustStart(t, m)
	ctlOf(t, m).expect("", "--user=root:pw user list")
}

// TestPasswordFilesOfEarlierReleasesLogIn gives root the passwords that release 1.1 took from such files.
func TestPasswordFilesOfEarlierReleasesLogIn(t *testing.T) {
	harness.Parallel(t)
	for _, literal := range []string{"\ufeffpw", "pw\n  ", " pw "} {
		c := harness.LaunchCluster(t, false, []harness.Kind{harness.Ours}, "--bcrypt-cost=4")
		fixture.EnableRoot(t, c, literal)
		ctl := ctlOf(t, c.Members[0])
		ctl.expect("", "auth init"+ctl.passwordFile(literal+"\r\n"))
		ctl.expect("", "cluster status"+ctl.passwordFile(literal+"\r\n"))
		ctl.expect("authentication failed", "auth init"+ctl.passwordFile("pw\n"))
		if strings.HasPrefix(literal, "\ufeff") {
			ctl.reading(literal+"\r\n").expect("", "--user=root user list")
		}
	}
}

// launchWithCertificates starts a member with authentication on, and returns its URL with TLS.
func launchWithCertificates(t *testing.T) (*harness.Cluster, *testcert.Dir, string) {
	s, flags := testcert.ForUsers(t)
	c, url := harness.NewCluster(t, false, []harness.Kind{harness.Ours}, flags...), fixture.LocalURL("https", harness.FreePort())
	m := c.Members[0]
	m.Flags = append(m.Flags, "--listen-client-urls="+m.ClientURL()+","+url)
	c.Start(m)
	expect.Succeeds(t)(c.Client().UserAdd(t.Context(), "ann", "of-ann"))
	fixture.EnableRoot(t, c, "of-root")
	return c, s, url
}

func TestUserFlagIsNeverIgnored(t *testing.T) {
	harness.Parallel(t)
	c, s, url := launchWithCertificates(t)
	ctl := ctlOf(t, c.Members[0])
	root, ann := ctl.passwordFile("of-root\n"), ctl.passwordFile("of-ann\n")
	for _, command := range []string{"cluster status", "doctor", "cluster shrink m9"} {
		ctl.expect("authentication failed", "--user=ann "+command+root)
		ctl.expect("another password", "--user=ann:of-ann "+command+root)
	}
	ctl.expect("", "--user=ann cluster status"+ann)
	ctl.expect("", "--user=root:of-root cluster status"+root)
	ctl.expect("is for root", "--user=ann auth init"+root)
	token := "e30." + base64.RawURLEncoding.EncodeToString([]byte(`{"username":"root"}`)) + ".x"
	ctl.expect(`belongs to "root"`, "--user=ann:of-ann get k --auth-jwt-token="+token)

	// An empty password must not fall back on the certificate of another user.
	ctl.flags = append(s.CtlFlags("cn-root"), "--endpoints="+url)
	ctl.expect("authentication failed", "--user=ann: user list")
	ctl.expect("", "--user=root: user list")
}

// TestProxyCertificateIsNoLogin calls through the gRPC proxies of both products, whose certificate has no name.
func TestProxyCertificateIsNoLogin(t *testing.T) {
	harness.Parallel(t)
	c, s, url := launchWithCertificates(t)
	lease := expect.ResultOf(c.Client().Grant(t.Context(), 600))(t)
	for _, binary := range fixture.ServerBinaries(t) {
		proxy := fixture.StartProxy(t, binary, []string{url}, s.CtlFlags("cn-")...)
		conn := proxy.Dial()
		_, txn := pb.NewKVClient(conn).Txn(t.Context(), &pb.TxnRequest{})
		_, grant := pb.NewLeaseClient(conn).LeaseGrant(t.Context(), &pb.LeaseGrantRequest{TTL: 600})
		_, revoke := pb.NewLeaseClient(conn).LeaseRevoke(t.Context(), &pb.LeaseRevokeRequest{ID: int64(lease.ID)})
		for _, err := range []error{txn, grant, revoke} {
			if !strings.Contains(harness.Error(err), noUser) {
				t.Errorf("%s: %v", binary, err)
			}
		}
		ctl := ctlCaller{t: t, flags: []string{"--endpoints=" + proxy.Address}}
		ctl.expect("", "--user=root:of-root put k v")
		// etcd's proxy renews a lease without its client's token.
		ctl.expect("", fmt.Sprintf("--user=root:of-root lease keep-alive --once %x", lease.ID))
		expect.Eventually(t, "the proxy reports that it is healthy", func() bool {
			response := expect.ResultOf(http.Get("http://" + proxy.Address + "/health"))(t)
			defer response.Body.Close()
			return strings.Contains(string(expect.ResultOf(io.ReadAll(response.Body))(t)), `"health":"true"`)
		})
	}
}
