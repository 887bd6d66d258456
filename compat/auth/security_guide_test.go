package auth

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/page"
)

// A securityGuide runs the commands of docs/tasks/security.md. Each member's machine is a directory.
type securityGuide struct {
	t       *testing.T
	dir     string
	local   *strings.Replacer // inserts this test's addresses and paths
	prelude string            // the functions and variables of the operator's shell
	members []*harness.Member
	newKeys sync.RWMutex // holds back new connections while a certificate and its key may not match
}

func newSecurityGuide(t *testing.T) *securityGuide {
	tools := fixture.OwnTools(t)
	g := &securityGuide{t: t, dir: t.TempDir()}
	// Like the real rsync, this one renames one complete file after another.
	g.prelude = fmt.Sprintf(`quorate() { %q "$@"; }; etcdctl() { %q "$@"; }
rsync() {
  local file to=${!#}
  to=${to/://}
  for file in "${@:1:$#-1}"; do [[ $file = -* ]] || { cp "$file" "$to.new" && mv "$to.new" "$to${file##*/}"; }; done
}
`, tools.Ours, tools.Etcdctl)
	changes := []string{"/etc/quorate", "etc/quorate", "/var/lib/etcd", "var/lib/etcd"}
	for i := 1; i <= 4; i++ {
		m := harness.Prepare(t, harness.Ours)
		m.Name = fmt.Sprint("m", i)
		g.members = append(g.members, m)
		g.run("mkdir -p " + m.Name + "/etc/quorate")
		changes = append(changes, fmt.Sprintf("10.0.0.%d:2379", i), m.Endpoint(),
			fmt.Sprint("10.0.0.", i), fmt.Sprint(m.Endpoint(), ":", fixture.PortOf(m.PeerURL())))
	}
	g.local = strings.NewReplacer(append(changes, "\\\n", "")...)
	return g
}

// blocks returns the commands under a heading, by code block.
func (g *securityGuide) blocks(heading string) (blocks [][]string) {
	for _, block := range page.Blocks(g.t, "tasks/security.md") {
		if block.Heading == heading {
			blocks = append(blocks, expect.SplitLines(g.local.Replace(strings.TrimSpace(block.Text))))
		}
	}
	if len(blocks) == 0 {
		g.t.Fatalf("the manual has no commands under %q", heading)
	}
	return blocks
}

func (g *securityGuide) try(command string) (string, error) {
	shell := exec.CommandContext(g.t.Context(), "bash", "-ec", g.prelude+command)
	shell.Dir, shell.Env = g.dir, append(harness.CleanEnv(), "no_proxy=*", "ETCDCTL_DIAL_TIMEOUT=1m", "ETCDCTL_COMMAND_TIMEOUT=1m")
	output, err := shell.CombinedOutput()
	return string(output), err
}

// run requires each command to succeed, and returns the output of the last one.
func (g *securityGuide) run(commands ...string) (output string) {
	g.t.Helper()
	for _, command := range commands {
		var err error
		if output, err = g.try(command); err != nil {
			g.t.Fatalf("%s: %v\n%s", command, err, output)
		}
		if strings.HasPrefix(command, "export ") || strings.Contains(command, "() {") {
			g.prelude += command + "\n"
		}
	}
	return output
}

// start runs the manual's command on a member's machine, with the binary of either product.
func (g *securityGuide) start(m *harness.Member, kind harness.Kind) {
	flags := strings.TrimPrefix(g.blocks("Create a secure cluster")[1][0], "quorate")
	m.Kind, m.Bare, m.Bin = kind, true, "bash"
	m.Flags = []string{"-c", `cd "$1" && exec "$0"` + flags, fixture.BinaryOf(g.t, kind), filepath.Join(g.dir, m.Name)}
	expect.Succeeds(g.t)(nil, m.Spawn())
}

// files loads the current certificate, key and CAs of a user or member, such as "users/ann/user".
func (g *securityGuide) files(stem string) *tls.Config {
	stem = filepath.Join(g.dir, "certs", stem)
	pair := expect.ResultOf(tls.LoadX509KeyPair(stem+".crt", stem+".key"))(g.t)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(expect.ResultOf(os.ReadFile(filepath.Join(stem, "../ca.crt")))(g.t))
	// Go would withhold a certificate whose CA the server does not name.
	return &tls.Config{RootCAs: roots, GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		return &pair, nil
	}}
}

// putOnce writes a key on a new connection. Unlike etcd's client, it hides no failure by a retry.
func putOnce(m *harness.Member, config *tls.Config, key string) error {
	conn, err := grpc.NewClient(m.Endpoint(), grpc.WithTransportCredentials(credentials.NewTLS(config)))
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	_, err = pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte(key)})
	return err
}

