// Package testcert issues good and bad certificates, and connects with them.
package testcert

import (
	"bufio"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/httpcall"
)

// authority is a CA that signs certificates as cfssl does: ECDSA on P-256, with names in the subject, for both server
// and client authentication.
type authority struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
	Pem  []byte
}

// Dir is a directory of test certificates.
type Dir struct {
	t    testing.TB
	Dir  string
	Root *authority
}

const RevokedSerial = 0xbeef

func NewDir(t testing.TB) *Dir {
	s := &Dir{t: t, Dir: t.TempDir()}
	s.Root = s.Authority("root", nil)
	s.Write("ca.pem", s.Root.Pem)
	s.Issue("good", nil, nil)
	list, err := x509.CreateRevocationList(rand.Reader, &x509.RevocationList{
		Number: big.NewInt(1), ThisUpdate: time.Now(), NextUpdate: time.Now().Add(time.Hour),
		RevokedCertificateEntries: []x509.RevocationListEntry{
			{SerialNumber: big.NewInt(RevokedSerial), RevocationTime: time.Now()}},
	}, s.Root.cert, s.Root.key)
	s.Must(err)
	s.Write("crl.der", list)
	return s
}

func (s *Dir) Must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *Dir) Path(name string) string { return filepath.Join(s.Dir, name) }

// Write replaces a file atomically.
func (s *Dir) Write(name string, contents []byte) {
	s.t.Helper()
	s.Must(os.WriteFile(s.Path(name+".new"), contents, 0o600))
	s.Must(os.Rename(s.Path(name+".new"), s.Path(name)))
}

func subject(name string) pkix.Name {
	return pkix.Name{CommonName: name, Organization: []string{"k8s"}, OrganizationalUnit: []string{"System"},
		Locality: []string{"BeiJing"}, Country: []string{"CN"}}
}

func (s *Dir) Authority(name string, by *authority, change ...func(*x509.Certificate)) *authority {
	s.t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	s.Must(err)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(time.Now().UnixNano()), Subject: subject(name),
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}
	for _, c := range change {
		c(template)
	}
	issuer := &authority{cert: template, key: key}
	if by != nil {
		issuer = by
	}
	der, err := x509.CreateCertificate(rand.Reader, template, issuer.cert, &key.PublicKey, issuer.key)
	s.Must(err)
	cert, err := x509.ParseCertificate(der)
	s.Must(err)
	return &authority{cert, key, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})}
}

// Issue creates NAME.pem and NAME-key.pem. The default CA signs the certificate unless another CA is given.
func (s *Dir) Issue(name string, by *authority, change func(*x509.Certificate), chain ...[]byte) {
	s.t.Helper()
	if by == nil {
		by = s.Root
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	s.Must(err)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(time.Now().UnixNano()), Subject: subject("etcd"),
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		KeyUsage:    x509.KeyUsageDigitalSignature | x509.KeyUsageKeyEncipherment,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		DNSNames:    []string{"m.example"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
	}
	if change != nil {
		change(template)
	}
	issuer, signer := by.cert, by.key
	if template.Subject.CommonName == "self" {
		issuer, signer = template, key
	}
	der, err := x509.CreateCertificate(rand.Reader, template, issuer, &key.PublicKey, signer)
	s.Must(err)
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	s.Write(name+".pem", slices.Concat(append([][]byte{text}, chain...)...))
	der, err = x509.MarshalECPrivateKey(key)
	s.Must(err)
	s.Write(name+"-key.pem", pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der}))
}

