package transport

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"fmt"
	"io"
	"math/big"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/observe"
	"quorate/compat/internal/testcert"
)

const (
	rejectedClient = "rejected connection on client endpoint"
	rejectedPeer   = "rejected connection on peer endpoint"
)

// linesWith returns the log lines with this message whose fields contain the texts, each given as "field=text".
func linesWith(m *harness.Member, msg string, fields ...string) (found []map[string]any) {
	for line := range strings.Lines(m.Log()) {
		var entry map[string]any
		decoder := json.NewDecoder(strings.NewReader(line))
		decoder.UseNumber()
		lacks := func(field string) bool {
			name, text, _ := strings.Cut(field, "=")
			return entry[name] == nil || !strings.Contains(fmt.Sprint(entry[name]), text)
		}
		if decoder.Decode(&entry) == nil && entry["msg"] == msg && !slices.ContainsFunc(fields, lacks) {
			found = append(found, entry)
		}
	}
	return found
}

// awaitLine waits for a line that linesWith finds, and that has a remedy.
func awaitLine(t *testing.T, m *harness.Member, msg string, fields ...string) {
	t.Helper()
	fields = append(fields, "remedy= ", "suppressed=")
	expect.Retry(t, time.Minute, 20*time.Millisecond, "the log explains a rejection", func() error {
		if len(linesWith(m, msg, fields...)) == 0 {
			return fmt.Errorf("no %q with %q in\n%s", msg, fields, m.LogTail(8))
		}
		return nil
	})
}

// awaitRejection is like awaitLine, for a line that names a client on loopback.
func awaitRejection(t *testing.T, m *harness.Member, msg string, fields ...string) {
	t.Helper()
	awaitLine(t, m, msg, append(fields, "remote-addr=127.0.0.1:")...)
}

func rejectedHandshakes(m *harness.Member, labels string) (sum int) {
	for name, value := range observe.Scrape(m) {
		if strings.HasPrefix(name, "quorate_handshakes_rejected_total{"+labels) {
			sum += int(value)
		}
	}
	return sum
}

// sendPlain sends text, and waits until the server closes the connection.
func sendPlain(t *testing.T, address, text string) {
	t.Helper()
	conn := expect.ResultOf(net.Dial("tcp", address))(t)
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(time.Minute))
	_, _ = io.WriteString(conn, text)
	_, _ = io.Copy(io.Discard, conn)
}

// attemptTLS begins a handshake, and waits for its rejection.
func attemptTLS(address string, config *tls.Config) {
	if conn, err := tls.Dial("tcp", address, config); err == nil {
		_ = conn.SetDeadline(time.Now().Add(time.Minute))
		_, _ = conn.Read(make([]byte, 1))
		conn.Close()
	}
}

// presenting makes a client present its certificate even if the server lists other CAs.
func presenting(certificate tls.Certificate) *tls.Config {
	return &tls.Config{InsecureSkipVerify: true, CurvePreferences: []tls.CurveID{tls.X25519},
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &certificate, nil }}
}

// launchWithTLSPorts returns a member, and the addresses of its TLS ports by their kinds.
func launchWithTLSPorts(t *testing.T, s *testcert.Dir) (*harness.Member, map[string]string) {
	m := harness.Prepare(t, harness.Ours, "--client-crl-file="+s.Path("crl.der"), "--peer-crl-file="+s.Path("crl.der"),
		"--client-cert-allowed-hostname=m.example", "--peer-cert-allowed-hostname=m.example")
	for _, flag := range []string{"--", "--peer-"} {
		m.Flags = append(m.Flags, flag+"cert-file="+s.Path("good.pem"), flag+"key-file="+s.Path("good-key.pem"),
			flag+"trusted-ca-file="+s.Path("ca.pem"))
	}
	ports := map[string]string{}
	for _, port := range []string{"client", "peer", "metrics"} {
		ports[port] = fixture.LocalAddress(harness.FreePort())
	}
	m.Flags = append(m.Flags, "--listen-client-urls="+m.ClientURL()+",https://"+ports["client"],
		"--listen-peer-urls="+m.PeerURL()+",https://"+ports["peer"], "--listen-metrics-urls=https://"+ports["metrics"])
	m.Env = append(m.Env, "ETCD_VERIFY=")
	harness.MustStart(t, m)
	return m, ports
}