func (g *securityGuide) awaitServing(members ...*harness.Member) {
	for _, m := range members {
		expect.Eventually(g.t, m.Name+" serves", func() bool { return putOnce(m, g.files("users/root/user"), "k") == nil })
	}
}

// load writes as ann to three members. handOut gives her the current files, and waits until every member has served them.
func (g *securityGuide) load() (handOut, stop func()) {
	var config atomic.Pointer[tls.Config]
	var used [3]atomic.Pointer[tls.Config]
	var writers sync.WaitGroup
	config.Store(g.files("users/ann/user"))
	ctx, cancel := context.WithCancel(g.t.Context())
	for i := range used {
		writers.Go(func() {
			for ctx.Err() == nil {
				current := config.Load()
				g.newKeys.RLock()
				err := putOnce(g.members[i], current, "/app/k")
				g.newKeys.RUnlock()
				if err != nil {
					g.t.Errorf("a request to %s failed: %v", g.members[i].Name, err)
					cancel()
				}
				used[i].Store(current)
			}
		})
	}
	return func() {
		config.Store(g.files("users/ann/user"))
		for i := range used {
			expect.Eventually(g.t, "the load continues", func() bool { return ctx.Err() != nil || used[i].Load() == config.Load() })
		}
	}, func() { cancel(); writers.Wait() }
}

// expectRenewal checks that the members present other certificates after the steps.
func (g *securityGuide) expectRenewal(steps func()) {
	seen := map[string]bool{}
	look := func() {
		for _, m := range g.members[:3] {
			conn := expect.ResultOf(tls.Dial("tcp", m.Endpoint(), g.files("users/root/user")))(g.t)
			seen[conn.ConnectionState().PeerCertificates[0].SerialNumber.String()] = true
			conn.Close()
		}
	}
	look()
	steps()
	if look(); len(seen) != 6 {
		g.t.Errorf("three members presented these serial numbers before and after a renewal: %v", seen)
	}
}

// expectAcceptedByOtherTools uses the files with etcdctl, curl, and the strict modes of OpenSSL and Python.
func (g *securityGuide) expectAcceptedByOtherTools() {
	harness.Need(g.t, "curl", "openssl", "python3")
	verify := "openssl verify -x509_strict -auth_level 2 -CAfile certs/ca.crt "
	g.run("etcdctl user list",
		verify+"-purpose sslserver -verify_ip 127.0.0.1 certs/members/*/member.crt",
		verify+"-purpose sslclient certs/members/*/member.crt certs/users/*/user.crt",
		"! "+verify+"-purpose sslserver certs/users/ann/user.crt",
		"curl -sSf --cacert $ETCDCTL_CACERT --cert $ETCDCTL_CERT --key $ETCDCTL_KEY $ETCDCTL_ENDPOINTS/version",
		`python3 -c 'import ssl, sys, urllib.request
context = ssl.create_default_context(cafile=sys.argv[1])
context.verify_flags |= ssl.VERIFY_X509_STRICT
context.load_cert_chain(*sys.argv[2:4])
urllib.request.urlopen(sys.argv[4], context=context)' $ETCDCTL_CACERT $ETCDCTL_CERT $ETCDCTL_KEY $ETCDCTL_ENDPOINTS/version`)
}

// expectGuarded checks that a user is confined to her keys, and that only members can use the peer port.
func (g *securityGuide) expectGuarded(m *harness.Member) {
	ann, member := g.files("users/ann/user"), g.files("members/m2/member")
	for _, config := range []*tls.Config{ann, member} {
		if err := putOnce(m, config, "/other"); !strings.Contains(fmt.Sprint(err), "permission denied") {
			g.t.Errorf("%s: a write without permission: %v", m.Name, err)
		}
	}
	// etcd's peer port offers HTTP/2 without serving it, so this client uses HTTP/1.1.
	get := func(url string, config *tls.Config) error {
		client := http.Client{Timeout: time.Minute, Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}
		response, err := client.Get(strings.Replace(url, "http", "https", 1) + "/version")
		if err != nil {
			return err
		}
		return response.Body.Close()
	}
	if err := get(m.PeerURL(), member); err != nil {
		g.t.Errorf("%s: the peer port rejects a member: %v", m.Name, err)
	}
	if get(m.PeerURL(), ann) == nil || get(m.PeerURL(), g.files("users/proxy/user")) == nil {
		g.t.Errorf("%s: the peer port serves a user", m.Name)
	}
	if get(m.ClientURL(), &tls.Config{RootCAs: ann.RootCAs}) == nil {
		g.t.Errorf("%s serves a client without a certificate", m.Name)
	}
}

