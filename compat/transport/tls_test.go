package transport

import (
	"context"
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"os"
	"path/filepath"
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

// rejections returns the distinct log lines about rejected connections. It omits timestamps, and the TLS versions and
// protocols that the client offered, which the two products report differently.
func rejections(log, dir string) []string {
	var lines []string
	for line := range strings.Lines(log) {
		var one struct {
			Level, Msg, Error string
			Names             []string `json:"dns-names"`
			Addresses         []string `json:"ip-addresses"`
		}
		if json.Unmarshal([]byte(line), &one) != nil || !strings.HasPrefix(one.Msg, "rejected connection") {
			continue
		}
		// A refused etcdctl retries until its deadline, and may exit in the middle of a handshake.
		if one.Error == "EOF" || strings.Contains(one.Error, "connection reset by peer") ||
			strings.Contains(one.Error, "broken pipe") {
			continue
		}
		text := strings.ReplaceAll(one.Error, dir, "DIR")
		for _, cut := range []string{": current time", " (possibly because", ": DNS name", ": [", " ([", ": read: ", " (lookup"} {
			text, _, _ = strings.Cut(text, cut)
		}
		lines = append(lines, fmt.Sprint(one.Level, " ", one.Msg, ": ", text, one.Addresses, one.Names))
	}
	slices.Sort(lines)
	return slices.Compact(lines)
}

func compareTLS(t *testing.T, out [2]string) {
	t.Helper()
	t.Logf("%s", out[0])
	for i, line := range strings.Split(out[1], "\n") {
		if theirs := strings.Split(out[0], "\n"); i >= len(theirs) || theirs[i] != line {
			t.Errorf("etcd:\n%s\nquorate:\n%s\nfirst difference: %s", out[0], out[1], line)
			break
		}
	}
}

// TestTLSClientCertificatesMatchEtcd connects to the client and metrics ports of both products with every kind of
// certificate. It also covers the real etcdctl, both HTTP versions, and certificate files that are replaced at run
// time.
func TestTLSClientCertificatesMatchEtcd(t *testing.T) {
	harness.Parallel(t)
	certDirs := [2]*testcert.Dir{testcert.NewDir(t), testcert.NewDir(t)} // one per server, because the test replaces files
	out := fixture.Both(func(kind harness.Kind) string {
		s := certDirs[kind]
		callers := s.Callers()
		port, metrics := harness.FreePort(), harness.FreePort()
		s.Issue("server", nil, func(c *x509.Certificate) { c.SerialNumber = big.NewInt(0xa1) })
		m := harness.Prepare(t, kind,
			"--cert-file="+s.Path("server.pem"), "--key-file="+s.Path("server-key.pem"),
			"--trusted-ca-file="+s.Path("ca.pem"), "--client-crl-file="+s.Path("crl.der"),
			"--listen-metrics-urls="+fixture.LocalURL("https", metrics))
		m.Flags = append(m.Flags, "--listen-client-urls="+m.ClientURL()+","+fixture.LocalURL("https", port))
		if err := m.Start(); err != nil {
			return err.Error()
		}
		lines := []string{"client port"}
		lines = append(lines, s.TryCertificates("tcp", fixture.LocalAddress(port), callers)...)
		lines = append(lines, "metrics port")
		lines = append(lines, s.TryCertificates("tcp", fixture.LocalAddress(metrics), callers)...)
		for _, path := range []string{"/version", "/health", "/metrics", "/nonsense", "/livez"} {
			lines = append(lines, path+" "+testcert.FetchTLS(fixture.LocalURL("https", port)+path, s.Config("good")),
				path+" "+testcert.FetchTLS(fixture.LocalURL("https", metrics)+path, s.Config("good")))
		}
		old := s.Config("good")
		old.MinVersion, old.MaxVersion = tls.VersionTLS10, tls.VersionTLS11
		odd := s.Config("good")
		odd.NextProtos = []string{"foo"}
		lines = append(lines, "TLS 1.1: "+testcert.TryTLS("tcp", fixture.LocalAddress(port), old),
			"another protocol: "+testcert.TryTLS("tcp", fixture.LocalAddress(port), odd))

		ctl := func(name, endpoint string, args ...string) string {
			args = append(append([]string{"--endpoints=" + endpoint}, s.CtlFlags(name)...), args...)
			return "etcdctl as " + name + ": " + fixture.Etcdctl(t, args...)
		}
		lines = append(lines, ctl("good", fixture.LocalURL("https", port), "put", "a", "b"),
			ctl("good", fixture.LocalAddress(port), "get", "a"))
		strangers := []string{"", "other-ca", "revoked"}
		told := make([]string, len(strangers))
		var wg sync.WaitGroup
		for i, name := range strangers {
			wg.Go(func() { told[i] = ctl(name, fixture.LocalURL("https", port), "put", "a", "c") })
		}
		wg.Wait()
		lines = append(lines, told...)

		look := func(what string) {
			lines = append(lines, what+": server shows "+s.Presented(fixture.LocalAddress(port)),
				what+": "+testcert.TryTLS("tcp", fixture.LocalAddress(port), s.Config("good")))
		}
		look("at first")
		s.Issue("server", nil, func(c *x509.Certificate) { c.SerialNumber = big.NewInt(0xa2) })
		look("another certificate")
		s.Write("server-key.pem", []byte("nonsense"))
		look("a broken key")
		s.Issue("server", nil, func(c *x509.Certificate) { c.SerialNumber = big.NewInt(0xa3) })
		look("a third certificate")
		s.Write("crl.der", []byte("nonsense"))
		look("a broken list of revocations")
		s.Must(os.Remove(s.Path("crl.der")))
		look("no list of revocations")
		return expect.JoinLines(append(lines, rejections(m.Log(), s.Dir)...))
	})
	compareTLS(t, out)
}

// TestTLSVersionCipherAndNameRestrictions compares the flags that restrict TLS versions, ciphers and names. It also
// covers self-generated certificates, Unix sockets with and without TLS, and a separate HTTP port.
func TestTLSVersionCipherAndNameRestrictions(t *testing.T) {
	harness.Parallel(t)
	s := testcert.NewDir(t)
	callers := []string{"", "good", "other-name", "other-host"}
	s.Issue("other-name", nil, func(c *x509.Certificate) { c.Subject.CommonName = "nobody" })
	s.Issue("other-host", nil, func(c *x509.Certificate) { c.DNSNames = []string{"n.invalid"} })
	newest := func(kind harness.Kind) string {
		port, web := harness.FreePort(), harness.FreePort()
		socket := filepath.Join(t.TempDir(), "s:1")
		m := harness.Prepare(t, kind,
			"--cert-file="+s.Path("good.pem"), "--key-file="+s.Path("good-key.pem"),
			"--trusted-ca-file="+s.Path("ca.pem"), "--client-cert-auth",
			"--client-cert-allowed-hostname=a.example,m.example", "--tls-min-version=TLS1.3",
			"--listen-client-http-urls="+fixture.LocalURL("https", web))
		m.Flags = append(m.Flags, "--listen-client-urls="+m.ClientURL()+","+fixture.LocalURL("https", port)+
			",unixs://"+socket+",unix://"+socket+"2")
		if err := m.Start(); err != nil {
			return err.Error()
		}
		var lines []string
		// A gRPC-only port does not speak HTTP/1, so only the handshake can be compared.
		for _, line := range s.TryCertificates("tcp", fixture.LocalAddress(port), callers, "h2") {
			lines = append(lines, "gRPC: "+strings.Split(line, " request: ")[0])
		}
		lines = append(lines, s.TryCertificates("tcp", fixture.LocalAddress(web), callers)...)
		lines = append(lines, testcert.FetchTLS(fixture.LocalURL("https", web)+"/health", s.Config("good")))
		for _, endpoint := range []string{fixture.LocalURL("https", port), "unixs://" + socket, "unix://" + socket + "2"} {
			args := []string{"--endpoints=" + endpoint}
			if !strings.HasPrefix(endpoint, "unix:") {
				args = append(append(args, "--insecure-skip-tls-verify"), s.CtlFlags("good")...)
			}
			lines = append(lines, "etcdctl: "+fixture.Etcdctl(t, append(args, "put", "a", "b")...))
		}
		return expect.JoinLines(lines)
	}
	made := func(kind harness.Kind) string {
		port := harness.FreePort()
		m := harness.Prepare(t, kind, "--auto-tls", "--peer-auto-tls", "--tls-max-version=TLS1.2",
			"--self-signed-cert-validity=3",
			"--cipher-suites=TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,TLS_RSA_WITH_AES_128_CBC_SHA")
		m.Advertise = strings.Replace(m.PeerURL(), "http:", "https:", 1)
		m.Flags = append(m.Flags, "--listen-client-urls="+m.ClientURL()+","+fixture.LocalURL("https", port),
			"--listen-peer-urls="+m.Advertise)
		var lines []string
		for range 2 {
			if err := m.Start(); err != nil {
				return err.Error()
			}
			for _, kind := range []string{"client", "peer"} {
				lines = append(lines, describeGeneratedCert(filepath.Join(m.Dir, "fixtures", kind)))
			}
			config := &tls.Config{InsecureSkipVerify: true, MinVersion: tls.VersionTLS13}
			lines = append(lines, "TLS 1.3: "+testcert.TryTLS("tcp", fixture.LocalAddress(port), config))
			for _, suite := range []uint16{tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
				tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384} {
				config := &tls.Config{InsecureSkipVerify: true, CipherSuites: []uint16{suite}, MaxVersion: tls.VersionTLS12}
				lines = append(lines, tls.CipherSuiteName(suite)+": "+testcert.TryTLS("tcp", fixture.LocalAddress(port), config))
			}
			lines = append(lines, "etcdctl: "+fixture.Etcdctl(t, "--endpoints="+fixture.LocalURL("https", port),
				"--insecure-transport=false", "--insecure-skip-tls-verify", "put", "a", "b"))
			if err := m.Stop(); err != nil {
				return err.Error()
			}
		}
		return expect.JoinLines(lines)
	}
	compareTLS(t, fixture.Both(newest))
	compareTLS(t, fixture.Both(made))
}

// describeGeneratedCert describes the fields of a member's self-generated certificate that are not random.
func describeGeneratedCert(dir string) string {
	key, err := os.Stat(filepath.Join(dir, "key.pem"))
	if err != nil {
		return err.Error()
	}
	text, err := os.ReadFile(filepath.Join(dir, "cert.pem"))
	if err != nil {
		return err.Error()
	}
	block, _ := pem.Decode(text)
	cert, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return err.Error()
	}
	public := cert.PublicKey.(*ecdsa.PublicKey)
	return fmt.Sprint(key.Mode(), cert.Subject, cert.Issuer, cert.IsCA, cert.KeyUsage, cert.ExtKeyUsage,
		cert.IPAddresses, cert.DNSNames, cert.NotAfter.Sub(cert.NotBefore), public.Params().Name,
		cert.SignatureAlgorithm)
}

