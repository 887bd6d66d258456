package startup

import (
	"bytes"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/datadir"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/httpcall"
	"quorate/compat/internal/testcert"
)

// A preflightReport is the JSON output of `quorate preflight`.
type preflightReport struct {
	Verdict, Procedure string
	Findings           []struct{ Level, Topic, Message, Remedy string }

	t    *testing.T
	text string
}

func ourBinary(t *testing.T) string {
	t.Helper()
	tools, err := harness.LoadTools()
	if err != nil {
		t.Fatal(err)
	}
	return tools.Ours
}

// preflight runs the command, and checks that its exit code matches its verdict and that findings have remedies.
func preflight(t *testing.T, args ...string) preflightReport {
	t.Helper()
	cmd := exec.Command(ourBinary(t), slices.Concat([]string{"preflight", "-w", "json"}, args)...)
	var stderr bytes.Buffer
	cmd.Env, cmd.Stderr = harness.CleanEnv(), &stderr
	out, _ := cmd.Output() // the exit code is checked below
	report := preflightReport{t: t, text: string(out)}
	if err := json.Unmarshal(out, &report); err != nil {
		t.Fatalf("preflight %q: %v\n%s%s", args, err, out, &stderr)
	}
	if code := cmd.ProcessState.ExitCode(); code != slices.Index([]string{"ready", "blocked", "unchecked"}, report.Verdict) {
		t.Fatalf("exit code %d for\n%s", code, out)
	}
	for _, finding := range report.Findings {
		if finding.Level != "info" && finding.Remedy == "" {
			t.Errorf("no remedy for %q", finding.Message)
		}
	}
	return report
}

func (r preflightReport) is(verdict, procedure string) preflightReport {
	r.t.Helper()
	if r.Verdict != verdict || r.Procedure != procedure {
		r.t.Fatalf("expected %s and the procedure %q, but got\n%s", verdict, procedure, r.text)
	}
	return r
}

// lacksOnlySettings requires that the absent settings are all that keeps the verdict from being ready.
func (r preflightReport) lacksOnlySettings(procedure string) preflightReport {
	r.t.Helper()
	for _, finding := range r.Findings {
		if finding.Level == "unchecked" && finding.Topic != "settings" {
			r.t.Fatalf("more than the settings is unchecked in\n%s", r.text)
		}
	}
	return r.is("unchecked", procedure).has("unchecked", "flags and certificates were not checked")
}

func (r preflightReport) contains(level, words string) bool {
	for _, finding := range r.Findings {
		if finding.Level == level && strings.Contains(finding.Message, words) {
			return true
		}
	}
	return false
}

func (r preflightReport) has(level, words string) preflightReport {
	r.t.Helper()
	if !r.contains(level, words) {
		r.t.Fatalf("no finding of level %s has %q in\n%s", level, words, r.text)
	}
	return r
}

// awaitFinding repeats the command until it reports a state that the members reach on their own.
func awaitFinding(t *testing.T, level, words string, args ...string) preflightReport {
	t.Helper()
	for deadline := time.Now().Add(harness.AgreeMax); ; time.Sleep(50 * time.Millisecond) {
		if report := preflight(t, args...); report.contains(level, words) || time.Now().After(deadline) {
			return report.has(level, words)
		}
	}
}

func pidFlag(m *harness.Member) string { return fmt.Sprint("--pid=", m.Pid()) }

func endpointsFlag(m *harness.Member) string { return "--endpoints=" + m.Endpoint() }

// flagsOf returns the arguments that pass a member's flags to preflight.
func flagsOf(m *harness.Member) []string { return append([]string{"--"}, m.Args()...) }

