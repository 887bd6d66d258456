package managers

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/testcert"
)

const (
	// patience ends a step that hangs, or that never succeeds.
	patience = time.Minute
	// attemptMax ends one attempt of a step that the tool repeats.
	attemptMax = 5 * time.Second
)

// A site has the machines of one cluster, and remembers the keys that the cluster has acknowledged.
type site struct {
	t     *testing.T
	kind  harness.Kind
	files *testcert.Dir // nil without TLS
	keys  []string
}

// A node is a machine that runs one member.
type node struct {
	*harness.Member
	clientURL, peerURL string
	client             *clientv3.Client // connects to this member only
}

func (s *site) node(name string) *node {
	m := harness.Prepare(s.t, s.kind)
	m.Name, m.Bare = name, true
	n := &node{Member: m, clientURL: m.ClientURL(), peerURL: m.PeerURL()}
	if s.files != nil {
		n.clientURL, n.peerURL = "https://"+m.Endpoint(), strings.Replace(m.PeerURL(), "http:", "https:", 1)
	}
	return n
}

// spawn starts a member, and gives the node a client without the old one's reconnection delay.
func (s *site) spawn(n *node, flags ...string) {
	s.t.Helper()
	n.Flags = flags
	expect.Succeeds(s.t)(nil, n.Spawn())
	var config *tls.Config
	if s.files != nil {
		config = s.files.Config("good")
	}
	n.client = s.connect(clientv3.Config{Endpoints: []string{n.clientURL}, TLS: config})
}

func (s *site) connect(config clientv3.Config) *clientv3.Client {
	config.Logger = zap.NewNop()
	client := expect.ResultOf(clientv3.New(config))(s.t)
	s.t.Cleanup(func() { _ = client.Close() })
	return client
}

// tlsFlags require certificates on the client port and on the peer port.
func (s *site) tlsFlags() (flags []string) {
	for _, prefix := range []string{"--", "--peer-"} {
		flags = append(flags, prefix+"client-cert-auth=true", prefix+"trusted-ca-file="+s.files.Path("ca.pem"),
			prefix+"cert-file="+s.files.Path("good.pem"), prefix+"key-file="+s.files.Path("good-key.pem"))
	}
	return flags
}

// context is for a request that must succeed at the first attempt.
func (s *site) context() context.Context {
	ctx, cancel := context.WithTimeout(s.t.Context(), patience)
	s.t.Cleanup(cancel)
	return ctx
}

// retry is for a step that the tool repeats until it succeeds.
func (s *site) retry(what string, attempt func(context.Context) error) {
	s.t.Helper()
	expect.Retry(s.t, patience, 100*time.Millisecond, what, func() error {
		ctx, cancel := context.WithTimeout(s.t.Context(), attemptMax)
		defer cancel()
		return attempt(ctx)
	})
}