// TestTLSPeers runs a mixed cluster whose members authenticate each other by certificates, and connects to each
// product's peer port with every kind of certificate.
func TestTLSPeers(t *testing.T) {
	harness.Parallel(t)
	s := testcert.NewDir(t)
	callers := s.Callers()
	c := harness.NewCluster(t, false, []harness.Kind{harness.Ours, harness.Ours, harness.Real})
	testcert.Secure(c, "--peer-cert-file="+s.Path("good.pem"), "--peer-key-file="+s.Path("good-key.pem"),
		"--peer-trusted-ca-file="+s.Path("ca.pem"), "--peer-client-cert-auth",
		"--peer-cert-allowed-cn=someone,etcd", "--peer-crl-file="+s.Path("crl.der"))
	c.Start(c.Members...)
	if _, err := c.Client().Put(context.Background(), "a", "b"); err != nil {
		t.Fatal(err)
	}
	c.Agree(3)
	var out [2]string
	for _, m := range c.Members[1:] {
		address := strings.TrimPrefix(m.Advertise, "https://")
		lines := s.TryCertificates("tcp", address, callers)
		out[m.Kind] = expect.JoinLines(append(lines, rejections(m.Log(), s.Dir)...))
	}
	compareTLS(t, out)

	// Replace the certificate of all running members. Each member must use the new one after its restart.
	s.Issue("good", nil, func(c *x509.Certificate) { c.SerialNumber = big.NewInt(0xa2) })
	for _, m := range c.Members {
		if err := m.Stop(); err != nil {
			t.Fatal(err)
		}
		c.Start(m)
	}
	if _, err := c.Client().Put(context.Background(), "a", "c"); err != nil {
		t.Fatal(err)
	}
	c.Agree(3)
	for _, m := range c.Members {
		if shown := s.Presented(strings.TrimPrefix(m.Advertise, "https://")); shown != "a2" {
			t.Errorf("%s presents the certificate with serial number %s, expected a2", m.Name, shown)
		}
	}
}