// unchangedBy fails if check changes the contents or the modification time of a file or directory below dir.
func unchangedBy(t *testing.T, dir string, check func()) {
	t.Helper()
	describe := func() string {
		text := datadir.Tree(t, dir)
		err := filepath.Walk(dir, func(path string, info os.FileInfo, err error) error {
			if err == nil {
				text += fmt.Sprintln(path, info.ModTime().UnixNano())
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		return text
	}
	before := describe()
	check()
	if after := describe(); after != before {
		t.Errorf("the directory has changed\n%s", expect.Differences(before, after))
	}
}

// spawnAsOurs starts Quorate on a stopped member's directory, and does not wait for it.
func spawnAsOurs(t *testing.T, m *harness.Member) {
	t.Helper()
	m.Kind = harness.Ours
	if err := m.Spawn(); err != nil {
		t.Fatal(err)
	}
}

// TestPreflightReleases checks a member of each release while it runs and after a crash, and then replaces it.
func TestPreflightReleases(t *testing.T) {
	harness.Parallel(t)
	for letter, version := range map[rune]string{'4': "3.4", '5': "3.5", '6': "3.6", 'E': "3.7", 'Q': "3.7"} {
		t.Run(clusters.KindOf(letter).String(), func(t *testing.T) {
			harness.Parallel(t)
			c := harness.LaunchCluster(t, false, clusters.Mix(letter).Kinds(), "--snapshot-count=20")
			m := c.Members[0]
			awaitFinding(t, "info", "running, cluster version "+version, m.Dir)
			clusters.FillLog(t, c, m, 48)
			preflight(t, pidFlag(m), endpointsFlag(m)).is("ready", "in-place").
				has("info", "running, cluster version "+version).has("info", "reports version "+version)
			if version < "3.6" {
				preflight(t, endpointsFlag(m)).is("unchecked", "in-place").has("unchecked", "v2 keys")
			}

			// A suspended member holds its locks, but writes nothing.
			fixture.SignalMember(t, m, syscall.SIGSTOP)
			unchangedBy(t, m.Dir, func() { preflight(t, pidFlag(m)).is("ready", "in-place").has("info", "running") })
			m.Kill()
			unchangedBy(t, m.Dir, func() {
				preflight(t, flagsOf(m)...).is("ready", "in-place").has("info", "stopped, cluster version "+version)
			})
			preflight(t, endpointsFlag(m)).is("unchecked", "").has("unchecked", "connection refused")
			preflight(t, filepath.Join(m.Dir, "member")).is("unchecked", "")

			m.Kind = harness.Ours
			harness.MustStart(t, m)
			harness.MustStop(t, m)
			datadir.Deleting("member/wal")(t, m.Dir)
			preflight(t, m.Dir).is("blocked", "").has("blocked", "no log")
			spawnAsOurs(t, m)
			fixture.ExpectRefusal(t, m, "the log is missing")
		})
	}
}

// TestPreflightCluster34 follows the procedure for a cluster that Quorate cannot join.
func TestPreflightCluster34(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, clusters.Mix("44").Kinds(), "--strict-reconfig-check=false")
	first, second := c.Members[0], c.Members[1]
	for _, m := range c.Members {
		fixture.WaitLogged(t, m, "enabled capabilities for version 3.4")
	}
	fixture.PutKey(t, c.Client(), "a", "1")
	preflight(t, endpointsFlag(first)).is("blocked", "all-stopped")
	client := c.ClientOf(first)
	learner, err := client.MemberAddAsLearner(t.Context(), []string{fixture.LocalURL("http", harness.FreePort())})
	if err != nil {
		t.Fatal(err)
	}
	preflight(t, pidFlag(first)).has("blocked", "have never started")
	if _, err := client.MemberRemove(t.Context(), learner.Member.ID); err != nil {
		t.Fatal(err)
	}
	fixture.PutKey(t, c.ClientOf(second), "a", "2") // returns once this member has applied the removal too
	harness.MustStop(t, first)
	preflight(t, flagsOf(first)...).is("blocked", "all-stopped").has("blocked", "3.4 or older")
	spawnAsOurs(t, first)
	fixture.ExpectRefusal(t, first, "runs etcd 3.4")

	harness.MustStop(t, second)
	for _, m := range c.Members {
		preflight(t, flagsOf(m)...).is("ready", "all-stopped").has("warning", "waits for them")
		m.Kind = harness.Ours
	}
	c.Start(c.Members...)
}

// TestPreflightV2Keys compares the verdicts on v2 keys with Quorate's start.
func TestPreflightV2Keys(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Draw(t, 1, harness.Real34, harness.Real35)[0], "--enable-v2")
	if code, err := httpcall.SendV2(m, httpcall.V2Call{Method: "PUT", Path: "/v2/keys/a", Form: "value=1"}); code != 201 {
		t.Fatal(code, err)
	}
	check := func() {
		preflight(t, m.Dir).is("blocked", "in-place").has("blocked", "keys of the v2 API (1 key)")
		preflight(t, m.Dir, "--", "--enable-v2").is("ready", "in-place").has("warning", "import the v2 data (1 key)")
		preflight(t, m.Dir, "--", "--v2-deprecation=write-only-drop-data").is("ready", "in-place").
			has("warning", "delete the v2 data (1 key)")
	}
	awaitFinding(t, "info", "cluster version 3.", m.Dir)
	check()
	harness.MustStop(t, m)
	unchangedBy(t, m.Dir, check)

	m.Flags = nil
	spawnAsOurs(t, m)
	fixture.ExpectRefusal(t, m, "keys of the v2 API (1 key)")
	m.Flags = []string{"--enable-v2"}
	harness.MustStart(t, m)
	preflight(t, pidFlag(m)).is("ready", "in-place")
}

// TestPreflightHealth brings a cluster into each state that the endpoints must show.
func TestPreflightHealth(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, clusters.Mix("EEE").Kinds(), "--strict-reconfig-check=false")
	leader := c.WaitLeader(c.Members...)
	follower, client, endpoints := c.Others(leader)[0], c.ClientOf(leader), endpointsFlag(leader)
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	awaitFinding(t, "info", "cluster version 3.7", leader.Dir)
	preflight(t, endpoints).lacksOnlySettings("in-place")
	forced := append(flagsOf(follower), "--force-new-cluster")
	preflight(t, forced...).has("blocked", "removes all other members")

	must(client.MemberAddAsLearner(t.Context(), []string{fixture.LocalURL("http", harness.FreePort())}))
	preflight(t, endpoints).lacksOnlySettings("in-place").has("warning", "has never started")
	if out, err := leader.Etcdctl("downgrade", "enable", "3.6"); err != nil {
		t.Fatal(out, err)
	}
	preflight(t, endpoints).has("warning", "downgrade to 3.6")

	alarm := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: c.MustID(leader), Alarm: pb.AlarmType_NOSPACE}
	must(pb.NewMaintenanceClient(client.ActiveConnection()).Alarm(t.Context(), alarm))
	preflight(t, endpoints).has("warning", "NOSPACE")
	c.Settle()
	harness.MustStop(t, follower)
	preflight(t, endpoints).has("blocked", "("+follower.Name+") does not respond")
	preflight(t, pidFlag(leader)).has("unchecked", "does not respond on its peer port")
	preflight(t, follower.Dir, endpoints).lacksOnlySettings("in-place").has("info", "("+follower.Name+") is stopped")
	preflight(t, forced...).has("blocked", "removes all other members")
	preflight(t, follower.Dir).has("warning", "NOSPACE").has("warning", "downgrade to 3.6")
	must(nil, os.WriteFile(filepath.Join(follower.Dir, "member/snap/db"), bytes.Repeat([]byte("x"), 1<<16), 0o600))
	preflight(t, follower.Dir).is("unchecked", "in-place").has("unchecked", "damaged")

	alarm.Alarm = pb.AlarmType_CORRUPT
	must(pb.NewMaintenanceClient(client.ActiveConnection()).Alarm(t.Context(), alarm))
	preflight(t, endpoints).has("blocked", "CORRUPT")
	c.Others(leader, follower)[0].Kill()
	awaitFinding(t, "blocked", "has no leader", endpoints)
}