// Callers creates client certificates of every kind, and returns their names.
func (s *Dir) Callers() []string {
	s.t.Helper()
	other := s.Authority("other", nil)
	s.Issue("other-ca", other, nil)
	s.Issue("namesake-ca", s.Authority("root", nil), nil)
	s.Issue("expired", nil, func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) })
	s.Issue("early", nil, func(c *x509.Certificate) { c.NotBefore = time.Now().Add(time.Minute) })
	s.Issue("revoked", nil, func(c *x509.Certificate) { c.SerialNumber = big.NewInt(RevokedSerial) })
	s.Issue("server-only", nil, func(c *x509.Certificate) { c.ExtKeyUsage = c.ExtKeyUsage[:1] })
	s.Issue("client-only", nil, func(c *x509.Certificate) { c.ExtKeyUsage = c.ExtKeyUsage[1:] })
	s.Issue("any-usage", nil, func(c *x509.Certificate) {
		c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageAny}
	})
	s.Issue("no-usage", nil, func(c *x509.Certificate) { c.ExtKeyUsage = nil })
	s.Issue("self-signed", nil, func(c *x509.Certificate) { c.Subject.CommonName = "self" })
	s.Issue("is-ca", nil, func(c *x509.Certificate) { c.IsCA, c.BasicConstraintsValid = true, true })
	s.Issue("other-name", nil, func(c *x509.Certificate) { c.Subject.CommonName = "nobody" })
	s.Issue("other-host", nil, func(c *x509.Certificate) { c.DNSNames = []string{"n.invalid"} })
	s.Issue("other-address", nil, func(c *x509.Certificate) {
		c.DNSNames, c.IPAddresses = []string{"m.example"}, []net.IP{net.IPv4(10, 9, 9, 9)}
	})
	s.Issue("only-other-address", nil, func(c *x509.Certificate) {
		c.DNSNames, c.IPAddresses = nil, []net.IP{net.IPv4(10, 9, 9, 9)}
	})
	s.Issue("no-names", nil, func(c *x509.Certificate) { c.DNSNames, c.IPAddresses = nil, nil })
	s.Issue("policies", nil, WithCriticalPolicies)
	deputy := s.Authority("deputy", s.Root)
	s.Issue("chain", deputy, nil, deputy.Pem)
	s.Issue("half-chain", deputy, nil)
	stale := s.Authority("stale", s.Root, func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) })
	s.Issue("stale-chain", stale, nil, stale.Pem)
	gone := s.Authority("gone", nil, func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) })
	s.Issue("expired-ca", gone, nil)
	narrow := s.Authority("narrow", nil, func(c *x509.Certificate) {
		c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}
	})
	s.Issue("narrow-ca", narrow, nil)
	named := s.Authority("named", nil, func(c *x509.Certificate) {
		c.PermittedDNSDomainsCritical, c.PermittedDNSDomains = true, []string{"else.example"}
	})
	s.Issue("named-ca", named, nil)
	s.Write("ca.pem", slices.Concat(s.Root.Pem, gone.Pem, narrow.Pem, named.Pem))
	return []string{"", "good", "other-ca", "namesake-ca", "expired", "early", "revoked", "server-only",
		"client-only", "any-usage", "no-usage", "self-signed", "is-ca", "other-name", "other-host",
		"other-address", "only-other-address", "no-names", "chain", "half-chain", "stale-chain",
		"expired-ca", "narrow-ca", "named-ca", "policies"}
}

// WithCriticalPolicies adds a critical certificatePolicies extension with the policy 1.2.3.4.
func WithCriticalPolicies(c *x509.Certificate) {
	c.ExtraExtensions = []pkix.Extension{{Id: []int{2, 5, 29, 32}, Critical: true, Value: []byte{0x30, 7, 0x30, 5, 6, 3, 42, 3, 4}}}
}

// Config returns a client TLS configuration with the named certificate, or with none if name is empty.
func (s *Dir) Config(name string) *tls.Config {
	s.t.Helper()
	pool := x509.NewCertPool()
	pool.AddCert(s.Root.cert)
	config := &tls.Config{RootCAs: pool, ServerName: "127.0.0.1"}
	if name != "" {
		pair, err := tls.LoadX509KeyPair(s.Path(name+".pem"), s.Path(name+"-key.pem"))
		s.Must(err)
		// Send the certificate regardless of which CAs the server accepts.
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return &pair, nil
		}
	}
	return config
}

// TryTLS reports how far a TLS client gets. With TLS 1.3 the server verifies the client's certificate after the
// client's handshake, so a rejection arrives later, as an alert or as a closed connection. To tell such a rejection
// from a failed request, TryTLS connects a second time and waits for the rejection without sending anything.
func TryTLS(network, address string, config *tls.Config) string {
	conn, failure := connectTLS(network, address, config)
	if conn == nil {
		return failure
	}
	defer conn.Close()
	fmt.Fprint(conn, "GET /version HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
	answer, requestErr := http.ReadResponse(bufio.NewReader(conn), nil)
	if requestErr == nil {
		answer.Body.Close()
		return fmt.Sprint("served ", answer.StatusCode)
	}
	silent, failure := connectTLS(network, address, config)
	if silent == nil {
		return "second connection: " + failure
	}
	defer silent.Close()
	if _, err := silent.Read(make([]byte, 1)); err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
		return "after the handshake: " + outcomeKind(err)
	}
	return "request: " + outcomeKind(requestErr)
}

// connectTLS completes the client's handshake, or returns nil and a description of the failure. The connection's
// deadline starts before the dial, so it expires before a server's own 5 s timeout closes an idle connection.
func connectTLS(network, address string, config *tls.Config) (*tls.Conn, string) {
	deadline := time.Now().Add(5 * time.Second)
	raw, err := (&net.Dialer{Deadline: deadline}).Dial(network, address)
	if err != nil {
		return nil, "nobody listens"
	}
	_ = raw.SetDeadline(deadline)
	conn := tls.Client(raw, config)
	if err := conn.Handshake(); err != nil {
		raw.Close()
		return nil, "handshake: " + outcomeKind(err)
	}
	return conn, ""
}