// TestTLSPeersWithAutoCertificates runs a mixed cluster whose members generate their own certificates.
func TestTLSPeersWithAutoCertificates(t *testing.T) {
	harness.Parallel(t)
	c := harness.NewCluster(t, false, []harness.Kind{harness.Ours, harness.Real, harness.Ours})
	testcert.Secure(c, "--peer-auto-tls")
	c.Start(c.Members...)
	if _, err := c.Client().Put(context.Background(), "a", "b"); err != nil {
		t.Fatal(err)
	}
	c.Agree(3)
}

// TestTLSInvalidSettingsAreRefused compares the errors with which both products refuse to start on invalid TLS
// settings.
func TestTLSInvalidSettingsAreRefused(t *testing.T) {
	harness.Parallel(t)
	s := testcert.NewDir(t)
	s.Issue("stray", nil, nil)
	cert, key, stray := s.Path("good.pem"), s.Path("good-key.pem"), s.Path("stray-key.pem")
	for name, flags := range map[string][]string{
		"cipher":             {"--cipher-suites=FOO"},
		"version":            {"--tls-min-version=TLS1.1"},
		"order of versions":  {"--tls-min-version=TLS1.3", "--tls-max-version=TLS1.2"},
		"cipher for 1.3":     {"--tls-min-version=TLS1.3", "--cipher-suites=TLS_AES_128_GCM_SHA256"},
		"peer without":       {"--listen-peer-urls=" + fixture.LocalURL("https", harness.FreePort())},
		"client without":     {"--listen-client-urls=https://127.0.0.1:2"},
		"socket without":     {"--listen-client-urls=unixs://s:1"},
		"metrics without":    {"--listen-metrics-urls=https://127.0.0.1:0"},
		"peer key missing":   {"--peer-cert-file=" + cert},
		"peer key mismatch":  {"--peer-cert-file=" + cert, "--peer-key-file=" + stray},
		"peer CA missing":    {"--peer-trusted-ca-file=/nope", "--peer-cert-file=" + cert, "--peer-key-file=" + key},
		"client key missing": {"--cert-file=" + cert, "https"},
		"client mismatch":    {"--cert-file=" + cert, "--key-file=" + stray, "https"},
		"client CA missing":  {"--cert-file=" + cert, "--key-file=" + key, "--trusted-ca-file=/nope", "https"},
		"half a dialler":     {"--cert-file=" + cert, "--key-file=" + key, "--client-cert-file=" + cert, "https"},
		"no years":           {"--auto-tls", "--self-signed-cert-validity=0", "https"},
		"file missing":       {"--cert-file=/nope", "--key-file=" + key, "https"},
	} {
		t.Run(strings.ReplaceAll(name, " ", "-"), func(t *testing.T) {
			harness.Parallel(t)
			out := fixture.Both(func(kind harness.Kind) string {
				m := harness.Prepare(t, kind, slices.Clone(flags)...)
				if at := slices.Index(m.Flags, "https"); at >= 0 {
					m.Flags[at] = "--listen-client-urls=" + strings.Replace(m.ClientURL(), "http:", "https:", 1)
				}
				if err := m.Spawn(); err != nil {
					return err.Error()
				}
				select {
				case <-m.Exited():
				case <-time.After(harness.StartTimeout):
					m.Kill()
					return "it runs"
				}
				return fmt.Sprint("exit code ", m.ExitCode(), ": ", lastError(m.Log()))
			})
			compareTLS(t, out)
		})
	}
}