func TestRejectedHandshakesAreExplainedAndCounted(t *testing.T) {
	harness.Parallel(t)
	s := testcert.NewDir(t)
	s.Callers()
	m, ports := launchWithTLSPorts(t, s)
	plain := map[string]string{"client": m.Endpoint(), "peer": strings.TrimPrefix(m.PeerURL(), "http://")}

	// The health checks of load balancers, which close or reset the connection.
	for _, address := range []string{ports["client"], ports["peer"], ports["metrics"], plain["client"], plain["peer"]} {
		for _, linger := range []int{-1, 0} {
			conn := expect.ResultOf(net.Dial("tcp", address))(t)
			s.Must(conn.(*net.TCPConn).SetLinger(linger))
			conn.Close()
		}
	}

	rejections := 0
	for port, address := range ports {
		msg, flag := rejectedClient, "client-"
		if port == "peer" {
			msg, flag = rejectedPeer, "peer-"
		}
		check := func(reason string, fields ...string) {
			t.Helper()
			rejections++
			awaitRejection(t, m, msg, append(fields, "port="+port, "reason="+reason)...)
			if count := rejectedHandshakes(m, fmt.Sprintf("port=%q,reason=%q", port, reason)); count != 1 {
				t.Errorf("%d rejections on the %s port for %s", count, port, reason)
			}
		}
		for name, wanted := range map[string][]string{
			"other-ca":    {"unknown-authority", "issuer=CN=other", "setting=trusted-ca-file"},
			"expired":     {"expired", "error=is after"},
			"revoked":     {"revoked", "setting=" + flag + "crl-file"},
			"server-only": {"bad-certificate", "error=key usage"},
			"other-host":  {"name-not-allowed", "setting=" + flag + "cert-allowed-hostname", "dns-names=n.invalid"},
		} {
			pair := expect.ResultOf(tls.LoadX509KeyPair(s.Path(name+".pem"), s.Path(name+"-key.pem")))(t)
			attemptTLS(address, presenting(pair))
			check(wanted[0], append(wanted[1:], "subject=CN=etcd")...)
		}
		attemptTLS(address, s.Config(""))
		check("no-certificate", "setting=client-cert-auth")
		attemptTLS(address, &tls.Config{RootCAs: x509.NewCertPool(), MaxVersion: tls.VersionTLS12})
		check("remote-alert", "setting=cert-file")
		attemptTLS(address, &tls.Config{MinVersion: tls.VersionTLS10, MaxVersion: tls.VersionTLS11})
		check("incompatible", "setting=--tls-min-version")
		sendPlain(t, address, "GET /health HTTP/1.1\r\n\r\n")
		check("plain-text", "setting=--listen-"+port+"-urls")
		if plain[port] != "" {
			attemptTLS(plain[port], s.Config("good"))
			check("unexpected-tls", "setting=--listen-"+port+"-urls")
		}
	}
	lines := len(linesWith(m, rejectedClient)) + len(linesWith(m, rejectedPeer))
	if counted := rejectedHandshakes(m, ""); counted != rejections || lines != rejections {
		t.Errorf("%d rejections, but %d are counted and %d logged", rejections, counted, lines)
	}
}

// TestFailedHandshakesWithPeersAreExplainedOnBothSides starts two members, of which the second has a wrong setting.
func TestFailedHandshakesWithPeersAreExplainedOnBothSides(t *testing.T) {
	harness.Parallel(t)
	s := testcert.NewDir(t)
	s.Issue("stranger", s.Authority("other", nil), func(c *x509.Certificate) { c.Subject.CommonName = "stranger" })
	s.Issue("elsewhere", nil, func(c *x509.Certificate) { c.DNSNames, c.IPAddresses = nil, []net.IP{{127, 0, 0, 9}} })
	files := func(name string) []string {
		return []string{"--peer-cert-file=" + s.Path(name+".pem"), "--peer-key-file=" + s.Path(name+"-key.pem"),
			"--peer-trusted-ca-file=" + s.Path("ca.pem")}
	}
	const failed = "failed TLS handshake with a peer"
	run := func(name string, change func(first, second *harness.Member), check func(*testing.T, *harness.Member, *harness.Member)) {
		t.Run(name, func(t *testing.T) {
			harness.Parallel(t)
			c := harness.NewCluster(t, false, []harness.Kind{harness.Ours, harness.Ours})
			testcert.Secure(c, files("good")...)
			change(c.Members[0], c.Members[1])
			for _, m := range c.Members {
				expect.Succeeds(t)(nil, m.Spawn())
				defer m.Kill()
			}
			check(t, c.Members[0], c.Members[1])
		})
	}
	run("authority", func(_, m *harness.Member) { m.Flags = append(m.Flags, files("stranger")...) },
		func(t *testing.T, first, second *harness.Member) {
			awaitLine(t, first, failed, "remote-peer-url="+second.Advertise, "reason=unknown-authority",
				"subject=CN=stranger", "issuer=CN=other", "setting=--peer-trusted-ca-file")
			awaitRejection(t, first, rejectedPeer, "reason=unknown-authority", "subject=CN=stranger")
			awaitLine(t, second, failed, "remote-peer-url="+first.Advertise, "reason=remote-alert")
		})
	run("address", func(_, m *harness.Member) { m.Flags = append(m.Flags, files("elsewhere")...) },
		func(t *testing.T, first, _ *harness.Member) {
			awaitLine(t, first, failed, "reason=wrong-address", "subject=CN=etcd", "error=127.0.0.9")
			awaitRejection(t, first, rejectedPeer, "reason=wrong-address", "subject=CN=etcd")
		})
	run("listens-without-tls", func(_, m *harness.Member) { m.Flags = append(m.Flags, "--listen-peer-urls="+m.PeerURL()) },
		func(t *testing.T, first, second *harness.Member) {
			awaitLine(t, first, failed, "reason=plain-text", "remote-peer-url="+second.Advertise)
			awaitRejection(t, second, rejectedPeer, "reason=unexpected-tls")
		})
	run("advertises-without-tls", func(first, second *harness.Member) {
		first.Initial = strings.Replace(first.Initial, second.Advertise, second.PeerURL(), 1)
		second.Initial, second.Advertise = first.Initial, second.PeerURL()
	}, func(t *testing.T, first, second *harness.Member) {
		awaitLine(t, first, failed, "reason=unexpected-tls", "remote-peer-url="+second.PeerURL())
		awaitRejection(t, second, rejectedPeer, "reason=plain-text")
	})
}