func outcomeKind(err error) string {
	text := err.Error()
	switch {
	case strings.Contains(text, "remote error"):
		return "refused"
	case strings.Contains(text, "failed to verify"), strings.Contains(text, "x509:"):
		return "the client refuses"
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), strings.Contains(text, "reset"),
		strings.Contains(text, "broken pipe"), strings.Contains(text, "conn could not be established"):
		return "cut off"
	}
	return text
}

// TryCertificates connects with each client certificate over TLS 1.2 and 1.3, and reports only the kind of each
// outcome.
func (s *Dir) TryCertificates(network, address string, callers []string, protocols ...string) []string {
	s.t.Helper()
	lines := make([]string, 2*len(callers))
	var wg sync.WaitGroup
	for i, name := range callers {
		for j, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
			config := s.Config(name)
			config.MinVersion, config.MaxVersion, config.NextProtos = version, version, protocols
			wg.Go(func() {
				lines[2*i+j] = fmt.Sprintf("%s by %s: %s", name, tls.VersionName(version),
					TryTLS(network, address, config))
			})
		}
	}
	wg.Wait()
	return lines
}

// FetchTLS fetches a URL with whichever HTTP version the server offers.
func FetchTLS(url string, config *tls.Config) string {
	client := http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{
		TLSClientConfig: config, ForceAttemptHTTP2: true, DisableKeepAlives: true}}
	p, err := client.Get(url)
	if err != nil {
		return "no answer: " + outcomeKind(err)
	}
	defer p.Body.Close()
	body, err := io.ReadAll(p.Body)
	if err != nil || strings.HasSuffix(url, "/metrics") {
		body = nil
	}
	return fmt.Sprintf("%s %d %s %q", p.Proto, p.StatusCode, p.Header.Get("Content-Type"), httpcall.WithoutDecidedVersions(body))
}

func (s *Dir) CtlFlags(name string) []string {
	flags := []string{"--cacert=" + s.Path("ca.pem")}
	if name != "" {
		flags = append(flags, "--cert="+s.Path(name+".pem"), "--key="+s.Path(name+"-key.pem"))
	}
	return flags
}

// Presented returns the serial number of a server's certificate.
func (s *Dir) Presented(address string) string {
	config := s.Config("good")
	config.RootCAs, config.InsecureSkipVerify = nil, true
	conn, err := tls.DialWithDialer(&net.Dialer{Timeout: 5 * time.Second}, "tcp", address, config)
	if err != nil {
		return "none: " + outcomeKind(err)
	}
	defer conn.Close()
	return conn.ConnectionState().PeerCertificates[0].SerialNumber.Text(16)
}

// Secure switches the peer ports of a cluster to TLS.
func Secure(c *harness.Cluster, flags ...string) {
	var initial []string
	for _, m := range c.Members {
		m.Advertise = strings.Replace(m.PeerURL(), "http:", "https:", 1)
		initial = append(initial, m.Name+"="+m.Advertise)
		m.Flags = append(slices.Clone(m.Flags), append(flags, "--listen-peer-urls="+m.Advertise)...)
	}
	for _, m := range c.Members {
		m.Initial = strings.Join(initial, ",")
	}
}

// ForUsers returns certificates for ann and root, and the flags of a member
// that accepts them.
func ForUsers(t *testing.T) (*Dir, []string) {
	s := NewDir(t)
	for _, name := range []string{"ann", "root", ""} {
		s.Issue("cn-"+name, nil, func(c *x509.Certificate) { c.Subject.CommonName = name })
	}
	return s, append(slices.Clone(fixture.CheapBcrypt), "--cert-file="+s.Path("good.pem"), "--key-file="+s.Path("good-key.pem"),
		"--trusted-ca-file="+s.Path("ca.pem"), "--client-cert-auth")
}

// SelfSigned creates a self-signed certificate for the loopback address.
func SelfSigned(t *testing.T) (cert, key string) {
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "hostile"},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		IsCA:        true, BasicConstraintsValid: true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &private.PublicKey, private)
	if err != nil {
		t.Fatal(err)
	}
	secret, err := x509.MarshalECPrivateKey(private)
	if err != nil {
		t.Fatal(err)
	}
	write := func(name, kind string, der []byte) string {
		path := filepath.Join(t.TempDir(), name)
		text := pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
		if err := os.WriteFile(path, text, 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	return write("cert.pem", "CERTIFICATE", der), write("key.pem", "EC PRIVATE KEY", secret)
}
