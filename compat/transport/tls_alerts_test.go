package transport

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"os/exec"
	"strings"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/testcert"
)

// TestTLSAlerts makes the clients of both products reject server certificates, and compares the TLS alerts that the
// server receives.
func TestTLSAlerts(t *testing.T) {
	harness.Parallel(t)
	s := testcert.NewDir(t)
	s.Issue("strange", s.Authority("strange-ca", nil), nil)
	s.Issue("over", nil, func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) })
	s.Issue("elsewhere", nil, func(c *x509.Certificate) { c.IPAddresses, c.DNSNames = nil, []string{"elsewhere"} })
	s.Issue("for-clients", nil, func(c *x509.Certificate) { c.ExtKeyUsage = c.ExtKeyUsage[1:] })
	tools, err := harness.LoadTools()
	if err != nil {
		t.Fatal(err)
	}
	told := func(name string, tool ...string) string {
		pair, err := tls.LoadX509KeyPair(s.Path(name+".pem"), s.Path(name+"-key.pem"))
		if err != nil {
			t.Fatal(err)
		}
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer listener.Close()
		command := exec.Command(tool[0], append(tool[1:], "--endpoints=https://"+listener.Addr().String(),
			"--cacert="+s.Path("ca.pem"), "--command-timeout=3s", "get", "a")...)
		command.Env = harness.CleanEnv()
		if err := command.Start(); err != nil {
			t.Fatal(err)
		}
		defer func() { _ = command.Process.Kill(); _ = command.Wait() }()
		conn, err := listener.Accept()
		if err != nil {
			return err.Error()
		}
		defer conn.Close()
		_ = conn.SetDeadline(time.Now().Add(5 * time.Second))
		server := tls.Server(conn, &tls.Config{Certificates: []tls.Certificate{pair}, NextProtos: []string{"h2"}})
		if err := server.Handshake(); err != nil {
			return err.Error()
		}
		// With TLS 1.3, the server finishes its handshake before the client has verified the certificate.
		_, err = server.Read(make([]byte, 1))
		return fmt.Sprint(err)
	}
	for _, name := range []string{"strange", "over", "elsewhere", "for-clients"} {
		theirs, ours := told(name, tools.Etcdctl), told(name, tools.Ours, "ctl")
		t.Log(name, theirs)
		const alert = "remote error: tls: "
		if !strings.HasPrefix(theirs, alert) || strings.Contains(ours, "reset") || strings.Contains(ours, "broken pipe") {
			// A client that closes with unread data resets the connection, which can discard its alert.
			harness.Timing(t).Errorf("%s: etcdctl says %q, ours %q", name, theirs, ours)
		} else if theirs != ours {
			t.Errorf("%s: etcdctl says %q, ours %q", name, theirs, ours)
		}
	}
}
