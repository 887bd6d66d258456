// Package chains compares Quorate's verification of certificates with Go's crypto/x509, on generated chains.
package chains

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"quorate/compat/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

// hangTimeout ends a handshake that hangs.
const hangTimeout = time.Minute

var versions = []uint16{tls.VersionTLS12, tls.VersionTLS13}

// variations gives each of `changes` to each certificate of chains of these lengths.
func variations(form trait, changes []trait, lengths ...int) (all []chain) {
	for _, length := range lengths {
		for at := range length {
			for _, change := range changes {
				all = append(all, generate(length, form, at, change))
			}
		}
	}
	return all
}

func TestMemberAcceptsTheClientChainsThatGoAccepts(t *testing.T) {
	all := variations(usual, slices.Concat(traits, forms), 1, 2, 3, 4)
	for _, form := range forms {
		all = append(all, variations(form, traits, 2, 3)...)
	}
	var trusted [][]byte
	for _, c := range all {
		trusted = append(trusted, c.trusted...)
	}
	own := generate(1, usual, 0, usual).presented
	address := fmt.Sprintf("127.0.0.1:%d", harness.FreePort())
	m := harness.Prepare(t, harness.Ours, "--trusted-ca-file="+writePEM(t, "CERTIFICATE", trusted...),
		"--cert-file="+writePEM(t, "CERTIFICATE", own.Certificate...),
		"--key-file="+writePEM(t, "PRIVATE KEY", must(x509.MarshalPKCS8PrivateKey(own.PrivateKey))))
	m.Flags = append(m.Flags, "--listen-client-urls=https://"+address+","+m.ClientURL())
	harness.MustStart(t, m)
	request := func(c chain, version uint16) error {
		conn := tls.Client(must(net.Dial("tcp", address)), &tls.Config{
			RootCAs: pool(own.Certificate), ServerName: "127.0.0.1", MaxVersion: version,
			GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &c.presented, nil },
		})
		defer conn.Close()
		must(0, conn.SetDeadline(time.Now().Add(hangTimeout)))
		// With TLS 1.3, only a response shows that the certificate was accepted.
		_, err := io.WriteString(conn, "GET /version HTTP/1.0\r\n\r\n")
		if err == nil {
			_, err = conn.Read(make([]byte, 1))
		}
		return err
	}
	compare(t, all, x509.VerifyOptions{KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}, request)
	stolen := all[0]
	stolen.presented.PrivateKey = newKey()
	for _, version := range versions {
		if request(all[0], version) != nil || request(stolen, version) == nil {
			t.Errorf("%s: a good certificate must be accepted with its own key only", tls.VersionName(version))
		}
	}
}

func TestCtlAcceptsTheServerChainsThatGoAccepts(t *testing.T) {
	all := variations(usual, slices.Concat(traits, forms), 2)
	unrelated := generate(1, usual, 0, usual).trusted // A CA file must not be empty.
	compare(t, all, x509.VerifyOptions{DNSName: "127.0.0.1"}, func(c chain, version uint16) error {
		listener := must(net.ListenTCP("tcp", &net.TCPAddr{IP: net.IP{127, 0, 0, 1}}))
		defer listener.Close()
		must(0, listener.SetDeadline(time.Now().Add(hangTimeout)))
		ctl := exec.Command(must(harness.LoadTools()).Ours, "ctl", "get", "key", "--command-timeout="+hangTimeout.String(),
			"--endpoints=https://"+listener.Addr().String(), "--cacert="+writePEM(t, "CERTIFICATE", slices.Concat(unrelated, c.trusted)...))
		ctl.Env = harness.CleanEnv()
		must(0, ctl.Start())
		defer func() { _, _ = ctl.Process.Kill(), ctl.Wait() }()
		conn := tls.Server(must(listener.Accept()), &tls.Config{Certificates: []tls.Certificate{c.presented}, MaxVersion: version})
		defer conn.Close()
		return conn.Handshake()
	})
}

// compare checks that `handshake` succeeds for exactly the supported chains that Go accepts.
func compare(t *testing.T, all []chain, options x509.VerifyOptions, handshake func(chain, uint16) error) {
	accepted, unsupported := 0, 0
	for i, c := range all {
		options.Roots, options.Intermediates = pool(c.trusted), pool(c.presented.Certificate[1:])
		_, theirs := must(x509.ParseCertificate(c.presented.Certificate[0])).Verify(options)
		switch ours := handshake(c, versions[i%len(versions)]); {
		case (ours == nil) != (theirs == nil && !c.isUnsupported):
			t.Errorf("%s (unsupported: %t): Quorate: %v; Go: %v", c.name, c.isUnsupported, ours, theirs)
		case ours == nil:
			accepted++
		case theirs == nil:
			unsupported++
		}
	}
	t.Logf("of %d chains, both accept %d, and only Go accepts %d", len(all), accepted, unsupported)
	if accepted == 0 || accepted+unsupported == len(all) {
		t.Error("the generator must make both good and bad chains")
	}
}

func pool(certificates [][]byte) *x509.CertPool {
	all := x509.NewCertPool()
	for _, der := range certificates {
		all.AddCert(must(x509.ParseCertificate(der)))
	}
	return all
}

func writePEM(t *testing.T, kind string, blocks ...[]byte) string {
	var text []byte
	for _, block := range blocks {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: block})...)
	}
	path := filepath.Join(t.TempDir(), "file.pem")
	must(0, os.WriteFile(path, text, 0o600))
	return path
}
