package managers

import (
	"context"
	"crypto/x509"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/testcert"
)

// TestReplayOfTalos lets nodes join, reboot, leave and lose their disk, and recovers the cluster from a copy of a
// database file.
func TestReplayOfTalos(t *testing.T) {
	harness.Parallel(t)
	replay(t, func(t *testing.T, kind harness.Kind) {
		s := talos{&site{t: t, kind: kind, files: talosCertificates(t)}}
		a, b, c := s.node("talos-a"), s.node("talos-b"), s.node("talos-c")
		s.start(a, "--initial-cluster-state=new", "--initial-cluster="+a.Name+"="+a.peerURL)
		s.expectCluster(a)
		s.join(a, b)
		s.expectCluster(a, b)
		s.join(a, c)
		s.expectCluster(a, b, c)

		// A node with data gets no list of members.
		harness.MustStop(t, b.Member)
		s.start(b)
		s.expectCluster(a, b, c)

		s.leave(c)
		s.expectCluster(a, b)
		s.join(a, c)
		s.expectCluster(a, b, c)

		c.Kill()
		s.wipe(c)
		s.join(a, c)
		s.expectCluster(a, b, c)

		// This is `talosctl cp`, and then `talosctl bootstrap --recover-from --recover-skip-hash-check`.
		b.Kill()
		c.Kill()
		file := filepath.Join(t.TempDir(), "db")
		s.copyDatabase(a, file)
		a.Kill()
		for _, n := range []*node{a, b, c} {
			s.wipe(n)
		}
		s.restore(fixture.OwnTools(t).Etcdutl, a, file, "--skip-hash-check")
		s.start(a)
		s.expectCluster(a)
		s.join(a, b)
		s.expectCluster(a, b)
	})
}

// talosCertificates have keys on P-256, and signatures with SHA-512.
func talosCertificates(t *testing.T) *testcert.Dir {
	sha512 := func(c *x509.Certificate) { c.SignatureAlgorithm = x509.ECDSAWithSHA512 }
	files := testcert.NewDir(t)
	files.Root = files.Authority("etcd", nil, sha512)
	files.Write("ca.pem", files.Root.Pem)
	files.Issue("good", nil, sha512)
	return files
}

type talos struct{ *site }

func (s talos) start(n *node, flags ...string) {
	expect.Succeeds(s.t)(nil, os.MkdirAll(n.Dir, 0o700))
	s.spawn(n, append(append(s.tlsFlags(), flags...), "--name="+n.Name, "--data-dir="+n.Dir,
		"--listen-client-urls="+n.clientURL, "--advertise-client-urls="+n.clientURL,
		"--listen-peer-urls="+n.peerURL, "--initial-advertise-peer-urls="+n.peerURL,
		"--listen-client-http-urls="+fixture.LocalURL("https", harness.FreePort()),
		"--auto-tls=false", "--peer-auto-tls=false", "--tls-min-version=TLS1.3", "--watch-progress-notify-interval=5s",
		"--feature-gates=InitialCorruptCheck=true", "--feature-gates=CompactHashCheck=true")...)
}

// join adds an empty node as a learner, after removing a member of the same name.
func (s talos) join(through, n *node) {
	s.retry("no member is named "+n.Name, func(ctx context.Context) error {
		ctx = clientv3.WithRequireLeader(ctx)
		list, err := through.client.MemberList(ctx)
		if err != nil {
			return err
		}
		if i := slices.IndexFunc(list.Members, func(m *pb.Member) bool { return m.Name == n.Name }); i >= 0 {
			_, err = through.client.MemberRemove(ctx, list.Members[i].ID)
		}
		return err
	})
	id, initial := s.addLearner(through, n)
	s.start(n, "--initial-cluster-state=existing", "--initial-cluster="+initial)
	s.promote(through, id)
}

// leave removes a member through its own port. Talos gives up at any error other than those named here.
func (s talos) leave(n *node) {
	id := expect.ResultOf(n.client.AlarmList(s.context()))(s.t).Header.MemberId
	s.retry(n.Name+" leaves", func(context.Context) error {
		_, err := n.client.MemberRemove(s.context(), id)
		if errors.Is(err, rpctypes.ErrUnhealthy) || errors.Is(err, rpctypes.ErrStopped) {
			return err
		}
		if err != nil && !errors.Is(err, rpctypes.ErrMemberNotFound) {
			s.t.Fatalf("Talos would give up leaving: %v", err)
		}
		return nil
	})
	s.expectExit(n)
	s.wipe(n)
}

func (s talos) wipe(n *node) { expect.Succeeds(s.t)(nil, os.RemoveAll(n.Dir)) }
