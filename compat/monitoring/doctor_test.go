package monitoring

import (
	"crypto/x509"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/testcert"
)

// TestDoctor injects each fault, expects doctor to name it first, follows the remedy, and expects no finding.
func TestDoctor(t *testing.T) {
	harness.Parallel(t)
	both := []harness.Kind{harness.Real, harness.Ours}
	// etcd has no continuous backup, and does not report free disk space.
	ours := both[1:]
	var planned, started int
	pasted := new(sync.Map)
	t.Cleanup(func() {
		// A pattern in -run may have left out some cases.
		if started == planned && !t.Failed() {
			expectAllVerbs(t, pasted)
		}
	})
	for _, c := range []struct {
		name    string
		kinds   []harness.Kind
		isQuick bool
		run     func(*doctorCase)
	}{
		{"backup-behind", ours, false, doctorLateBackup}, // first, because it waits for a minute
		{"secured", both, true, doctorSecured},
		{"history", both, true, doctorFullOfHistory},
		{"live-keys", both, true, doctorFullOfKeys},
		{"replaced-ca", ours, true, doctorReplacedCA},
		{"unreachable", both, true, doctorLostMember},
		{"peer-url", both, true, doctorMovedMember},
		{"peer-certificate", both, true, doctorUnusablePeerCertificate},
		{"settings", both, true, doctorSettings},
		{"rules", ours, true, doctorRules},
		{"backup-keys", ours, true, doctorBackupKeys},
		{"keys", ours, true, doctorKeys},
		{"silence", ours, true, doctorSilence},
		{"separate-restores", both[:1], true, doctorSeparateRestores},
		{"only-copy", both[:1], true, doctorOnlyCopy},
		{"pasted", ours, true, doctorPasted},
		{"next-start", ours, true, doctorNextStart},
		{"tunnel", both[:1], true, doctorTunnel},
		{"dropped-connections", ours, false, doctorDroppedConnections},
		{"users", both, false, doctorDivergedUsers},
		{"force-flag", both, false, doctorForceFlag},
		{"unconfirmed-alarm", ours, true, doctorUnconfirmedAlarm},
		{"no-quorum", both, false, doctorNoQuorum},
		{"unstarted", both, false, doctorUnstarted},
		{"endpoints", both, false, doctorEndpoints},
		{"common-name", both, false, doctorCommonName},
		{"http-port", both, false, doctorHTTPPort},
		{"forced-split", both, false, doctorForcedSplit},
		{"link-down", both, false, doctorCutLinks},
		{"link-slow", both, false, doctorSlowLinks},
		{"lag", both, false, doctorLag},
		{"clock", both, false, doctorClock},
		{"leader-changes", both, false, doctorLeaderChanges},
		{"versions", both, false, doctorVersions},
		{"certificates", both, false, doctorCertificates},
		{"ca", both, false, doctorExpiringCA},
		{"disk-speed", both, false, doctorDiskSpeed},
		{"disk-space", ours, false, doctorDiskSpace},
		{"no-space", both, false, doctorNoSpace},
		{"full-learner", both[:1], false, doctorFullLearner},
		{"quota", both, false, doctorQuota},
		{"slow-watchers", both, false, doctorSlowWatcher},
		{"diverged", both[:1], true, func(d *doctorCase) { doctorDiverged(d, "a", "x") }},
		{"diverged", ours, false, func(d *doctorCase) { doctorDiverged(d, "a", "x") }},
		{"diverged-revision", both, false, func(d *doctorCase) { doctorDiverged(d, "a") }},
		{"no-majority", both, false, doctorNoMajority},
		{"corrupt", both, false, doctorCorruptAlarm},
		{"backup-failing", ours, false, doctorBackupOutage},
		{"backup-unverified", ours, false, doctorUnverifiedBackup},
		{"backup-damaged", ours, false, doctorBackupDamage},
	} {
		if !c.isQuick && !harness.Full() {
			continue
		}
		for _, kind := range c.kinds {
			planned++
			t.Run(c.name+"/"+kind.String(), func(t *testing.T) {
				started++
				harness.Parallel(t)
				d := &doctorCase{t: t, kind: kind, pasted: pasted}
				c.run(d)
				d.awaitHealth()
			})
		}
	}
}

