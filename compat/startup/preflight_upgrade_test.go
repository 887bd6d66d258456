//go:build soak

package startup

import (
	"fmt"
	"path/filepath"
	"slices"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/testcert"
)

// TestPreflightFindsSettingsOfLastRelease runs a member of the last release with each setting that the changelog names under
// "Before you upgrade a member". This build must then refuse to start exactly if the verdict is "blocked".
func TestPreflightFindsSettingsOfLastRelease(t *testing.T) {
	certs := testcert.NewDir(t)
	certs.Write("limits.yaml", []byte("prefixes: [{prefix: !!binary L2Ev, keys: 3}]\n"))
	certs.Write("policy.yaml", []byte("rules: [{level: None, keyPrefixes: [!!binary L2Ev]}]\n"))
	flags := func(words ...string) func(*harness.Member) []string {
		return func(*harness.Member) []string { return words }
	}
	clientTLS := func(m *harness.Member) []string {
		return []string{"--listen-client-urls=" + m.ClientURL() + "," + fixture.LocalURL("https", harness.FreePort()),
			"--cert-file=" + certs.Path("good.pem"), "--key-file=" + certs.Path("good-key.pem"), "--client-cert-auth"}
	}
	peerTLS := func(m *harness.Member) []string {
		return []string{"--listen-peer-urls=" + m.PeerURL() + "," + fixture.LocalURL("https", harness.FreePort()),
			"--peer-cert-file=" + certs.Path("good.pem"), "--peer-key-file=" + certs.Path("good-key.pem"), "--peer-client-cert-auth"}
	}
	besideFile := func(m *harness.Member) []string {
		certs.Write("member.yaml", fmt.Appendf(nil, "data-dir: %s\nlisten-client-urls: %s\nadvertise-client-urls: %[2]s\nlisten-peer-urls: %s\n",
			m.Dir, m.ClientURL(), m.PeerURL()))
		return []string{"--config-file=" + certs.Path("member.yaml"), "--backup-to=file://" + certs.Path("backup")}
	}
	const blocked, warning, absent = "blocked", "warning", ""
	for name, one := range map[string]struct {
		flags        func(*harness.Member) []string
		level, words string
	}{
		"client certificates without https": {flags("--client-cert-auth"), blocked, "--listen-client-urls has no https URL"},
		"peer certificates without https":   {flags("--peer-client-cert-auth"), blocked, "--listen-peer-urls has no https URL"},
		"backup beside a file":              {besideFile, blocked, "--backup-to has no effect"},
		"system CAs for clients":            {clientTLS, blocked, "set --trusted-ca-file"},
		"system CAs for peers":              {peerTLS, blocked, "set --peer-trusted-ca-file"},
		"binary in limits":                  {flags("--limits=" + certs.Path("limits.yaml")), blocked, "!!binary"},
		"binary in an audit policy": {flags("--audit-policy="+certs.Path("policy.yaml"), "--audit-log-path="+filepath.Join(t.TempDir(), "audit")),
			blocked, "!!binary"},
		"forced start":            {flags("--force-new-cluster"), warning, "--force-new-cluster is set"},
		"default origins":         {flags(), warning, "--cors is empty"},
		"empty origins":           {flags("--cors="), warning, "--cors is empty"},
		"named origin":            {flags("--cors=https://app.example:443"), absent, "--cors"},
		"default hosts":           {flags(), warning, "--host-whitelist"},
		"named host":              {flags("--host-whitelist=*,127.0.0.1"), absent, "--host-whitelist"},
		"no compaction when full": {flags(), warning, "without --auto-compaction-when-full"},
		"compaction when full":    {flags("--auto-compaction-when-full"), warning, "discards history"},
		"profiles":                {flags("--enable-pprof"), warning, "--enable-pprof"},
		"no profiles":             {flags(), absent, "--enable-pprof"},
	} {
		t.Run(name, func(t *testing.T) {
			// --force-new-cluster needs an existing cluster, so every case begins with one.
			m := harness.Launch(t, harness.Released)
			harness.MustStop(t, m)
			m.Flags = slices.Concat(m.Flags, one.flags(m))
			if err := m.Start(); err != nil {
				t.Fatal(err)
			}
			report := preflight(t, pidFlag(m))
			if one.level != absent {
				report.has(one.level, one.words)
			} else if report.contains(warning, one.words) {
				t.Errorf("a warning names %s in\n%s", one.words, report.text)
			}
			harness.MustStop(t, m)
			m.Kind = harness.Ours
			if err := m.Start(); (err != nil) != (report.Verdict == blocked) {
				t.Errorf("the start gave %v, but the report is\n%s", err, report.text)
			}
		})
	}

	// The next start would remove the members that have joined since.
	t.Run("forced start of a cluster that has grown again", func(t *testing.T) {
		c := harness.LaunchCluster(t, false, []harness.Kind{harness.Released})
		m := c.Members[0]
		harness.MustStop(t, m)
		m.Flags = append(slices.Clone(m.Flags), "--force-new-cluster")
		c.Start(m)
		c.Join(harness.Released, false)
		awaitFinding(t, blocked, "--force-new-cluster is set", pidFlag(m)).is(blocked, "in-place")
	})
}
