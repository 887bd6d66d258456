package transport

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/httpcall"
)

// TestSeparateListenersMatchEtcd compares what each listener serves when every service has its own port or socket.
func TestSeparateListenersMatchEtcd(t *testing.T) {
	harness.Parallel(t)
	out := fixture.Both(func(kind harness.Kind) string {
		dir := t.TempDir()
		socket := filepath.Join(dir, "clients:1")
		httpPort, metricsPort := harness.FreePort(), harness.FreePort()
		m := harness.Prepare(t, kind,
			fmt.Sprintf("--listen-client-http-urls=http://127.0.0.1:%d", httpPort),
			fmt.Sprintf("--listen-metrics-urls=http://127.0.0.1:%d", metricsPort))
		// This flag overrides the earlier one. The member listens on TCP and on a Unix socket, and the harness dials
		// TCP.
		m.Flags = append(m.Flags, "--listen-client-urls="+m.ClientURL()+",unix://"+socket)
		if err := m.Start(); err != nil {
			return err.Error()
		}
		var lines []string
		for name, port := range map[string]string{"grpc": m.Endpoint(),
			"http": fmt.Sprint("127.0.0.1:", httpPort), "metrics": fmt.Sprint("127.0.0.1:", metricsPort)} {
			for _, path := range []string{"/version", "/health", "/metrics", "/livez", "/readyz", "/nonsense"} {
				lines = append(lines, name+path+": "+httpcall.Fetch("http://"+port+path))
			}
			lines = append(lines, name+" by gRPC: "+httpcall.ProbeGRPC("passthrough:///"+port))
		}
		lines = append(lines, "socket by gRPC: "+httpcall.ProbeGRPC("unix:"+socket))
		if err := m.Stop(); err != nil {
			return err.Error()
		}
		_, err := os.Stat(socket)
		lines = append(lines, fmt.Sprint("socket is gone: ", os.IsNotExist(err)))
		return expect.JoinLines(slices.Sorted(slices.Values(lines)))
	})
	t.Logf("%s", out[0])
	if out[0] != out[1] {
		t.Errorf("etcd:\n%s\nquorate:\n%s", out[0], out[1])
	}
}
