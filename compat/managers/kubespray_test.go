//go:build soak

package managers

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/testcert"
)

// TestReplayOfKubespray swaps the binary in a cluster of etcd, removes and adds a member, and recovers from a lost quorum.
// It uses the product's own etcdctl, as kubespray does.
func TestReplayOfKubespray(t *testing.T) {
	harness.Parallel(t)
	replay(t, func(t *testing.T, kind harness.Kind) {
		k := kubespray{site: &site{t: t, kind: harness.Real, files: testcert.NewDir(t)}, etcdctl: etcdctlOf(t, kind)}
		a, b, c := k.node("etcd1"), k.node("etcd2"), k.node("etcd3")
		k.hosts = []*node{a, b, c}
		for _, n := range k.hosts {
			k.start(n, "new")
		}
		k.expectCluster(k.hosts...)

		for _, n := range k.hosts {
			harness.MustStop(t, n.Member)
			n.Kind = kind
			k.start(n, "existing")
			k.awaitHealth(n)
		}
		k.expectCluster(k.hosts...)

		k.removeHost(c)
		k.expectCluster(a, b)
		k.addHost(c)
		k.expectCluster(a, b, c)

		b.Kill()
		c.Kill()
		k.recoverQuorum(a)
		k.expectCluster(a)
		k.addHost(b)
		k.expectCluster(a, b)
	})
}

func etcdctlOf(t *testing.T, kind harness.Kind) string {
	if kind == harness.Real {
		return fixture.OwnTools(t).Etcdctl
	}
	link := filepath.Join(t.TempDir(), "etcdctl")
	expect.Succeeds(t)(nil, os.Symlink(fixture.OwnTools(t).Ours, link))
	return link
}

type kubespray struct {
	*site
	etcdctl string
	hosts   []*node
}

// start runs a member with the variables of /etc/etcd.env.
func (k *kubespray) start(n *node, state string) {
	var initial []string
	for _, host := range k.hosts {
		initial = append(initial, host.Name+"="+host.peerURL)
	}
	n.Env = append(k.ctlEnv(n), "ETCD_NAME="+n.Name, "ETCD_DATA_DIR="+n.Dir,
		"ETCD_LISTEN_CLIENT_URLS="+n.clientURL, "ETCD_ADVERTISE_CLIENT_URLS="+n.clientURL,
		"ETCD_LISTEN_PEER_URLS="+n.peerURL, "ETCD_INITIAL_ADVERTISE_PEER_URLS="+n.peerURL,
		"ETCD_INITIAL_CLUSTER="+strings.Join(initial, ","), "ETCD_INITIAL_CLUSTER_STATE="+state, "ETCD_INITIAL_CLUSTER_TOKEN=k8s_etcd",
		fmt.Sprint("ETCD_ELECTION_TIMEOUT=", milliseconds(5000)), fmt.Sprint("ETCD_HEARTBEAT_INTERVAL=", milliseconds(250)),
		"ETCD_METRICS=basic", "ETCD_PROXY=off", "ETCD_AUTO_COMPACTION_RETENTION=8", "ETCD_SNAPSHOT_COUNT=100000", "ETCD_LOG_LEVEL=info",
		"ETCD_QUOTA_BACKEND_BYTES=2147483648", "ETCD_MAX_REQUEST_BYTES=1572864", "ETCD_MAX_SNAPSHOTS=5", "ETCD_MAX_WALS=5",
		"ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK=True", "ETCD_EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL=5s")
	for _, prefix := range []string{"ETCD_", "ETCD_PEER_"} {
		n.Env = append(n.Env, prefix+"TRUSTED_CA_FILE="+k.files.Path("ca.pem"),
			prefix+"CERT_FILE="+k.files.Path("good.pem"), prefix+"KEY_FILE="+k.files.Path("good-key.pem"))
	}
	// Ansible writes booleans with a capital letter, unless the template lowers them.
	n.Env = append(n.Env, "ETCD_CLIENT_CERT_AUTH=true", "ETCD_PEER_CLIENT_CERT_AUTH=True")
	k.spawn(n)
}