// TestSecurityGuideCommandsWork follows the manual from nothing to a secure cluster, renews its certificates and replaces
// its CA under load, adds a member, and runs etcd on that member's files.
func TestSecurityGuideCommandsWork(t *testing.T) {
	harness.Parallel(t)
	g := newSecurityGuide(t)
	create := g.blocks("Create a secure cluster")
	if len(create) != 3 || len(create[0])+len(create[2]) > 5 {
		t.Fatalf("a secure cluster takes more than five commands besides the start: %q", create)
	}
	g.run(create[0]...)
	for _, m := range g.members[:3] {
		g.start(m, harness.Ours)
	}
	g.awaitServing(g.members[:3]...)
	g.run(create[2]...)
	g.run(slices.Concat(g.blocks("Add a user")...)...)
	g.awaitServing(g.members[:3]...) // a write shows that a member has applied ann's permission
	g.expectGuarded(g.members[0])
	g.expectAcceptedByOtherTools()

	old, oldMember := g.files("users/ann/user"), g.files("members/m1/member")
	handOut, stop := g.load()
	defer stop()
	for _, commands := range [][]string{g.blocks("Renew certificates")[0], g.blocks("Replace the CA")[0]} {
		g.expectRenewal(func() {
			for _, command := range commands {
				func() {
					if strings.Contains(command, "cert renew") && strings.Contains(strings.Join(commands, "\n"), "add-ca") {
						g.newKeys.Lock()
						defer g.newKeys.Unlock()
					}
					g.run(command)
				}()
				handOut()
			}
		})
	}
	stop()
	publicKey := func(config *tls.Config) []byte {
		return expect.ResultOf(config.GetClientCertificate(nil))(t).Leaf.RawSubjectPublicKeyInfo
	}
	if slices.Equal(publicKey(oldMember), publicKey(g.files("members/m1/member"))) {
		t.Error("the new CA has signed an old key")
	}
	old.RootCAs = g.files("users/ann/user").RootCAs
	for _, m := range g.members[:3] {
		if putOnce(m, old, "/app/k") == nil {
			t.Errorf("%s still accepts a certificate of the old CA", m.Name)
		}
	}

	// The new member also makes the others open and accept peer connections with their new files.
	g.run(slices.Concat(g.blocks("Add a member")...)...)
	added := g.members[3]
	g.run("rsync certs/members/m4/* m4:etc/quorate/", "export ETCDCTL_ENDPOINTS=https://"+added.Endpoint())
	g.start(added, harness.Ours)
	g.awaitServing(added)
	g.run("quorate ctl user delete quorate-member")
	added.Kill()
	g.start(added, harness.Real)
	g.awaitServing(added)
	g.expectGuarded(added)
	g.expectAcceptedByOtherTools()
}

// TestGeneratedFilesFoundNoSecondCluster starts two members on empty disks while the third is down, and then rescues the
// third. The two must wait, and then serve the rescued data.
func TestGeneratedFilesFoundNoSecondCluster(t *testing.T) {
	harness.Parallel(t)
	g := newSecurityGuide(t)
	create, members := g.blocks("Create a secure cluster"), g.members[:3]
	g.run(create[0]...)
	for _, m := range members {
		g.run(`printf 'heartbeat-interval: 50\nelection-timeout: 500\n' >> ` + m.Name + "/etc/quorate/config.yaml")
		g.start(m, harness.Ours)
	}
	g.awaitServing(members...)
	g.run(slices.Concat(create[2], g.blocks("Add a member")[0], []string{"quorate ctl put kept yes"})...)
	for _, m := range members {
		m.Kill()
	}
	g.run("mv m1/var/lib/etcd old; rm -r m2/var m3/var")
	for _, m := range members[1:] {
		g.start(m, harness.Ours)
	}
	for _, m := range members[1:] {
		expect.Eventually(t, m.Name+" waits", func() bool { return strings.Contains(m.LastLog(), "cannot reach m1") })
	}
	g.run("quorate utl rescue old --output-dir m1/var/lib/etcd --name m1 --initial-advertise-peer-urls " +
		strings.Replace(members[0].PeerURL(), "http", "https", 1))
	g.start(members[0], harness.Ours)
	g.awaitServing(members...)
	for _, m := range members {
		if got := g.run("ETCDCTL_ENDPOINTS=https://" + m.Endpoint() + " quorate ctl get kept"); got != "kept\nyes\n" {
			t.Errorf("%s has %q", m.Name, got)
		}
	}
}
