package examples

import (
	"cmp"
	"context"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/testcert"
)

const (
	leaseTTL = 4 * time.Second
	tokenTTL = 6 * time.Second
	// stepMax is the time after which a job counts as stuck. Only a failure reaches it.
	stepMax      = 2 * time.Minute
	pollInterval = 20 * time.Millisecond
)

// A world is the cluster, and the test's own access to it, which passes through no door.
type world struct {
	t       *testing.T
	cluster *harness.Cluster
	history *history
	secure  []string // the members' addresses for TLS
	scheme  string   // of the programs' endpoints
	env     []string // the settings of every program, except for the endpoints

	clients map[*harness.Member]*clientv3.Client
	healthy atomic.Pointer[harness.Member] // receives the test's requests
}

func mixes() []string {
	otherwise := "QQQ"
	if harness.Full() {
		otherwise = "QQQ,EEE"
	}
	return strings.Split(cmp.Or(os.Getenv("COMPAT_MIX"), otherwise), ",")
}

func newWorld(t *testing.T, mix string, flags ...string) *world {
	var kinds []harness.Kind
	for _, letter := range mix {
		kind, ok := map[rune]harness.Kind{'Q': harness.Ours, 'E': harness.Real}[letter]
		if !ok || len(mix) != 3 {
			t.Fatalf("COMPAT_MIX: %q is not three of the letters Q and E", mix)
		}
		kinds = append(kinds, kind)
	}
	certs := certificates(t)
	certs.Write("jwt", []byte("the key of this test"))
	c := harness.NewCluster(t, false, kinds, append(flags, "--bcrypt-cost=4",
		fmt.Sprintf("--auth-token=jwt,sign-method=HS256,ttl=%s,priv-key=%s", tokenTTL, certs.Path("jwt")),
		"--cert-file="+certs.Path("good.pem"), "--key-file="+certs.Path("good-key.pem"),
		"--trusted-ca-file="+certs.Path("ca.pem"), "--client-cert-auth")...)
	w := &world{t: t, cluster: c, scheme: "https://", history: newHistory(), clients: map[*harness.Member]*clientv3.Client{}}
	for _, m := range c.Members {
		address := fmt.Sprint("127.0.0.1:", harness.FreePort())
		w.secure = append(w.secure, address)
		m.Flags = append([]string{"--listen-client-urls=" + m.ClientURL() + ",https://" + address}, m.Flags...)
	}
	c.Start(c.Members...)

	admin, ok := c.Client(), expect.Succeeds(t)
	ok(admin.RoleAdd(t.Context(), "examples"))
	ok(admin.RoleGrantPermission(t.Context(), "examples", "/examples/", clientv3.GetPrefixRangeEnd("/examples/"),
		clientv3.PermissionType(clientv3.PermReadWrite)))
	ok(admin.UserAdd(t.Context(), "app", "secret"))
	ok(admin.UserGrantRole(t.Context(), "app", "examples"))
	fixture.EnableRoot(t, c, "secret")

	bin := t.TempDir()
	certs.Must(os.Symlink(expect.ResultOf(harness.LoadTools())(t).Ours, filepath.Join(bin, "quorate")))
	w.env = append(harness.CleanEnv(), "PATH="+bin+":"+os.Getenv("PATH"), fmt.Sprint("LEASE_TTL=", leaseTTL.Seconds()),
		"ETCDCTL_USER=app:secret", "ETCDCTL_CACERT="+certs.Path("ca.pem"),
		"ETCDCTL_CERT="+certs.Path("app.pem"), "ETCDCTL_KEY="+certs.Path("app-key.pem"),
		// A program that runs under `ctl lock` must still fence its writes with its own lock.
		"ETCD_LOCK_KEY=/examples/enclosing/1", "ETCD_LOCK_CREATE_REV=1", "ETCD_LOCK_REV=1")

	quickly := grpc.WithConnectParams(grpc.ConnectParams{MinConnectTimeout: 5 * time.Second,
		Backoff: backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1, MaxDelay: 50 * time.Millisecond}})
	for _, m := range c.Members {
		client := expect.ResultOf(clientv3.New(clientv3.Config{Endpoints: []string{m.Endpoint()}, Username: "root",
			Password: m.Root, DialTimeout: stepMax, Logger: zap.NewNop(), DialOptions: []grpc.DialOption{quickly}}))(t)
		t.Cleanup(func() { client.Close() })
		w.clients[m] = client
		go w.history.record(t.Context(), client)
	}
	w.healthy.Store(c.Members[0])
	return w
}

