package startup

import (
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/datadir"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/httpcall"
	"quorate/compat/internal/testcert"
)

// preflightInput writes a file of settings, and returns its path.
func preflightInput(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "settings")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// TestPreflightV2API checks a cluster of etcd 3.5 in which one member serves the v2 API, with and without v2 keys.
func TestPreflightV2API(t *testing.T) {
	harness.Parallel(t)
	c := harness.NewCluster(t, false, clusters.Mix("55").Kinds())
	plain, serving := c.Members[0], c.Members[1]
	serving.Flags = append(serving.Flags, "--enable-v2")
	c.Start(c.Members...)
	for _, m := range c.Members {
		awaitFinding(t, "info", "cluster version 3.5", m.Dir)
	}
	awaitFinding(t, "blocked", "serves the v2 API", pidFlag(plain)).has("warning", "two voters")
	preflight(t, endpointsFlag(plain), "--assume-v2-off").has("blocked", "serves the v2 API")
	preflight(t, pidFlag(serving)).has("blocked", "--enable-v2 is set")
	// Without its settings, only the other member is judged.
	if report := preflight(t, serving.Dir).lacksOnlySettings("in-place"); report.contains("warning", "old v2 write") {
		t.Errorf("no v2 write was made, but the report is\n%s", report.text)
	}

	write := func(method string, want int) {
		t.Helper()
		if code, err := httpcall.SendV2(serving, httpcall.V2Call{Method: method, Path: "/v2/keys/a"}); code != want {
			t.Fatal(code, err)
		}
	}
	dropping := []string{serving.Dir, "--", "--v2-deprecation=write-only-drop-data"}
	write("PUT", 201)
	awaitFinding(t, "blocked", "refuses their snapshots", dropping...).is("blocked", "all-stopped")
	write("DELETE", 200)
	preflight(t, dropping...).is("ready", "in-place").has("warning", "old v2 write")

	harness.MustStop(t, serving)
	preflight(t, serving.Dir).lacksOnlySettings("in-place").has("warning", "old v2 write")
	harness.MustStart(t, serving)
	write("PUT", 201)
	harness.MustStop(t, serving)
	preflight(t, dropping...).is("blocked", "all-stopped").has("blocked", "refuses their snapshots")
	harness.MustStop(t, plain)
	preflight(t, dropping...).is("ready", "all-stopped").has("warning", "must not return as etcd")

	c.Start(c.Members...)
	write("DELETE", 200)
	// This request returns once the other member has applied the deletion too.
	fixture.PutKey(t, c.ClientOf(plain), "a", "1")
	serving.Kill()
	preflight(t, pidFlag(plain), "--assume-v2-off").is("unchecked", "in-place").has("unchecked", "does not respond")
	plain.Kill()
	preflight(t, plain.Dir).is("unchecked", "in-place").
		has("unchecked", "may serve the v2 API").has("warning", "does not respond")
	preflight(t, plain.Dir, "--assume-v2-off").lacksOnlySettings("in-place")
}

// TestPreflightDivergedMembers changes a value in the database of one member.
func TestPreflightDivergedMembers(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, clusters.Mix("6EQ").Kinds())
	changed, endpoints := c.Members[1], endpointsFlag(c.Members[0])
	fixture.PutKey(t, c.Client(), "k3", "v") // the key that ChangeValue changes
	c.Settle()
	preflight(t, endpoints).lacksOnlySettings("in-place")
	harness.MustStop(t, changed)
	if err := datadir.ChangeValue(filepath.Join(changed.Dir, "member/snap/db")); err != nil {
		t.Fatal(err)
	}
	harness.MustStart(t, changed)
	awaitFinding(t, "blocked", "different data", endpoints)
}

// TestPreflightWithoutRoot logs in as a user who may see the members' status, but not the hashes of their data.
func TestPreflightWithoutRoot(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, clusters.Mix("EQ").Kinds(), "--bcrypt-cost=4")
	if _, err := c.Client().UserAdd(t.Context(), "app", "pw"); err != nil {
		t.Fatal(err)
	}
	fixture.EnableRoot(t, c, "pw")
	c.Settle()
	endpoints := endpointsFlag(c.Members[0])
	report := preflight(t, endpoints, "--user=app:pw").is("unchecked", "in-place").
		has("unchecked", "this user may not compare the data")
	if !strings.Contains(report.text, "--user or ETCDCTL_USER") {
		t.Errorf("the remedy does not say how to log in\n%s", report.text)
	}
	preflight(t, endpoints, "--user=root:pw").lacksOnlySettings("in-place")
}

// TestPreflightStalledDisk stalls a follower of an idle cluster, which goes on reporting its status and its leader.
func TestPreflightStalledDisk(t *testing.T) {
	harness.Parallel(t)
	c := harness.NewCluster(t, false, clusters.Mix("QQQ").Kinds())
	leader, stalled := c.Members[0], c.Members[1]
	disk, err := harness.AttachDisk(stalled, ourBinary(t))
	if err != nil {
		t.Fatal(err)
	}
	c.Start(c.Members...)
	c.MoveLeader(leader)
	finding := fmt.Sprintf("member %x does not apply", c.MustID(stalled))
	if err := disk.SetSyncTime(harness.Stalled); err != nil {
		t.Fatal(err)
	}
	awaitFinding(t, "blocked", finding, endpointsFlag(leader), "--command-timeout=2s")
}

