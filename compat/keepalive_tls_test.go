package compat

import (
	"crypto/tls"
	"fmt"
	"testing"

	"quorate/compat/harness"
)

// TestKeepaliveTLS checks that with TLS the ping policy applies only on a port that serves gRPC alone.
func TestKeepaliveTLS(t *testing.T) {
	t.Parallel()
	for _, one := range []struct {
		name  string
		flags []string
	}{
		{"a port for all", nil},
		{"a port for gRPC alone", []string{"--listen-client-http-urls=http://127.0.0.1:0"}},
	} {
		t.Run(one.name, func(t *testing.T) {
			t.Parallel()
			out := both(func(kind harness.Kind) string {
				_, ways := launchWithClientPorts(t, kind, one.flags...)
				var lines []string
				for _, way := range ways {
					conn, err := way.dial()
					if err != nil {
						return err.Error()
					}
					defer conn.Close()
					if c, ok := conn.(*tls.Conn); ok {
						lines = append(lines, c.ConnectionState().NegotiatedProtocol)
					}
					w := wireOver(conn)
					w.pings(8, 0)
					w.call(rangePath, []byte{0x0a, 1, 'a'})
					w.pings(8, 0)
					lines = append(lines, fmt.Sprintf("%s:\n%s", way.name, joinLines(w.lines)))
				}
				return joinLines(lines)
			})
			t.Logf("%s", out[0])
			if out[0] != out[1] {
				harness.Timing(t).Errorf("answers differ\n%s", sideBySide(out[0], out[1]))
			}
		})
	}
}