// TestPreflightLogin checks a member with authentication, without and with credentials.
func TestPreflightLogin(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Real, "--bcrypt-cost=4")
	for _, line := range []string{"user add root:pw", "auth enable"} {
		if out, err := m.Etcdctl(strings.Fields(line)...); err != nil {
			t.Fatal(out, err)
		}
	}
	preflight(t, endpointsFlag(m), "--user=root:wrong").is("unchecked", "").has("unchecked", "authentication failed")
	preflight(t, endpointsFlag(m), "--user=root:pw").lacksOnlySettings("in-place")
}

// TestPreflightSettings starts Quorate with each set of flags, and expects it to refuse exactly the blocked ones.
func TestPreflightSettings(t *testing.T) {
	harness.Parallel(t)
	certs := testcert.NewDir(t)
	short, err := rsa.GenerateKey(rand.Reader, 1024)
	certs.Must(err)
	certs.Write("short-key.pem", pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(short)}))
	certs.Write("bad.yaml", []byte("heartbeat-interval: 900\n"))
	withTLS := func(key string) []string {
		return []string{"--listen-metrics-urls=" + fixture.LocalURL("https", harness.FreePort()),
			"--cert-file=" + certs.Path("good.pem"), "--key-file=" + certs.Path(key)}
	}
	const cbc = "--cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA"
	for name, one := range map[string]struct {
		flags        []string
		variable     string
		level, words string
	}{
		"second unknown flag":   {flags: []string{"--ca-file", "a", "--peer-ca-file=b"}, level: "blocked", words: "-peer-ca-file"},
		"renamed flag":          {flags: []string{"--experimental-max-learners=2"}, level: "warning", words: "--max-learners"},
		"unsupported flag":      {flags: []string{"--experimental-enable-v2v3=/a"}, level: "blocked", words: "not supported"},
		"shadowed variable":     {variable: "ETCD_NAME=a", level: "blocked", words: "ETCD_NAME and its flag"},
		"unknown variable":      {variable: "ETCD_COLOUR=a", level: "warning", words: "ETCD_COLOUR"},
		"missing log directory": {variable: "ETCD_LOG_OUTPUTS=" + certs.Path("missing/log"), level: "blocked", words: "--log-outputs"},
		"retention":             {variable: "ETCD_AUTO_COMPACTION_RETENTION=x", level: "blocked", words: "CompactionRetention"},
		"file":                  {flags: []string{"--config-file", certs.Path("bad.yaml")}, level: "blocked", words: "election-timeout"},
		"cancelled demand":      {variable: "ETCD_PEER_CLIENT_CERT_AUTH=true", level: "blocked", words: "has no https URL"},
		"demand beside a file":  {flags: []string{"--config-file=/dev/null", "--limits=a"}, level: "blocked", words: "--limits has no effect"},
		"CA beside http":        {variable: "ETCD_TRUSTED_CA_FILE=" + certs.Path("ca.pem"), level: "info", words: "accepts all"},
		"ignored suite":         {flags: []string{cbc}, level: "warning", words: "only TLS 1.3"},
		"no suite":              {flags: []string{cbc, "--tls-max-version=TLS1.2"}, level: "blocked", words: "cipher suites"},
		"good key":              {flags: withTLS("good-key.pem"), level: "info", words: "loads --cert-file"},
		"short key":             {flags: withTLS("short-key.pem"), level: "blocked", words: "private key"},
		"short JWT key": {flags: []string{"--auth-token=jwt,sign-method=RS256,priv-key=" + certs.Path("short-key.pem")},
			level: "blocked", words: "short-key.pem"},
	} {
		t.Run(name, func(t *testing.T) {
			m := harness.Prepare(t, harness.Ours, one.flags...)
			file := filepath.Join(t.TempDir(), "etcd")
			certs.Must(os.WriteFile(file, []byte(one.variable+"\n"), 0o600))
			report := preflight(t, append([]string{"--env-file", file}, flagsOf(m)...)...).has(one.level, one.words)
			m.Env = strings.Fields(one.variable)
			if err := m.Start(); (err != nil) != (report.Verdict == "blocked") {
				t.Errorf("the start gave %v, but the report is\n%s", err, report.text)
			}
		})
	}
}

