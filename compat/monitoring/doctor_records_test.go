package monitoring

import (
	"crypto/x509"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/testcert"
)

// restart restarts a member with further flags.
func (d *doctorCase) restart(m *harness.Member, flags ...string) {
	harness.MustStop(d.t, m)
	m.Flags = append(m.Flags, flags...)
	d.Start(m)
}

// restoreFirstSaved restores all members from the first snapshot that a remedy has saved.
func (d *doctorCase) restoreFirstSaved() {
	file := expect.ResultOf(filepath.Glob(filepath.Join(filepath.Dir(d.Members[0].Dir), "saved-1-*")))(d.t)[:1]
	d.restore(slices.Repeat(file, len(d.Members))...)
}

func doctorMovedMember(d *doctorCase) {
	d.prepare(3)
	url := fixture.LocalURL("http", harness.FreePort())
	d.restart(d.start(), "--listen-peer-urls="+url, "--initial-advertise-peer-urls="+url)
	d.finds("peer-url", "warning", "m3", "--peer-urls "+url)
	d.cures("peer-url")
}

// doctorUnusablePeerCertificate renews the certificate wrongly, which does not affect the open connections.
func doctorUnusablePeerCertificate(d *doctorCase) {
	s := d.prepareTLS(2)
	testcert.Secure(d.Cluster, "--peer-cert-file="+s.Path("peer.pem"), "--peer-key-file="+s.Path("peer-key.pem"),
		"--peer-trusted-ca-file="+s.Path("ca.pem"), "--peer-client-cert-auth")
	d.start()
	d.awaitHealth()
	s.Issue("peer", nil, func(c *x509.Certificate) {
		validFor(365)(c)
		c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}
	})
	d.reports("peer-connection", map[harness.Kind]string{harness.Real: "lacks the purpose clientAuth", harness.Ours: "cannot connect"}[d.kind])
	if d.kind == harness.Real && harness.Full() {
		s.Issue("peer", nil, func(c *x509.Certificate) {
			validFor(365)(c)
			c.IPAddresses, c.DNSNames = nil, []string{"other.invalid"}
		})
		d.reports("peer-connection", "does not name the host")
		s.Write("peer-key.pem", nil)
		d.reports("peer-connection", "cannot be loaded")
	}
	s.Issue("peer", nil, validFor(365))
}

// reports is like finds, for a finding at any position.
func (d *doctorCase) reports(kind, part string) {
	d.t.Helper()
	expect.Eventually(d.t, "doctor reports "+kind+": "+part, func() bool {
		return slices.ContainsFunc(d.report("doctor").Findings, func(f finding[string]) bool {
			return f.Kind == kind && strings.Contains(fmt.Sprint(f), part)
		})
	})
}

func doctorSettings(d *doctorCase) {
	d.prepare(3, "--max-request-bytes=1572864", "--auto-compaction-retention=0")
	odd := d.Members[2]
	equal := odd.Flags
	odd.Flags = append(odd.Flags, "--max-request-bytes=9000", "--auto-compaction-retention=90m", "--quota-backend-bytes=900000000")
	d.start()
	d.allFind("settings", "1572864 on m1, m2; 9000 on m3", "1h30m0s on m3", "900000000 on m3")
	odd.Flags = equal
	d.restart(odd)
}

// doctorRules gives the members equal rules in other words, and then other rules. No password may be reported.
func doctorRules(d *doctorCase) {
	d.prepare(2, "--auto-join-password=SECRET")
	file := func(text string) string { return fixture.WriteFile(d.t, filepath.Join(d.t.TempDir(), "rules"), text) }
	limits := []string{file("prefixes: [{prefix: /a/, bytes: 1Ki}]"), file("# ours\nprefixes:\n- bytes: 1024\n  prefix: /a/\n")}
	for i, m := range d.Members {
		policy := file(strings.Repeat("\n", i) + "rules: [{level: None, methods: [Range]}]")
		m.Flags = append(m.Flags, "--limits="+limits[i], "--audit-log-path="+file(""), "--audit-policy="+policy)
	}
	odd := d.start()
	expect.Eventually(d.t, "the settings are equal", func() bool { return d.report("doctor").hasPassed("settings") })
	if text := d.printed("snapshot-count", "doctor", "-w=json"); strings.Contains(text, "SECRET") || strings.Contains(text, limits[0]) {
		d.t.Errorf("the records have a secret or a path: %s", text)
	}
	fixture.WriteFile(d.t, limits[1], "prefixes: [{prefix: /a/, bytes: 2Ki}]")
	d.finds("settings", "warning", "differ: --limits.")
	equal := slices.Clone(odd.Flags)
	d.restart(odd, "--limits="+limits[0], "--audit-policy="+file("rules: [{level: Request}]"), "--max-wals=9")
	d.finds("settings", "warning", "differ: --audit-policy, --max-wals.")
	odd.Flags = equal
	d.restart(odd, "--limits="+limits[0])
}

// doctorBackupKeys lets the members encrypt to different keys, and then to one.
func doctorBackupKeys(d *doctorCase) {
	d.prepare(2, "--backup-to=file://"+d.t.TempDir())
	const public = "age1n5yl688nh5tkkh6furrfq6tpdadtcpdn43c8h99nmahmssp3de9scpw9xj"
	const other = "age1whlnxun7cndth7vq7ykjz2gvr598skjc4wdq9q6pruk4ug9es3psh5efcu"
	file := fixture.WriteFile(d.t, filepath.Join(d.t.TempDir(), "key"), other)
	for i, key := range []string{public, file} {
		d.Members[i].Flags = append(d.Members[i].Flags, "--backup-encrypt-to="+key)
	}
	d.start()
	d.finds("settings", "warning", "differ: --backup-encrypt-to keys.")
	fixture.WriteFile(d.t, file, public)
}