// certificates adds a certificate that every library can present. It has no common name, which the JSON gateway
// rejects, and its key is in PKCS #8, which Java requires.
func certificates(t *testing.T) *testcert.Dir {
	certs := testcert.NewDir(t)
	certs.Issue("app", nil, func(c *x509.Certificate) { c.Subject = pkix.Name{Organization: []string{"examples"}} })
	block, _ := pem.Decode(expect.ResultOf(os.ReadFile(certs.Path("app-key.pem")))(t))
	key := expect.ResultOf(x509.ParseECPrivateKey(block.Bytes))(t)
	der := expect.ResultOf(x509.MarshalPKCS8PrivateKey(key))(t)
	certs.Write("app-key.pem", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
	return certs
}

// avoid directs the test's requests away from a member.
func (w *world) avoid(m *harness.Member) { w.healthy.Store(w.cluster.Others(m)[0]) }

// leader returns the leader as the victim of a fault.
func (w *world) leader() *harness.Member {
	leader := w.cluster.WaitLeader()
	w.avoid(leader)
	return leader
}

type request func(context.Context, *clientv3.Client) error

// once sends a request. If that fails, the request may still take effect.
func (w *world) once(ctx context.Context, send request) error {
	ctx, cancel := context.WithTimeout(ctx, harness.CallMax)
	defer cancel()
	return send(ctx, w.clients[w.healthy.Load()])
}

// retry repeats a request until it succeeds. The cluster always has a quorum, so nothing else is expected.
func (w *world) retry(send request) {
	ctx, cancel := context.WithTimeout(w.t.Context(), stepMax)
	defer cancel()
	for err := w.once(ctx, send); err != nil; err = w.once(ctx, send) {
		if ctx.Err() != nil {
			w.t.Errorf("a request of the test itself keeps failing: %v", err)
			return
		}
		time.Sleep(pollInterval)
	}
}

// sync waits until the history has every change that was made before the call.
func (w *world) sync() (revision int64) {
	w.retry(func(ctx context.Context, client *clientv3.Client) error {
		response, err := client.Get(ctx, "/")
		if err == nil {
			revision = response.Header.Revision
		}
		return err
	})
	w.retry(func(context.Context, *clientv3.Client) error {
		if recorded := w.history.revision(); recorded < revision {
			return fmt.Errorf("the history ends at revision %d of %d", recorded, revision)
		}
		return nil
	})
	return revision
}

func (w *world) do(op clientv3.Op) {
	w.retry(func(ctx context.Context, client *clientv3.Client) error {
		_, err := client.Do(ctx, op)
		return err
	})
}

func (w *world) grant(ttl time.Duration) (lease clientv3.LeaseID) {
	w.retry(func(ctx context.Context, client *clientv3.Client) error {
		response, err := client.Grant(ctx, int64(ttl.Seconds()))
		if err == nil {
			lease = response.ID
		}
		return err
	})
	return lease
}

func (w *world) revoke(lease clientv3.LeaseID) {
	w.retry(func(ctx context.Context, client *clientv3.Client) error {
		if _, err := client.Revoke(ctx, lease); !errors.Is(err, rpctypes.ErrLeaseNotFound) {
			return err
		}
		return nil
	})
}

// revokeUnder revokes the leases of all keys under a prefix.
func (w *world) revokeUnder(prefix string) {
	w.sync()
	for _, kv := range w.history.live(prefix) {
		w.revoke(clientv3.LeaseID(kv.Lease))
	}
}

// compact removes all of the store's history, after the test has recorded it, and waits until each member has done so.
func (w *world) compact() {
	revision := w.sync()
	w.retry(func(ctx context.Context, client *clientv3.Client) error {
		if _, err := client.Compact(ctx, revision); !errors.Is(err, rpctypes.ErrCompacted) {
			return err
		}
		return nil
	})
	for _, client := range w.clients {
		w.retry(func(ctx context.Context, _ *clientv3.Client) error {
			if _, err := client.Get(ctx, "/", clientv3.WithRev(revision-1)); !errors.Is(err, rpctypes.ErrCompacted) {
				return fmt.Errorf("a read before the compaction: %v", err)
			}
			return nil
		})
	}
}

// outlastLease waits until a new lease has expired.
func (w *world) outlastLease() {
	lease := w.grant(leaseTTL)
	w.retry(func(ctx context.Context, client *clientv3.Client) error {
		response, err := client.TimeToLive(ctx, lease)
		if err == nil && response.TTL >= 0 {
			return errors.New("a lease does not expire")
		}
		return err
	})
}

// outlastToken waits until a new token has expired, and with it all tokens that the programs have now.
func (w *world) outlastToken() {
	var token string
	w.retry(func(ctx context.Context, client *clientv3.Client) error {
		response, err := client.Authenticate(ctx, "app", "secret")
		if err == nil {
			token = response.Token
		}
		return err
	})
	kv := pb.NewKVClient(expect.ResultOf(w.healthy.Load().Plain())(w.t))
	w.retry(func(ctx context.Context, _ *clientv3.Client) error {
		_, err := kv.Range(fixture.WithToken(ctx, token), &pb.RangeRequest{Key: []byte("/examples/")})
		if !errors.Is(rpctypes.Error(err), rpctypes.ErrInvalidAuthToken) {
			return fmt.Errorf("a token does not expire: %v", err)
		}
		return nil
	})
}