func TestLinkThatLosesPacketsIsLogged(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, true, []harness.Kind{harness.Ours, harness.Ours, harness.Ours})
	c.Net.All(harness.Link{Loss: 0.3})
	expect.Retry(t, 3*time.Minute, 200*time.Millisecond, "a member names the link", func() error {
		for _, m := range c.Members {
			if len(linesWith(m, "the link to a peer loses packets or stalls", "remote-peer-id=", "late-probes=",
				"remote-peer-url=http://", "remedy=packet loss")) > 0 {
				return nil
			}
		}
		return fmt.Errorf("no line in\n%s", c.Members[0].LogTail(8))
	})
}

// TestFloodOfRejectedConnectionsCostsLittleMemoryAndFewLines presents 10,000 certificates with long, distinct subjects.
func TestFloodOfRejectedConnectionsCostsLittleMemoryAndFewLines(t *testing.T) {
	harness.Parallel(t)
	const connections, clients = 10_000, 8
	m, ports := launchWithTLSPorts(t, testcert.NewDir(t))
	public, private, err := ed25519.GenerateKey(rand.Reader)
	expect.Succeeds(t)(nil, err)
	expect.Succeeds(t)(nil, m.ForgetPeak())
	before, _, err := m.Memory()
	expect.Succeeds(t)(nil, err)
	began := time.Now()
	var wg sync.WaitGroup
	for client := range clients {
		wg.Go(func() {
			for i := client; i < connections; i += clients {
				// Keeping these names would alone exceed the limit.
				name := pkix.Name{CommonName: fmt.Sprint(i, strings.Repeat("x", 2000))}
				template := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: name, NotAfter: began.Add(time.Hour)}
				der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
				if err != nil {
					t.Error(err)
					return
				}
				attemptTLS(ports["client"], presenting(tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private}))
				if i == connections/2 {
					attemptTLS(ports["client"], &tls.Config{InsecureSkipVerify: true})
				}
			}
		})
	}
	wg.Wait()
	_, peak, err := m.Memory()
	expect.Succeeds(t)(nil, err)
	awaitRejection(t, m, rejectedClient, "reason=no-certificate")
	var lines []map[string]any
	expect.Eventually(t, "the lines account for every rejection", func() bool {
		lines = linesWith(m, rejectedClient, "reason=unknown-authority", "subject=xxx...")
		sum := int64(len(lines))
		for _, line := range lines {
			sum += expect.ResultOf(line["suppressed"].(json.Number).Int64())(t)
		}
		return sum == connections
	})
	t.Logf("evidence: %d rejected connections: %d MiB before, %d MiB at the peak, %d lines in %v",
		connections, before, peak, len(lines), time.Since(began).Round(time.Second))
	if peak-before >= 10 {
		t.Errorf("the memory grew from %d to %d MiB", before, peak)
	}
	if periods := int(time.Since(began)/(10*time.Second)) + 1; len(lines) > 7*periods {
		t.Errorf("%d lines in %d periods", len(lines), periods)
	}
	if counted := rejectedHandshakes(m, `port="client",reason="unknown-authority"`); counted != connections {
		t.Errorf("the metric counts %d rejections", counted)
	}
}