// doctorKeys gives one member a further CA and another token key. Shared secrets must not be compared.
func doctorKeys(d *doctorCase) {
	s := d.prepareTLS(2)
	s.Write("both.pem", slices.Concat(s.Root.Pem, s.Authority("second", nil, validFor(365)).Pem))
	keys := []string{s.Path("server-key.pem"), s.Path("peer-key.pem")}
	for i, m := range d.Members {
		m.Flags = append(m.Flags, "--auth-token=jwt,sign-method=ES256,priv-key="+keys[i])
	}
	d.Members[1].Flags = append(d.Members[1].Flags, "--trusted-ca-file="+s.Path("both.pem"))
	d.start()
	d.finds("settings", "--auth-token pub-key, --trusted-ca-file.")
	for i, m := range d.Members {
		m.Kill()
		m.Flags = append(m.Flags, "--auth-token=jwt,sign-method=HS256,priv-key="+keys[i], "--trusted-ca-file="+s.Path("ca.pem"))
	}
	d.Start(d.Members...)
	expect.Eventually(d.t, "the secrets count as not checked", func() bool {
		return strings.Contains(fmt.Sprint(d.report("doctor").Unchecked), "m1, m2: its token key is not reported")
	})
}

func doctorSilence(d *doctorCase) {
	s := d.prepareTLS(1)
	d.start()
	silent := expect.ResultOf(net.Listen("tcp", fixture.LocalAddress(harness.FreePort())))(d.t)
	defer silent.Close()
	working := d.flags
	for _, c := range [][]string{
		{"refused", "--endpoints=" + fixture.LocalAddress(harness.FreePort())},
		{"waiting", "--endpoints=" + silent.Addr().String()},
		{"tls", working[0]},
		{"tls", working[0], "--cacert=" + s.Path("ca.pem")},
		{"tls", strings.Replace(working[0], "https", "http", 1)},
	} {
		d.flags = append(c[1:], "--command-timeout=2s")
		expect.Eventually(d.t, fmt.Sprint("the silence is ", c), func() bool {
			report := d.report("doctor")
			return report.code == 2 && report.Records[0].Silence == c[0]
		})
	}
	d.flags = working
}

// doctorSeparateRestores makes two clusters with the same IDs and the same data.
func doctorSeparateRestores(d *doctorCase) {
	d.prepare(2)
	file := snapshotOf(d.t, "a")
	for _, m := range d.Members {
		d.quorate("utl", "snapshot", "restore", file, "--data-dir", m.Dir)
		harness.MustStart(d.t, m)
	}
	d.flags = []string{"--endpoints=" + strings.Join(harness.Endpoints(d.Members), ",")}
	d.follow(d.finds("several-clusters", "another log", "saved-2-"))
	d.restoreFirstSaved()
	// A second address of the same member is no other cluster.
	d.flags[0] += "," + d.relay(d.Members[0].ClientURL(), func(string, []byte) bool { return true })
	expect.Eventually(d.t, "the relay is identified", func() bool { return d.report("doctor").hasPassed("identity") })
}

// doctorOnlyCopy has one member with data, and an empty majority.
func doctorOnlyCopy(d *doctorCase) {
	d.prepare(3)
	empty := snapshotOf(d.t)
	d.restore(snapshotOf(d.t, "precious"), empty, empty)
	found := d.finds("diverged", "m1 holds revision 2 (keys: 1)", "m2 holds revision 1 (keys: 0)",
		"m1 has the hash", "m2 has the hash", "m3 has the hash")
	if strings.Contains(fmt.Sprint(found), "member remove") {
		d.t.Fatal("doctor removes the only member that has data")
	}
	d.follow(found)
	d.restoreFirstSaved()
	if expect.ResultOf(d.Client().Get(d.t.Context(), "key"))(d.t).Count != 1 {
		d.t.Error("the remedy has lost the key")
	}
}

// doctorDivergedUsers has members with equal keys, and therefore equal hashes.
func doctorDivergedUsers(d *doctorCase) {
	d.prepare(2)
	d.start()
	d.quorate("ctl", d.flags[0], "snapshot", "save", "before.db")
	d.quorate("ctl", d.flags[0], "role", "add", "ops")
	d.quorate("ctl", d.flags[0], "snapshot", "save", "after.db")
	d.restore("after.db", "before.db")
	d.follow(d.finds("diverged", "revision of users and roles"))
	d.restoreFirstSaved()
}

func doctorForceFlag(d *doctorCase) {
	d.prepare(1)
	m := d.start()
	d.restart(m, "--force-new-cluster")
	d.Join(d.kind, true)
	d.allFind("force-flag", "m1")
	d.restart(m, "--force-new-cluster=false")
}

// doctorUnconfirmedAlarm begins with `cluster status`, which cannot know whether the alarm is right.
func doctorUnconfirmedAlarm(d *doctorCase) {
	d.prepare(2)
	alarm := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: d.MustID(d.start()), Alarm: pb.AlarmType_CORRUPT}
	expect.Succeeds(d.t)(pb.NewMaintenanceClient(d.Client().ActiveConnection()).Alarm(d.t.Context(), alarm))
	expect.Eventually(d.t, "the printed command compares the data", func() bool {
		all := d.report("cluster", "status").Findings
		if len(all) == 0 || all[0].Kind != "corrupt" {
			return false
		}
		// doctor exits with 1, because the alarm needs action.
		all[0].Remedy[0].Commands[0] += " || true"
		return strings.Contains(d.follow(all[0]), "No voter's data differs")
	})
	d.cures("corrupt")
}
