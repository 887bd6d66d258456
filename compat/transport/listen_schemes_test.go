package transport

import (
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/httpcall"
	"quorate/compat/internal/testcert"
)

// TestTLSAndPlaintextShareAPort serves TLS and plaintext on the same port, with the two URLs in either order.
func TestTLSAndPlaintextShareAPort(t *testing.T) {
	harness.Parallel(t)
	cert, key := testcert.SelfSigned(t)
	out := fixture.Both(func(kind harness.Kind) string {
		var lines []string
		for _, order := range []string{"http,https", "https,http"} {
			m := harness.Prepare(t, kind, "--cert-file="+cert, "--key-file="+key)
			var urls []string
			for scheme := range strings.SplitSeq(order, ",") {
				urls = append(urls, scheme+"://"+m.Endpoint())
			}
			m.Flags = append(m.Flags, "--listen-client-urls="+strings.Join(urls, ","))
			harness.MustStart(t, m)
			// The certificate is self-signed and exists only for this test.
			trusting := &tls.Config{InsecureSkipVerify: true}
			for _, url := range urls {
				client := http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{TLSClientConfig: trusting}}
				said := "no answer"
				if p, err := client.Get(url + "/health"); err == nil {
					body, _ := io.ReadAll(p.Body)
					p.Body.Close()
					said = string(body)
				}
				lines = append(lines, fmt.Sprint(order, ": ", url[:5], " ", said))
			}
			conn, err := grpc.NewClient(m.Endpoint(), grpc.WithTransportCredentials(credentials.NewTLS(trusting)))
			if err != nil {
				t.Fatal(err)
			}
			p, err := pb.NewKVClient(conn).Range(t.Context(), &pb.RangeRequest{Key: []byte("a")})
			conn.Close()
			lines = append(lines, fmt.Sprint(order, ": gRPC with TLS ", p.GetCount(), err), order+": gRPC "+httpcall.ProbeGRPC("passthrough:///"+m.Endpoint()))
			harness.MustStop(t, m)
		}
		return expect.JoinLines(lines)
	})
	t.Logf("%s", out[0])
	if out[0] != out[1] || strings.Contains(out[0], "no answer") {
		t.Error(expect.SideBySide(out[0], out[1]))
	}
}

// TestWildcardListensOnIPv4AndIPv6 listens on the wildcard address, in its IPv4 and its IPv6 form.
func TestWildcardListensOnIPv4AndIPv6(t *testing.T) {
	harness.Parallel(t)
	out := fixture.Both(func(kind harness.Kind) string {
		var lines []string
		for _, host := range []string{"0.0.0.0", "[::]"} {
			m := harness.Prepare(t, kind)
			port := strings.TrimPrefix(m.Endpoint(), "127.0.0.1")
			m.Flags = append(m.Flags, "--listen-client-urls=http://"+host+port)
			harness.MustStart(t, m)
			for _, address := range []string{"127.0.0.1", "[::1]"} {
				conn, err := net.DialTimeout("tcp", address+port, 5*time.Second)
				if err == nil {
					conn.Close()
				}
				lines = append(lines, fmt.Sprintf("%s from %s: %v", host, address, err == nil))
			}
			harness.MustStop(t, m)
		}
		return expect.JoinLines(lines)
	})
	t.Logf("%s", out[0])
	if out[0] != out[1] {
		t.Error(expect.SideBySide(out[0], out[1]))
	}
}