// TestPreflightPeerCertificates checks the member's own certificate, that of a peer, and that of a client.
func TestPreflightPeerCertificates(t *testing.T) {
	harness.Parallel(t)
	certs := testcert.NewDir(t)
	certs.Issue("unnamed", nil, func(c *x509.Certificate) { c.DNSNames, c.IPAddresses = nil, nil })
	certs.Issue("server", nil, func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth} })
	files := func(prefix, name string) []string {
		return []string{prefix + "cert-file=" + certs.Path(name+".pem"), prefix + "key-file=" + certs.Path(name+"-key.pem"),
			prefix + "trusted-ca-file=" + certs.Path("ca.pem")}
	}
	c := harness.NewCluster(t, false, clusters.Mix("EE").Kinds())
	testcert.Secure(c, files("--peer-", "good")...)
	c.Start(c.Members...)
	first, second := c.Members[0], c.Members[1]
	awaitFinding(t, "info", "cluster version 3.7", first.Dir)
	preflight(t, pidFlag(first)).is("ready", "in-place").has("info", second.Advertise+" runs etcd 3.7")
	preflight(t, slices.Concat(flagsOf(first), files("--peer-", "server"))...).has("blocked", "incompatible key usage")
	stale := "--initial-advertise-peer-urls=https://192.0.2.1:2380" // only compared with the certificate
	preflight(t, append(flagsOf(first), stale)...).is("ready", "in-place")
	// This member trusts its new certificate, but the other member does not.
	renewed := certs.Authority("renewed", nil)
	certs.Issue("renewed", renewed, nil)
	certs.Write("both.pem", slices.Concat(certs.Root.Pem, renewed.Pem))
	rotated := append(files("--peer-", "renewed"), "--peer-trusted-ca-file="+certs.Path("both.pem"))
	preflight(t, slices.Concat(flagsOf(first), rotated)...).has("blocked", "cannot connect to member")
	preflight(t, append(flagsOf(first), "--peer-cert-allowed-cn=nobody")...).has("blocked", "cannot connect to member")
	certs.Issue("policies", nil, testcert.WithCriticalPolicies)
	preflight(t, slices.Concat(flagsOf(first), files("--peer-", "policies"))...).is("ready", "in-place")
	clients := slices.Concat(flagsOf(first), files("--", "good"), []string{"--listen-client-urls=https://" + first.Endpoint()})
	preflight(t, slices.Concat(certs.CtlFlags("good"), clients)...).is("ready", "in-place")
	preflight(t, slices.Concat(certs.CtlFlags("server"), clients)...).has("blocked", "refuses the client")

	second.Kill()
	second.Flags = append(second.Flags, files("--peer-", "unnamed")...)
	certs.Must(second.Spawn())
	awaitFinding(t, "blocked", "cannot connect to member", pidFlag(first))
	preflight(t, flagsOf(second)...).has("blocked", "Quorate members refuse")
}