// lastError returns the last error field in a log.
func lastError(log string) string {
	at := strings.LastIndex(log, `"error":"`)
	if at < 0 {
		return log
	}
	text := log[at+len(`"error":"`):]
	end := 0
	for end < len(text) && text[end] != '"' {
		if text[end] == '\\' {
			end++
		}
		end++
	}
	return text[:end]
}

// TestTLSHalfOpen holds many TLS handshakes with a Quorate member unfinished. Other clients must still be served, and
// the member's resource use must stay bounded.
func TestTLSHalfOpen(t *testing.T) {
	harness.Parallel(t)
	const held = 1500
	s := testcert.NewDir(t)
	port := harness.FreePort()
	m := harness.Prepare(t, harness.Ours, "--cert-file="+s.Path("good.pem"),
		"--key-file="+s.Path("good-key.pem"), "--trusted-ca-file="+s.Path("ca.pem"))
	m.Flags = append(m.Flags, "--listen-client-urls="+m.ClientURL()+","+fixture.LocalURL("https", port))
	harness.MustStart(t, m)
	before, _, err := m.Memory()
	s.Must(err)
	for i := range held {
		conn, err := net.DialTimeout("tcp", fixture.LocalAddress(port), 5*time.Second)
		s.Must(err)
		defer conn.Close()
		if i%2 == 0 {
			// Send the beginning of a handshake record, and never the rest.
			_, _ = conn.Write([]byte{22, 3, 1, 2, 0, 1})
		}
	}
	for range 3 {
		args := append(s.CtlFlags("good"), "--endpoints="+fixture.LocalURL("https", port), "put", "a", "b")
		if told := fixture.Etcdctl(t, args...); told != "OK" {
			t.Errorf("a put: %s", told)
		}
	}
	after, _, err := m.Memory()
	s.Must(err)
	t.Logf("memory before %d MiB, after %d MiB", before, after)
	if grown := after - before; grown > 64 {
		t.Errorf("%d half-open connections take %d MiB", held, grown)
	}
}