func (k *kubespray) ctlEnv(endpoints ...*node) []string {
	var urls []string
	for _, n := range endpoints {
		urls = append(urls, n.clientURL)
	}
	return []string{"ETCDCTL_API=3", "ETCDCTL_ENDPOINTS=" + strings.Join(urls, ","), "ETCDCTL_CACERT=" + k.files.Path("ca.pem"),
		"ETCDCTL_CERT=" + k.files.Path("good.pem"), "ETCDCTL_KEY=" + k.files.Path("good-key.pem")}
}

func (k *kubespray) ctl(args ...string) (stdout, stderr string, err error) {
	return k.run(k.ctlEnv(k.hosts...), k.etcdctl, args...)
}

func (k *kubespray) retryCtl(args ...string) (stdout string) {
	k.t.Helper()
	k.retry("etcdctl succeeds", func(context.Context) (err error) {
		stdout, _, err = k.ctl(args...)
		return err
	})
	return stdout
}

func (k *kubespray) awaitHealth(n *node) {
	k.retry(n.Name+" is healthy", func(context.Context) error {
		if answer := testcert.FetchTLS(n.clientURL+"/health", k.files.Config("good")); !strings.Contains(answer, " 200 ") {
			return fmt.Errorf("/health: %s", answer)
		}
		return nil
	})
	k.retryCtl("endpoint", "--cluster", "status")
	k.retryCtl("endpoint", "--cluster", "health")
}

func (k *kubespray) removeHost(n *node) {
	var list struct{ Members []*pb.Member }
	expect.Succeeds(k.t)(nil, json.Unmarshal([]byte(k.retryCtl("member", "list", "-w", "json")), &list))
	i := slices.IndexFunc(list.Members, func(m *pb.Member) bool { return slices.Contains(m.PeerURLs, n.peerURL) })
	if i < 0 {
		k.t.Fatalf("%s is not among %v", n.peerURL, list.Members)
	}
	k.hosts = slices.DeleteFunc(k.hosts, func(host *node) bool { return host == n })
	k.retryCtl("member", "remove", fmt.Sprintf("%x", list.Members[i].ID))
	k.expectExit(n)
}

// addHost adds a voter with an empty data directory.
func (k *kubespray) addHost(n *node) {
	add := []string{"member", "add", n.Name, "--peer-urls=" + n.peerURL}
	k.retryCtl(add...)
	k.hosts = append(k.hosts, n)
	expect.Succeeds(k.t)(nil, os.RemoveAll(n.Dir))
	k.start(n, "existing")
	k.awaitHealth(n)
	// The playbook takes this error for success.
	k.retry("a repeated `member add` is recognized", func(context.Context) error {
		if _, stderr, err := k.ctl(add...); err == nil || !strings.Contains(stderr, "Peer URLs already exists") {
			return fmt.Errorf("it printed %q", stderr)
		}
		return nil
	})
}

// recoverQuorum restores the only surviving member from its own snapshot.
func (k *kubespray) recoverQuorum(n *node) {
	// The playbook counts these lines to decide that the quorum is lost.
	stdout, stderr, _ := k.ctl("endpoint", "health")
	if strings.Contains(stdout, "is healthy") || strings.Count(stderr, "is unhealthy") != len(k.hosts) {
		k.t.Fatalf("`endpoint health` without a quorum printed:\n%s\n%s", stdout, stderr)
	}
	k.hosts = []*node{n}
	file := filepath.Join(k.t.TempDir(), "snapshot.db")
	_, _, err := k.ctl("snapshot", "save", file)
	expect.Succeeds(k.t)(nil, err)
	harness.MustStop(k.t, n.Member)
	expect.Succeeds(k.t)(nil, os.RemoveAll(n.Dir))
	program := k.etcdctl
	if n.Kind == harness.Real {
		program = fixture.OwnTools(k.t).Etcdutl // the playbook's command no longer exists in etcd's own etcdctl
	}
	_, _, err = k.run(k.ctlEnv(n), program, "snapshot", "restore", file, "--name", n.Name, "--initial-cluster", n.Name+"="+n.peerURL,
		"--initial-cluster-token", "k8s_etcd", "--initial-advertise-peer-urls", n.peerURL, "--data-dir", n.Dir)
	expect.Succeeds(k.t)(nil, err)
	k.start(n, "existing")
}