// TestPreflightVariablesThatEtcdIgnores checks variables that etcd ignores, but that Quorate applies.
func TestPreflightVariablesThatEtcdIgnores(t *testing.T) {
	harness.Parallel(t)
	m := harness.Prepare(t, harness.Real)
	m.Env = []string{"ETCD_ENABLE_V2=true", "ETCD_EXPERIMENTAL_PEER_SKIP_CLIENT_SAN_VERIFICATION=true",
		"ETCD_EXPERIMENTAL_MAX_LEARNERS=2"}
	harness.MustStart(t, m)
	awaitFinding(t, "blocked", "ETCD_ENABLE_V2", pidFlag(m)).has("blocked", "SKIP_CLIENT_SAN").
		has("warning", "Quorate applies it: ETCD_EXPERIMENTAL_MAX_LEARNERS")
	harness.MustStop(t, m)
	preflight(t, m.Dir, "--config-file", preflightInput(t, "enable-v2: true\ndata-dir: "+m.Dir)).has("blocked", "enable-v2")

	// On a member that already runs Quorate, the variables are in effect and so are no leftovers.
	m.Kind = harness.Ours
	harness.MustStart(t, m)
	preflight(t, pidFlag(m)).is("ready", "in-place")
}

// TestPreflightPaths checks that the directory which is judged is the one that the member uses.
func TestPreflightPaths(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Real)
	awaitFinding(t, "info", "cluster version 3.7", m.Dir)
	volume := t.TempDir()
	for name, target := range map[string]string{"alias": m.Dir, "absolute": "/data", "relative": "../links/absolute", "loop": "/links/loop"} {
		if err := os.Symlink(target, filepath.Join(volume, name)); err != nil {
			t.Fatal(err)
		}
	}
	preflight(t, filepath.Join(volume, "alias"), pidFlag(m)).is("ready", "in-place")
	preflight(t, volume, pidFlag(m)).is("unchecked", "in-place").has("unchecked", "the settings name")
	other := preflightInput(t, "ETCD_DATA_DIR="+volume)
	preflight(t, m.Dir, "--env-file", other).is("unchecked", "").has("unchecked", "the settings name")
	preflight(t, other).is("unchecked", "").has("unchecked", "is a file")

	pod := func(flags string) preflightReport {
		return preflight(t, "--manifest", preflightInput(t, fmt.Sprintf(`spec:
  containers:
  - command: [etcd, %s]
    volumeMounts: [{name: data, mountPath: /data}, {name: links, mountPath: /links}]
  volumes: [{name: data, hostPath: {path: %q}}, {name: links, hostPath: {path: %q}}]
`, flags, m.Dir, volume)))
	}
	pod("--data-dir=/links/relative").is("ready", "in-place").has("info", m.Dir+": member")
	if report := pod("--data-dir=/links/loop"); report.Verdict == "ready" {
		t.Errorf("a loop of links gave\n%s", report.text)
	}
	for _, flags := range []string{"--data-dir=/data, --wal-dir=/wal", "--data-dir=/elsewhere"} {
		pod(flags).is("unchecked", "").has("unchecked", "no hostPath volume")
	}
}

// TestPreflightFiles checks the syntax of --env-file, and the old names of the trusted CA.
func TestPreflightFiles(t *testing.T) {
	harness.Parallel(t)
	check := func(text string) preflightReport { return preflight(t, "--env-file", preflightInput(t, text)) }
	check("[Member]\nETCD_HEARTBEAT_INTERVAL=\"10\"\"0\"\nDAEMON_ARGS=\"--log-level 'warn'\"\n").has("info", "accepts all")
	check("export ETCD_HEARTBEAT_INTERVAL=x\nETCD_NAME=a\n").is("unchecked", "").has("unchecked", "ignores `export`")
	check("NAME=a\n").is("unchecked", "").has("unchecked", "no ETCD_* variable")

	certs := testcert.NewDir(t)
	for _, prefix := range []string{"ETCD_", "ETCD_PEER_"} {
		old := prefix + "CA_FILE=" + certs.Path("ca.pem") + "\n"
		check(old).is("ready", "").has("warning", prefix+"CA_FILE")
		old += prefix + "CERT_FILE=" + certs.Path("good.pem") + "\n" + prefix + "KEY_FILE=" + certs.Path("good-key.pem") + "\n"
		if report := check(old).has("blocked", prefix+"CA_FILE"); strings.Contains(report.text, "did you mean") {
			t.Errorf("a misleading hint is in\n%s", report.text)
		}
		check(old+prefix+"TRUSTED_CA_FILE="+certs.Path("ca.pem")).is("ready", "")
	}
	file := preflightInput(t, "client-transport-security: {ca-file: a, cert-file: b, key-file: c}\n")
	preflight(t, "--config-file", file).has("blocked", "would not be checked")
}

// TestPreflightNamesUnsupportedCAs checks the warning about a name constraint that only etcd can evaluate.
func TestPreflightNamesUnsupportedCAs(t *testing.T) {
	harness.Parallel(t)
	certs := testcert.NewDir(t)
	spiffe := certs.Authority("spiffe", nil, func(c *x509.Certificate) { c.PermittedURIDomains = []string{"kv.test"} })
	certs.Write("trusted.pem", spiffe.Pem)
	settings := expect.JoinLines([]string{
		"ETCD_LISTEN_CLIENT_URLS=https://127.0.0.1:1", "ETCD_ADVERTISE_CLIENT_URLS=https://127.0.0.1:1",
		"ETCD_CERT_FILE=" + certs.Path("good.pem"), "ETCD_KEY_FILE=" + certs.Path("good-key.pem"),
		"ETCD_TRUSTED_CA_FILE=" + certs.Path("trusted.pem"),
	})
	preflight(t, "--env-file", preflightInput(t, settings)).has("warning", "name constraint on URIs")
}
