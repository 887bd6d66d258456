package managers

import (
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"sigs.k8s.io/yaml"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/testcert"
)

// TestReplayOfRKE2 joins and restarts a server, and then runs `rke2 server --cluster-reset` without and with a snapshot.
func TestReplayOfRKE2(t *testing.T) {
	harness.Parallel(t)
	replay(t, func(t *testing.T, kind harness.Kind) {
		s := rke2{&site{t: t, kind: kind, files: testcert.NewDir(t)}}
		a, b := s.node("a-1f0c9d2e"), s.node("b-77aa01b3")
		s.found(a, false)
		s.expectCluster(a)
		s.join(a, b)
		s.expectCluster(a, b)

		s.readBootstrapData(b)
		harness.MustStop(t, b.Member)
		s.start(b, nil)
		s.expectCluster(a, b)
		snapshot, saved := s.save(a), len(s.keys)

		a.Kill()
		b.Kill()
		s.reset(a, "a-5be4410c")
		expect.Succeeds(t)(nil, os.RemoveAll(b.Dir))
		b.Name = "b-c2d9e6f0"
		s.join(a, b)
		s.expectCluster(a, b)

		a.Kill()
		b.Kill()
		expect.Succeeds(t)(nil, os.Rename(a.Dir, a.Dir+"-old"))
		s.restore(s.etcdutl(), a, snapshot)
		s.keys = s.keys[:saved]
		s.reset(a, "a-903d7a58")
	})
}

type rke2 struct{ *site }

// start writes the configuration and the member's name into the data directory, and starts the member.
func (s rke2) start(n *node, more map[string]any) {
	trust := map[string]any{"cert-file": s.files.Path("good.pem"), "key-file": s.files.Path("good-key.pem"),
		"client-cert-auth": true, "trusted-ca-file": s.files.Path("ca.pem")}
	config := map[string]any{
		"name": n.Name, "data-dir": n.Dir, "listen-peer-urls": n.peerURL,
		"listen-client-urls": n.clientURL, "advertise-client-urls": n.clientURL,
		"listen-client-http-urls":   fixture.LocalURL("https", harness.FreePort()),
		"listen-metrics-urls":       fixture.LocalURL("http", harness.FreePort()),
		"client-transport-security": trust, "peer-transport-security": trust,
		"heartbeat-interval": milliseconds(500), "election-timeout": milliseconds(5000), "snapshot-count": 10000,
		"logger": "zap", "log-outputs": []string{"stderr"},
		"socket-options": map[string]bool{"reuse-address": true, "reuse-port": true},
		// The duration appears in nanoseconds.
		"experimental-watch-progress-notify-interval": 5 * time.Second, "experimental-initial-corrupt-check": true,
	}
	maps.Copy(config, more)
	expect.Succeeds(s.t)(nil, os.MkdirAll(n.Dir, 0o700))
	fixture.WriteFile(s.t, filepath.Join(n.Dir, "name"), n.Name)
	text := expect.ResultOf(yaml.Marshal(config))(s.t)
	s.spawn(n, "--config-file="+fixture.WriteFile(s.t, filepath.Join(n.Dir, "config"), string(text)))
}

func (s rke2) found(n *node, isReset bool) {
	s.start(n, map[string]any{"initial-advertise-peer-urls": n.peerURL, "initial-cluster": n.Name + "=" + n.peerURL,
		"initial-cluster-state": "new", "force-new-cluster": isReset})
}

// join starts a learner without initial-advertise-peer-urls.
func (s rke2) join(through, n *node) {
	id, initial := s.addLearner(through, n)
	s.start(n, map[string]any{"initial-cluster": initial, "initial-cluster-state": "existing"})
	s.promote(through, id)
}

// reset makes a stopped member the only one, under a new name, and then restarts it normally.
func (s rke2) reset(n *node, name string) {
	n.Name = name
	s.found(n, true)
	s.expectCluster(n)
	harness.MustStop(s.t, n.Member)
	s.start(n, nil)
	s.expectCluster(n)
}

func (s rke2) save(n *node) string {
	stream := expect.ResultOf(n.client.Snapshot(s.context()))(s.t)
	defer stream.Close()
	return fixture.WriteFile(s.t, filepath.Join(s.t.TempDir(), "snapshot"), string(expect.ResultOf(io.ReadAll(stream))(s.t)))
}

// etcdutl returns the tool of etcd 3.6, whose libraries RKE2 links.
func (s rke2) etcdutl() string {
	return filepath.Join(filepath.Dir(expect.ResultOf(harness.Etcd36())(s.t)), "etcdutl")
}

// readBootstrapData opens a copy of a running member's database.
func (s rke2) readBootstrapData(n *node) {
	file := filepath.Join(s.t.TempDir(), "db")
	s.copyDatabase(n, file)
	out, _, err := s.run(nil, s.etcdutl(), "hashkv", file)
	served := expect.ResultOf(n.client.HashKV(s.context(), n.clientURL, 0))(s.t)
	if err != nil || !strings.HasPrefix(out, fmt.Sprint(served.Hash, ",")) {
		s.t.Fatalf("etcd 3.6 reads %q, %v; want the hash %d", out, err, served.Hash)
	}
}
