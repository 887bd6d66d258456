package ctl

import (
	"context"
	"crypto/x509"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/cli"
	"quorate/compat/internal/fakedns"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/testcert"
)

// TestCtlSRV compares how etcdctl and `quorate ctl` find their endpoints in SRV records, including records of
// unreachable hosts.
func TestCtlSRV(t *testing.T) {
	harness.Parallel(t)
	tools := fixture.OwnTools(t)
	dns := fakedns.Start(t)
	s := testcert.NewDir(t)
	s.Issue("server", nil, func(c *x509.Certificate) {
		c.DNSNames = append(c.DNSNames, "m1"+strings.TrimSuffix(fakedns.Domain, "."))
	})
	secured := harness.FreePort()
	m := harness.Prepare(t, harness.Ours, "--cert-file="+s.Path("server.pem"), "--key-file="+s.Path("server-key.pem"))
	m.Flags = append(m.Flags, "--listen-client-urls="+m.ClientURL()+","+fixture.LocalURL("https", secured))
	harness.MustStart(t, m)
	masks := cli.NewShell(t, m, tools.Etcdctl)
	plain := fakedns.SRVRecord("m1"+fakedns.Domain, fixture.PortOf(m.ClientURL()))
	dns.Set("_etcd-client._tcp.plain.test.", plain, fakedns.SRVRecord("m1"+fakedns.Domain, harness.FreePort()))
	dns.Set("_etcd-client-some._tcp.plain.test.", plain)
	dns.Set("_etcd-client._tcp.both.test.", plain)
	dns.Set("_etcd-client-ssl._tcp.both.test.", fakedns.SRVRecord("m1"+fakedns.Domain, secured))
	dns.Set("_etcd-client-ssl._tcp.m.example.", fakedns.SRVRecord("m1"+fakedns.Domain, secured))
	conf := filepath.Join(t.TempDir(), "resolv.conf")
	s.Must(os.WriteFile(conf, []byte("nameserver "+dns.Address+"\n"), 0o644))

	lines := []string{
		"put k v -d plain.test", "get k -d plain.test", "get k --discovery-srv plain.test --discovery-srv-name some",
		"get k -d plain.test --discovery-srv-name other", "get k -d nothing.test",
		"get k -d plain.test --insecure-discovery=false --command-timeout 400ms",
		"get k -d both.test --cacert CA", "get k -d both.test --insecure-discovery=false --cacert CA",
		"get k -d m.example --insecure-discovery=false --cacert CA", "endpoint health --cluster -d plain.test",
		"member list -d both.test --cacert CA -w json", "get k -d plain.test -w nonsense --cert CERT",
	}
	tell := func(tool []string, line string) string {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		words := strings.Fields(strings.ReplaceAll(line, "CA", s.Path("ca.pem")))
		cmd := exec.CommandContext(ctx, fakedns.Wrapper, append(slices.Clone(tool[1:]), words...)...)
		cmd.Env = append(harness.CleanEnv(), "RESOLV_CONF="+conf, "MEMBER="+tool[0])
		var stdout, stderr strings.Builder
		cmd.Stdout, cmd.Stderr = &stdout, &stderr
		_ = cmd.Run()
		return masks.Mask(stdout.String()) + cli.Mark(masks.Mask(stderr.String())) + cmd.ProcessState.String()
	}
	for _, line := range lines {
		theirs, ours := tell([]string{tools.Etcdctl}, line), tell([]string{tools.Ours, "ctl"}, line)
		if theirs != ours {
			t.Errorf("%s\netcdctl:\n%s\nquorate ctl:\n%s", line, theirs, ours)
		}
		if testing.Verbose() {
			t.Logf("%s\n%s", line, theirs)
		}
	}
	if !t.Failed() {
		t.Logf("evidence: %d commands find their endpoints, or none, by the same SRV records", len(lines))
	}
}
