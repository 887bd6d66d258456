package monitoring

import (
	"io"
	"net"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// alertHandshakes checks that health checks and a single mistake raise no alert, but a client that keeps failing does.
func alertHandshakes(t *testing.T) {
	m := harness.Prepare(t, harness.Ours, "--auto-tls")
	secure := fixture.LocalAddress(harness.FreePort())
	m.Flags = append(m.Flags, "--listen-client-urls="+m.ClientURL()+",https://"+secure)
	harness.MustStart(t, m)
	connect := func(text string) {
		conn := expect.ResultOf(net.Dial("tcp", secure))(t)
		defer conn.Close()
		if text != "" {
			_, _ = io.WriteString(conn, text)
			_, _ = io.Copy(io.Discard, conn)
		}
	}
	const plain = "GET /health HTTP/1.1\r\n\r\n"
	p := newPrometheus(t, m)
	p.scrape(2, 0)
	connect(plain)
	for range 24 {
		connect("")
		p.scrape(2, 0)
	}
	p.expect(nil)
	for range 12 {
		connect(plain)
		p.scrape(4, 0)
	}
	p.expect([]string{"quorateHandshakesRejected"})
}
