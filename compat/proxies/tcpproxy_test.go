package proxies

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
	"quorate/compat/internal/cli"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/testcert"
)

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
		said[i] = strings.Join([]string{cmd.ProcessState.String(), cli.WithoutProse(stdout.String()), cli.WithoutProse(logless)}, "\n")
		if words[0] == "gateway" {
			said[i] = gatewayTLSFlags.ReplaceAllString(said[i], "")
		}
	}
	if said[0] != said[1] {
		t.Errorf("%s\n%s", strings.Join(words, " "), expect.SideBySide(said[0], said[1]))
	}
}

// TestTCPGatewayFlagsMatchEtcd compares the flags and startup errors of `etcd gateway` with ours.
func TestTCPGatewayFlagsMatchEtcd(t *testing.T) {
	harness.Parallel(t)
	bins := fixture.ServerBinaries(t)
	for _, line := range []string{
		"gateway", "gateway --help", "gateway start --help", "gateway start --nosuch", "gateway start --retry-delay=x",
		"gateway start --endpoints=a", "gateway start --listen-addr=x", "gateway start --listen-addr=127.0.0.1:2379",
		"gateway start --endpoints=http://localhost:23790", "gateway start --endpoints=127.0.0.1:9 --listen-addr=127.0.0.1:99999",
		"gateway start --listen-addr=nosuch.invalid:1", "gateway start --endpoints=nosuch.invalid:1", "gateway start --endpoints=",
	} {
		compareWords(t, bins, strings.Fields(line)...)
	}
}

// TestProxiesRejectUnusedWords asserts the failures for words that etcd's proxies ignore.
func TestProxiesRejectUnusedWords(t *testing.T) {
	harness.Parallel(t)
	ours := cli.Utl{Tool: []string{fixture.OwnTools(t).Ours}, Dir: t.TempDir()}
	for _, proxy := range []string{"gateway", "grpc-proxy"} {
		for line, reason := range map[string]string{"nosuch": "unknown command", "start extra --endpoints=": "too many arguments"} {
			if _, stderr, code := ours.Run(strings.Fields(proxy + " " + line)...); code != 1 || !strings.Contains(stderr, reason) {
				t.Errorf("%s %s: exit %d, %s", proxy, line, code, stderr)
			}
		}
	}
}

// TestTCPGatewayFailsOver runs each gateway in front of two members and one unused port. Clients must keep working when
// a member is killed.
func TestTCPGatewayFailsOver(t *testing.T) {
	harness.Parallel(t)
	for i, bin := range fixture.ServerBinaries(t) {
		c := harness.LaunchCluster(t, false, clusters.Mix("QQQ").Kinds())
		address := fixture.LocalAddress(harness.FreePort())
		endpoints := []string{c.Members[0].Endpoint(), "http://" + c.Members[1].Endpoint(), fixture.LocalAddress(harness.FreePort())}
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
	harness.Parallel(t)
	s := testcert.NewDir(t)
	m := harness.Launch(t, harness.Ours)
	address := fixture.LocalAddress(harness.FreePort())
	cmd := exec.Command(fixture.ServerBinaries(t)[1], "gateway", "start", "--listen-addr="+address, "--endpoints="+m.Endpoint(),
		"--cert-file="+s.Path("good.pem"), "--key-file="+s.Path("good-key.pem"), "--client-trusted-ca-file="+s.Path("ca.pem"))
	cmd.Env = harness.CleanEnv()
	s.Must(cmd.Start())
	t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(s.Root.Pem)
	own, err := tls.LoadX509KeyPair(s.Path("good.pem"), s.Path("good-key.pem"))
	s.Must(err)
	put := func(secure *tls.Config) error {
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{"https://" + address}, DialTimeout: 10 * time.Second, TLS: secure})
		s.Must(err)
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
	ctl := exec.CommandContext(proxyContext(t), fixture.ServerBinaries(t)[1], "ctl", "--endpoints=http://"+address, "--dial-timeout=1ms", "watch", "k")
	ctl.Env = harness.CleanEnv()
	stderr, err := ctl.StderrPipe()
	s.Must(err)
	s.Must(ctl.Start())
	t.Cleanup(func() { _ = ctl.Process.Kill(); _ = ctl.Wait() })
	lines := bufio.NewScanner(stderr)
	for lines.Scan() && !strings.HasPrefix(lines.Text(), "Hint: ") {
	}
	if !strings.Contains(lines.Text(), "https://") {
		t.Errorf("ctl does not suggest https:// for a TLS port: %q", lines.Text())
	}
}
