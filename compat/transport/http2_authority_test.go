package transport

import (
	"fmt"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/rawhttp2"
)

// authorities lists values that clients send as :authority. The Go client 3.5.0 (used by Kubernetes 1.22) begins it
// with "#initially", and gRPC's C core sends the escaped path of a Unix socket.
var authorities = []string{"localhost:2379", "[::1]:2379", "", "/", "%", "#", " ", "a%2Fb", "/run/etcd.sock",
	"a:b:c:1", "#initially=[http://10.0.0.1:2379;http://10.0.0.2:2379]", "[::1", "schlüssel",
	strings.Repeat("%", 300)}

const statusPath = "/etcdserverpb.Maintenance/Status"

// TestAnyAuthorityHeaderIsAccepted checks that a server accepts any :authority, both as a literal and when it is
// indexed in the HPACK table.
func TestAnyAuthorityHeaderIsAccepted(t *testing.T) {
	harness.Parallel(t)
	out := fixture.Both(func(kind harness.Kind) string {
		_, ways := rawhttp2.LaunchWithClientPorts(t, kind)
		var lines []string
		for _, way := range ways {
			for _, authority := range authorities {
				a := rawhttp2.NewClient(way)
				for _, path := range []string{apicase.RangePath, statusPath, apicase.RangePath} {
					message := []byte{}
					if path == apicase.RangePath {
						message = []byte{0x0a, 1, 'a'}
					}
					a.Ask(rawhttp2.Headers(path, ":authority="+authority), message, false)
					lines = append(lines, fmt.Sprintf("%s: %q: %s", way.Name, authority, a.Ended(5*time.Second)))
				}
				a.Conn.Close()
			}
			// These requests have a host header. A request with neither host nor :authority is left out, because
			// grpc-go 1.83 and later rejects it and Quorate serves it.
			for _, changes := range [][]string{{":authority", "host=#"}, {"host=other"}} {
				a := rawhttp2.NewClient(way)
				a.Ask(rawhttp2.Headers(apicase.RangePath, changes...), []byte{0x0a, 1, 'a'}, false)
				lines = append(lines, fmt.Sprintf("%s: %q: %s", way.Name, changes, a.Ended(5*time.Second)))
				a.Conn.Close()
			}
		}
		return expect.JoinLines(lines)
	})
	t.Logf("%s", out[0])
	if out[0] != out[1] {
		t.Errorf("answers differ\n%s", expect.SideBySide(out[0], out[1]))
	}
	if count := strings.Count(out[1], `status 0`); count < 2*3*len(authorities) {
		t.Errorf("%d requests were answered", count)
	}
}

// TestAuthorityHeadersOfGrpcClients sends the same :authority values through the real gRPC client library.
func TestAuthorityHeadersOfGrpcClients(t *testing.T) {
	harness.Parallel(t)
	out := fixture.Both(func(kind harness.Kind) string {
		m := harness.Launch(t, kind)
		var lines []string
		for _, authority := range authorities {
			conn, err := m.Dial(grpc.WithAuthority(authority))
			if err != nil {
				lines = append(lines, err.Error())
				continue
			}
			for range 2 {
				p, err := pb.NewKVClient(conn).Put(t.Context(), &pb.PutRequest{Key: []byte("a")})
				lines = append(lines, fmt.Sprintf("%q: %s, revision %d", authority, harness.Error(err),
					p.GetHeader().GetRevision()))
			}
		}
		return expect.JoinLines(lines)
	})
	t.Logf("%s", out[0])
	if out[0] != out[1] {
		t.Errorf("answers differ\n%s", expect.SideBySide(out[0], out[1]))
	}
}

// TestInvalidSchemesAndPaths sends schemes and paths that are invalid in a URL. Any unknown path gives UNIMPLEMENTED,
// although the message may differ. Only the plaintext port is compared, because etcd's TLS port is stricter.
func TestInvalidSchemesAndPaths(t *testing.T) {
	harness.Parallel(t)
	out := fixture.Both(func(kind harness.Kind) string {
		_, ways := rawhttp2.LaunchWithClientPorts(t, kind)
		var lines []string
		for _, way := range ways {
			if way.Name != "plain" {
				continue
			}
			for _, change := range []string{":scheme=https", ":scheme=unix", ":scheme=a b", ":scheme=%", ":scheme=http://",
				":scheme=", ":path=/a b", ":path=/etcdserverpb.KV/Range ", ":path=/<>", ":path=/ü/x", ":path=*", ":path=x/y",
				"te"} {
				a := rawhttp2.NewClient(way)
				a.Ask(rawhttp2.Headers(apicase.RangePath, change), []byte{0x0a, 1, 'a'}, false)
				ended, _, _ := strings.Cut(a.Ended(5*time.Second), ` "`)
				lines = append(lines, fmt.Sprintf("%q: %s", change, ended))
				a.Conn.Close()
			}
		}
		return expect.JoinLines(lines)
	})
	if out[0] != out[1] || !strings.Contains(out[0], "status 12") {
		t.Errorf("answers differ\n%s", expect.SideBySide(out[0], out[1]))
	}
}
