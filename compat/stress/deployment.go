package stress

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"quorate/compat/harness"
)

const (
	defaultSize = 3
	quotaBytes  = 24 << 20
	memoryLimit = "256MiB"
	appUser     = "app" // also the name of its role
	rootUser    = "root"
	password    = "stress"
	proxyName   = "the proxy"
)

// A deployment is one cluster with everything that the settings ask for. With TLS each member also
// has a plain client port, which only the harness uses.
type deployment struct {
	*harness.Cluster
	settings  settings
	program   string
	disks     map[*harness.Member]*harness.Disk
	urls      map[*harness.Member]string // for the clients under test
	auditLogs []string
	tlsConfig *tls.Config
	certFile  string
	keyFile   string
	spare     *harness.Member  // a machine that is a member only while an operator has added it
	replica   *harness.Member  // the spare machine, if it runs as a replica
	proxy     *harness.Member  // a process only, not a member of the cluster
	store     *harness.S3Proxy // the store of the backup, if there is one

	joinsItself   bool  // the members run with --auto-join
	firstRevision int64 // after a restore, which compacts all earlier revisions
}

// isQuorate is false for both kinds if etcd runs in Quorate's place.
func isQuorate(product harness.Kind) bool {
	return product != harness.Real && os.Getenv("COMPAT_REAL_TWICE") == ""
}

// deploy starts the members and does not wait for them.
func deploy(t testing.TB, product harness.Kind, s settings, flags ...string) *deployment {
	t.Helper()
	tools, err := harness.LoadTools()
	must(t, err)
	s.size = cmp.Or(s.size, defaultSize)
	products := slices.Repeat([]harness.Kind{product}, s.size+1)
	if s.mixed {
		products[s.size-1] = harness.Real
	}
	programs := map[harness.Kind]string{harness.Real: tools.Etcd, harness.Ours: tools.Ours}
	if product == harness.Released {
		programs[product], err = harness.ReleasedBinary()
		must(t, err)
	}
	d := &deployment{
		Cluster: harness.NewCluster(t, true, products), settings: s, program: programs[product],
		disks: map[*harness.Member]*harness.Disk{}, urls: map[*harness.Member]string{},
	}
	flags = append(flags, d.commonFlags(t, product)...)
	for _, m := range d.Members {
		m.Flags = slices.Clone(flags)
		m.Env = append(m.Env, "ETCD_VERIFY=") // etcd's internal checks would slow the baseline
		d.urls[m] = m.ClientURL()
		d.disks[m], err = harness.AttachDisk(m, programs[m.Kind])
		must(t, err)
	}
	if s.guards && isQuorate(product) {
		d.enableGuards(t)
	}
	if s.autoJoin && isQuorate(product) {
		d.enableAutoJoin(t)
	}
	if s.backup && isQuorate(product) {
		d.enableBackup(t)
	}
	if s.tls {
		d.enableTLS(t)
	}
	// The spare machine has got the same settings, but does not found the cluster.
	d.Members, d.spare = d.Members[:s.size:s.size], d.Members[s.size]
	d.spare.Initial = initialCluster(d.machines())
	for _, m := range d.Members {
		m.Initial = initialCluster(d.Members)
		must(t, m.Spawn())
	}
	t.Cleanup(func() { d.keepLogsIfFailed(t) })
	return d
}

// keepLogsIfFailed copies the logs out of the test's directory. A seed does not repeat the timing, so they may be the only
// evidence of a failure.
func (d *deployment) keepLogsIfFailed(t testing.TB) {
	if !t.Failed() {
		return
	}
	directory, err := os.MkdirTemp("", "stress-logs-")
	must(t, err)
	for _, m := range d.machines() {
		must(t, os.WriteFile(filepath.Join(directory, m.Name+".log"), []byte(m.Log()), 0o600))
	}
	t.Logf("the logs of the members are in %s", directory)
}

// complete waits for the members, and then adds the users and the proxy.
func (d *deployment) complete(t testing.TB) {
	t.Helper()
	for _, m := range d.Members {
		mustEventually(t, func(context.Context) error { return m.WaitReady(requestTimeout) })
	}
	if d.settings.tokens != "" {
		d.enableUsers(t)
	}
	if d.settings.proxy {
		d.startProxy(t, d.Members[0].Kind)
	}
}

// machines lists the members and the spare machine.
func (d *deployment) machines() []*harness.Member { return append(slices.Clone(d.Members), d.spare) }