// run returns the output of a command, and an error if the command has failed.
func (s *site) run(env []string, program string, args ...string) (stdout, stderr string, err error) {
	var out, diagnostics bytes.Buffer
	cmd := exec.CommandContext(s.context(), program, args...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(harness.CleanEnv(), env...), &out, &diagnostics
	if err = cmd.Run(); err != nil {
		err = fmt.Errorf("%s: %w\n%s", cmd, err, &diagnostics)
	}
	return out.String(), diagnostics.String(), err
}

func (s *site) status(n *node) *clientv3.StatusResponse {
	s.t.Helper()
	return expect.ResultOf(n.client.Status(s.context(), n.clientURL))(s.t)
}

// addLearner adds a node to the member list, and returns its ID and its value of --initial-cluster.
func (s *site) addLearner(through, n *node) (id uint64, initial string) {
	s.t.Helper()
	var added *clientv3.MemberAddResponse
	s.retry(n.Name+" is added", func(ctx context.Context) (err error) {
		added, err = through.client.MemberAddAsLearner(ctx, []string{n.peerURL})
		return err
	})
	var entries []string
	for _, m := range added.Members {
		if m.ID == added.Member.ID {
			m.Name = n.Name
		}
		entries = append(entries, m.Name+"="+m.PeerURLs[0])
	}
	return added.Member.ID, strings.Join(entries, ",")
}

func (s *site) promote(through *node, id uint64) {
	s.t.Helper()
	s.retry("the learner is promoted", func(ctx context.Context) error {
		_, err := through.client.MemberPromote(ctx, id)
		return err
	})
}

func (s *site) remove(client *clientv3.Client, id uint64) {
	s.t.Helper()
	s.retry("the member is removed", func(ctx context.Context) error {
		_, err := client.MemberRemove(ctx, id)
		return err
	})
}

// expectExit requires that a removed member exits by itself, and without an error that would make systemd restart it.
func (s *site) expectExit(n *node) {
	s.t.Helper()
	expect.Eventually(s.t, n.Name+" exits", func() bool { return !n.Running() })
	if n.ExitCode() != 0 {
		s.t.Fatalf("the removed member %s ended with %s", n.Name, n.ExitText())
	}
}

// expectCluster requires that exactly these nodes are the voters, and that each serves all acknowledged keys. It first
// writes another key.
func (s *site) expectCluster(nodes ...*node) {
	s.t.Helper()
	key := fmt.Sprintf("/registry/%03d", len(s.keys))
	s.retry("a write succeeds", func(ctx context.Context) error {
		_, err := nodes[0].client.Put(ctx, key, "value")
		return err
	})
	s.keys = append(s.keys, key)
	var want []string
	for _, n := range nodes {
		want = append(want, describe(&pb.Member{Name: n.Name, PeerURLs: []string{n.peerURL}, ClientURLs: []string{n.clientURL}}))
	}
	slices.Sort(want)
	for _, n := range nodes {
		if keys := s.keysOf(n); !slices.Equal(keys, s.keys) {
			s.t.Fatalf("%s has the keys %q, want %q", n.Name, keys, s.keys)
		}
		// A member publishes its name some time after its start.
		s.retry(n.Name+" lists the members", func(ctx context.Context) error {
			list, err := n.client.MemberList(ctx)
			if err != nil {
				return err
			}
			var got []string
			for _, m := range list.Members {
				got = append(got, describe(m))
			}
			if slices.Sort(got); !slices.Equal(got, want) {
				return fmt.Errorf("got %q, want %q", got, want)
			}
			return nil
		})
	}
}

func describe(m *pb.Member) string {
	return fmt.Sprintf("%s %s %s learner=%t", m.Name, m.PeerURLs, m.ClientURLs, m.IsLearner)
}

func (s *site) keysOf(n *node) (keys []string) {
	s.t.Helper()
	var response *clientv3.GetResponse
	s.retry(n.Name+" serves a read", func(ctx context.Context) (err error) {
		response, err = n.client.Get(ctx, "/registry/", clientv3.WithPrefix())
		return err
	})
	for _, kv := range response.Kvs {
		keys = append(keys, string(kv.Key))
	}
	return keys
}

// copyDatabase copies the file of a running member. The file lags behind the WAL, so the copy is repeated until it has
// the member's current revision.
func (s *site) copyDatabase(n *node, to string) {
	s.t.Helper()
	revision := fmt.Sprintf(`"revision":%d,`, s.status(n).Header.Revision)
	s.retry("the database file has "+revision, func(context.Context) error {
		fixture.CopyAll(s.t, harness.DBFile(n.Dir), to)
		out, err := harness.Etcdutl("snapshot", "status", to, "--write-out=json")
		if err == nil && !strings.Contains(out, revision) {
			return fmt.Errorf("its status is %s", out)
		}
		return err
	})
}

// restore makes the data directory of a single member with etcd's own etcdutl, which Talos and RKE2 link as a library.
func (s *site) restore(etcdutl string, n *node, file string, flags ...string) {
	s.t.Helper()
	_, _, err := s.run(nil, etcdutl, append([]string{"snapshot", "restore", file, "--name=" + n.Name, "--data-dir=" + n.Dir,
		"--initial-cluster=" + n.Name + "=" + n.peerURL, "--initial-advertise-peer-urls=" + n.peerURL}, flags...)...)
	expect.Succeeds(s.t)(nil, err)
}
