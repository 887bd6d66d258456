package compat

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
)

// gatewayBins returns the paths of the etcd and Quorate binaries.
func gatewayBins(t *testing.T) [2]string {
	t.Helper()
	tools := ownTools(t)
	return [2]string{filepath.Join(filepath.Dir(tools.Etcdctl), "etcd"), tools.Ours}
}

// gatewayTLSFlags matches the help lines for the flags that only our gateway has.
var gatewayTLSFlags = regexp.MustCompile(`(?m)^flags: *--(cert-file|key-file|client-trusted-ca-file) string\n`)

// compareWords runs two binaries with the same arguments, and compares their exit status and output. It ignores log
// lines and the descriptions in help texts.
func compareWords(t *testing.T, bins [2]string, words ...string) {
	t.Helper()
	var said [2]string
	for i, bin := range bins {
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		cmd := exec.CommandContext(ctx, bin, words...)
		cmd.Env = harness.CleanEnv()
		cmd.Dir = t.TempDir()
		var stdout, stderr bytes.Buffer
		cmd.Stdout, cmd.Stderr = &stdout, &stderr
		_ = cmd.Run()
		cancel()
		logless := ""
		for part := range strings.Lines(stderr.String()) {
			if !strings.HasPrefix(part, "{") { // skip log lines, which contain timestamps
				logless += part
			}
		}
		said[i] = strings.Join([]string{cmd.ProcessState.String(), withoutProse(stdout.String()), withoutProse(logless)}, "\n")
		if words[0] == "gateway" {
			said[i] = gatewayTLSFlags.ReplaceAllString(said[i], "")
		}
	}
	if said[0] != said[1] {
		t.Errorf("%s\n%s", strings.Join(words, " "), sideBySide(said[0], said[1]))
	}
}

// TestTCPGatewayWords compares the flags and startup errors of `etcd gateway` with ours.
func TestTCPGatewayWords(t *testing.T) {
	t.Parallel()
	bins := gatewayBins(t)
	for _, line := range []string{
		"gateway", "gateway --help", "gateway start --help", "gateway start --nosuch", "gateway nosuch", "gateway start --retry-delay=x",
		"gateway start --endpoints=a", "gateway start --listen-addr=x", "gateway start --listen-addr=127.0.0.1:2379",
		"gateway start --endpoints=http://localhost:23790", "gateway start --endpoints=127.0.0.1:9 --listen-addr=127.0.0.1:99999",
		"gateway start --listen-addr=nosuch.invalid:1", "gateway start --endpoints=nosuch.invalid:1", "gateway start extra --endpoints=",
	} {
		compareWords(t, bins, strings.Fields(line)...)
	}
}

// TestTCPGateway runs each gateway in front of two members and one unused port. Clients must keep working when a member
// is killed.
func TestTCPGateway(t *testing.T) {
	t.Parallel()
	for i, bin := range gatewayBins(t) {
		c := harness.LaunchCluster(t, false, mix("QQQ").kinds())
		address := host(harness.FreePort())
		endpoints := []string{c.Members[0].Endpoint(), "http://" + c.Members[1].Endpoint(), host(harness.FreePort())}
		cmd := exec.Command(bin, "gateway", "start", "--listen-addr="+address, "--endpoints="+strings.Join(endpoints, ","), "--retry-delay=1s")
		cmd.Env = harness.CleanEnv()
		log := filepath.Join(t.TempDir(), "log")
		file, err := os.Create(log)
		if err != nil {
			t.Fatal(err)
		}
		cmd.Stderr = file
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait(); file.Close() })
		until := func(what string) {
			t.Helper()
			for deadline := time.Now().Add(30 * time.Second); ; time.Sleep(20 * time.Millisecond) {
				text, _ := os.ReadFile(log)
				if strings.Contains(string(text), what) {
					return
				}
				if time.Now().After(deadline) {
					t.Fatalf("%s does not log %q\n%s", bin, what, text)
				}
			}
		}
		until("ready to proxy client requests")
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{address}, DialTimeout: 10 * time.Second})
		if err != nil {
			t.Fatal(err)
		}
		put := func(n int) {
			t.Helper()
			ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
			defer cancel()
			// Retry, because a put that is in flight fails when its member is killed.
			for ; ; time.Sleep(50 * time.Millisecond) {
				if _, err := client.Put(ctx, "k", fmt.Sprint(n)); err == nil {
					return
				} else if ctx.Err() != nil {
					t.Fatalf("gateway %d: %v", i, err)
				}
			}
		}
		for n := range 20 {
			put(n)
		}
		c.Members[0].Kill()
		put(20)
		c.Members[0].Start()
		c.Members[1].Kill()
		until("deactivated endpoint")
		put(21)
		client.Close()
	}
}

// TestTCPGatewayTLS terminates TLS at the gateway, which etcd cannot do. Only clients with a certificate may reach the
// plain member.
func TestTCPGatewayTLS(t *testing.T) {
	t.Parallel()
	s := newCertDir(t)
	m := harness.Launch(t, harness.Ours)
	address := host(harness.FreePort())
	cmd := exec.Command(gatewayBins(t)[1], "gateway", "start", "--listen-addr="+address, "--endpoints="+m.Endpoint(),
		"--cert-file="+s.path("good.pem"), "--key-file="+s.path("good-key.pem"), "--client-trusted-ca-file="+s.path("ca.pem"))
	cmd.Env = harness.CleanEnv()
	s.must(cmd.Start())
	t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(s.root.pem)
	own, err := tls.LoadX509KeyPair(s.path("good.pem"), s.path("good-key.pem"))
	s.must(err)
	put := func(secure *tls.Config) error {
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{"https://" + address}, DialTimeout: 10 * time.Second, TLS: secure})
		s.must(err)
		defer client.Close()
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		_, err = client.Put(ctx, "k", "v")
		return err
	}
	if err := put(&tls.Config{RootCAs: roots, Certificates: []tls.Certificate{own}}); err != nil {
		t.Error(err)
	}
	if err := put(&tls.Config{RootCAs: roots}); err == nil {
		t.Error("a client without a certificate is served")
	}
	// A watch has no deadline, so ctl keeps running until it has printed the hint for http:// on a TLS port.
	ctl := exec.CommandContext(proxyContext(t), gatewayBins(t)[1], "ctl", "--endpoints=http://"+address, "--dial-timeout=1ms", "watch", "k")
	ctl.Env = harness.CleanEnv()
	stderr, err := ctl.StderrPipe()
	s.must(err)
	s.must(ctl.Start())
	t.Cleanup(func() { _ = ctl.Process.Kill(); _ = ctl.Wait() })
	lines := bufio.NewScanner(stderr)
	for lines.Scan() && !strings.HasPrefix(lines.Text(), "Hint: ") {
	}
	if !strings.Contains(lines.Text(), "https://") {
		t.Errorf("ctl does not suggest https:// for a TLS port: %q", lines.Text())
	}
}