func initialCluster(members []*harness.Member) string {
	var pairs []string
	for _, m := range members {
		pairs = append(pairs, m.Name+"="+m.AdvertisedPeerURL())
	}
	return strings.Join(pairs, ",")
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// mustEventually retries a step of the setup, which an election on a busy machine may interrupt.
func mustEventually(t testing.TB, step func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
	defer cancel()
	must(t, retry(ctx, step))
}

func (d *deployment) quota() int64 {
	if d.settings.bulk {
		return bulkQuotaBytes
	}
	return quotaBytes
}

func (d *deployment) commonFlags(t testing.TB, product harness.Kind) []string {
	flags := []string{fmt.Sprint("--quota-backend-bytes=", d.quota()), "--bcrypt-cost=4"}
	if d.settings.tokens == "jwt" {
		secret := filepath.Join(t.TempDir(), "secret")
		must(t, os.WriteFile(secret, []byte(strings.Repeat(password, 8)), 0o600))
		flags = append(flags, "--auth-token=jwt,sign-method=HS256,priv-key="+secret)
	}
	if d.settings.shortLog {
		flags = append(flags, "--snapshot-count=100", "--snapshot-catchup-entries=50")
	}
	if d.settings.memoryLimit && isQuorate(product) {
		flags = append(flags, "--memory-limit="+memoryLimit)
	}
	return flags
}

func (d *deployment) enableTLS(t testing.TB) {
	info, err := transport.SelfCert(zap.NewNop(), t.TempDir(), []string{"127.0.0.1:0"}, 1)
	must(t, err)
	d.certFile, d.keyFile = info.CertFile, info.KeyFile
	d.tlsConfig, err = transport.TLSInfo{TrustedCAFile: d.certFile}.ClientConfig()
	must(t, err)
	secure := func(url string) string { return strings.Replace(url, "http:", "https:", 1) }
	for _, m := range d.Members {
		d.urls[m] = fmt.Sprint("https://127.0.0.1:", harness.FreePort())
		m.Advertise = secure(m.Advertise)
		m.Flags = append(m.Flags, "--cert-file="+d.certFile, "--key-file="+d.keyFile,
			"--listen-client-urls="+m.ClientURL()+","+d.urls[m],
			"--peer-auto-tls", "--listen-peer-urls="+secure(m.PeerURL()))
	}
}

func (d *deployment) enableUsers(t testing.TB) {
	client := d.Client()
	defer client.Close()
	readWrite := clientv3.PermissionType(clientv3.PermReadWrite)
	mustEventually(t, func(ctx context.Context) error {
		for _, name := range []string{rootUser, appUser, noisyUser} {
			// These two calls fail if an earlier attempt has succeeded. Other failures show in the next step.
			_, _ = client.UserAdd(ctx, name, password)
			_, _ = client.RoleAdd(ctx, name)
			if _, err := client.UserGrantRole(ctx, name, name); err != nil {
				return err
			}
		}
		if _, err := client.UserGrantRole(ctx, noisyUser, appUser); err != nil {
			return err
		}
		_, err := client.RoleGrantPermission(ctx, appUser, "a", "z", readWrite)
		return err
	})
	mustEventually(t, func(ctx context.Context) error {
		_, err := client.AuthEnable(ctx)
		return ignore(err, rpctypes.ErrUserEmpty) // an earlier attempt has succeeded
	})
	for _, m := range d.machines() {
		m.Root = password
		m.Reconnect()
	}
	d.Settle()
}

func (d *deployment) startProxy(t testing.TB, product harness.Kind) {
	d.proxy = harness.Prepare(t, product)
	d.proxy.Name, d.proxy.Bare = proxyName, true
	d.proxy.Flags = []string{"grpc-proxy", "start", "--data-dir=" + d.proxy.Dir,
		"--listen-addr=" + d.proxy.Endpoint(), "--advertise-client-url=" + d.proxy.Endpoint(),
		"--endpoints=" + strings.Join(d.urlsOf(d.Members...), ",")}
	d.urls[d.proxy] = d.proxy.ClientURL()
	if d.settings.tls {
		d.proxy.Flags = append(d.proxy.Flags,
			"--cacert="+d.certFile, "--cert="+d.certFile, "--key="+d.keyFile)
	}
	must(t, d.proxy.Spawn())
}

func (d *deployment) urlsOf(members ...*harness.Member) (urls []string) {
	for _, m := range members {
		urls = append(urls, d.urls[m])
	}
	return urls
}

// connect opens a client with the given user, if there are users. It ends with ctx.
func (d *deployment) connect(ctx context.Context, user string, urls []string,
	options ...grpc.DialOption) (*clientv3.Client, error) {
	// gRPC's default backoff grows with the outage, and would dominate the time to recover.
	reconnect := grpc.WithConnectParams(grpc.ConnectParams{
		Backoff: backoff.Config{
			BaseDelay: 100 * time.Millisecond, Multiplier: 1.6, MaxDelay: 500 * time.Millisecond},
		MinConnectTimeout: 20 * time.Second,
	})
	config := clientv3.Config{
		Context: ctx, Endpoints: urls, DialTimeout: hangTimeout, Logger: zap.NewNop(),
		DialOptions: append(options, reconnect),
	}
	if strings.HasPrefix(urls[0], "https:") {
		config.TLS = d.tlsConfig.Clone()
	}
	if d.settings.tokens != "" {
		config.Username, config.Password = user, password
	}
	client, err := clientv3.New(config)
	if err == nil {
		context.AfterFunc(ctx, func() { client.Close() })
	}
	return client, err
}