// expectAllVerbs fails unless each verb of the diagnosis's type Action is in a pasted command.
func expectAllVerbs(t *testing.T, pasted *sync.Map) {
	source := string(expect.ResultOf(os.ReadFile(filepath.Join(harness.Root(), "../crates/core/diagnosis/src/action.rs")))(t))
	verbs := regexp.MustCompile(`Self::\S+ => "([a-z -]+)",`).FindAllStringSubmatch(source, -1)
	if len(verbs) == 0 {
		t.Fatal("action.rs has no verbs")
	}
	var lines string
	for line := range pasted.Range {
		lines += fmt.Sprint(line, " \n")
	}
	for _, verb := range verbs {
		if !strings.Contains(lines, " "+verb[1]+" ") {
			t.Errorf("no case has run the command %q", verb[1])
		}
	}
}

// doctorSecured fills a member that demands TLS and a login, and looks for secrets in the output and the bundle.
func doctorSecured(d *doctorCase) {
	certificates := d.prepareTLS(1, "--quota-backend-bytes=2000000")
	d.start()
	fixture.EnableRoot(d.t, d.Cluster, "SECRET")
	d.fill("/PRIVATE/", 8, 2500)
	d.env = []string{"ETCDCTL_ENDPOINTS=" + strings.TrimPrefix(d.flags[0], "--endpoints="), "ETCDCTL_COMMAND_TIMEOUT=30s"}
	d.flags = append(certificates.CtlFlags("user's"), "--user=root:SECRET", "--dial-timeout=30s")
	found := d.finds("no-space", `"/PRIVATE/"`, "compaction")
	for _, hasKeyNames := range []bool{false, true} {
		file := filepath.Join(d.t.TempDir(), "bundle.tar.gz")
		report := d.report("doctor", "--bundle="+file, fmt.Sprint("--bundle-key-names=", hasKeyNames))
		text := string(expect.ResultOf(exec.Command("tar", "-xzOf", file).Output())(d.t))
		if !expect.ContainsAll(text, []string{"no-space", "etcd_server_has_leader 1"}) ||
			strings.Contains(fmt.Sprint(report)+text, "SECRET") || strings.Contains(text, "PRIVATE") != hasKeyNames {
			d.t.Fatalf("the bundle has the wrong contents:\n%s", text)
		}
	}
	d.follow(found, "ETCDCTL_PASSWORD=SECRET")
	fixture.MustPut(d.t, d.Client(), "after", "1")
}

func validFor(days time.Duration) func(*x509.Certificate) {
	return func(c *x509.Certificate) {
		c.NotBefore, c.NotAfter = time.Unix(1e9, 0), time.Now().Add(days*24*time.Hour)
	}
}

// prepareTLS is like prepare, with an advertised client port that demands certificates.
func (d *doctorCase) prepareTLS(size int, flags ...string) *testcert.Dir {
	s := testcert.NewDir(d.t)
	s.Root = s.Authority("root", nil, validFor(365))
	s.Write("ca.pem", s.Root.Pem)
	for _, name := range []string{"server", "peer", "user's"} {
		s.Issue(name, nil, validFor(365))
	}
	d.prepare(size, append(flags, "--cert-file="+s.Path("server.pem"), "--key-file="+s.Path("server-key.pem"),
		"--trusted-ca-file="+s.Path("ca.pem"), "--client-cert-auth")...)
	for _, m := range slices.Backward(d.Members) {
		secure := fixture.LocalURL("https", harness.FreePort())
		m.Flags = append(m.Flags, "--listen-client-urls="+m.ClientURL()+","+secure, "--advertise-client-urls="+secure)
		d.flags = append([]string{"--endpoints=" + secure}, s.CtlFlags("user's")...)
	}
	return s
}

func doctorCertificates(d *doctorCase) {
	s := d.prepareTLS(1)
	testcert.Secure(d.Cluster, "--peer-cert-file="+s.Path("peer.pem"), "--peer-key-file="+s.Path("peer-key.pem"),
		"--peer-trusted-ca-file="+s.Path("ca.pem"), "--peer-client-cert-auth")
	d.start()
	s.Issue("server", nil, validFor(20))
	d.allFind("certificate-expiry", "19 days")
	for name, place := range map[string]string{"server": "client port", "peer": "peer", "user's": "--cert"} {
		s.Issue(name, nil, validFor(-3))
		d.finds("certificate-expired", "3 days ago", place)
		s.Issue(name, nil, validFor(365))
	}
}
