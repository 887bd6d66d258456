package transport

import (
	"crypto/tls"
	"fmt"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/rawhttp2"
)

// TestKeepaliveTLS checks that with TLS the ping policy applies only on a port that serves gRPC alone.
func TestKeepaliveTLS(t *testing.T) {
	harness.Parallel(t)
	for _, one := range []struct {
		name  string
		flags []string
	}{
		{"a port for all", nil},
		{"a port for gRPC alone", []string{"--listen-client-http-urls=http://127.0.0.1:0"}},
	} {
		t.Run(one.name, func(t *testing.T) {
			harness.Parallel(t)
			out := fixture.Both(func(kind harness.Kind) string {
				_, ways := rawhttp2.LaunchWithClientPorts(t, kind, one.flags...)
				var lines []string
				for _, way := range ways {
					conn, err := way.Dial()
					if err != nil {
						return err.Error()
					}
					defer conn.Close()
					if c, ok := conn.(*tls.Conn); ok {
						lines = append(lines, c.ConnectionState().NegotiatedProtocol)
					}
					w := wireOver(conn)
					w.pings(8, 0)
					w.call(apicase.RangePath, []byte{0x0a, 1, 'a'})
					w.pings(8, 0)
					lines = append(lines, fmt.Sprintf("%s:\n%s", way.Name, expect.JoinLines(w.lines)))
				}
				return expect.JoinLines(lines)
			})
			t.Logf("%s", out[0])
			if out[0] != out[1] {
				harness.Timing(t).Errorf("answers differ\n%s", expect.SideBySide(out[0], out[1]))
			}
		})
	}
}
