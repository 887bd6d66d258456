package transport

import (
	"cmp"
	"encoding/xml"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/rawhttp2"
)

// h2specDeviations are the cases of h2spec that Quorate fails on purpose.
var h2specDeviations = []string{
	// Go's net/http accepts frames of up to 1 MiB, and answers these headers with status 400.
	"http2/4.2: Sends a large size HEADERS frame that exceeds the SETTINGS_MAX_FRAME_SIZE",
	"http2/8.1.2.2: Sends a HEADERS frame that contains the connection-specific header field",
	"http2/8.1.2.2: Sends a HEADERS frame that contains the TE header field with any value other than \"trailers\"",
	// gRPC's C core resets idle streams, and grpc-go ignores that.
	"http2/5.1: idle: Sends a RST_STREAM frame",
	"http2/6.4: Sends a RST_STREAM frame on a idle stream",
}

// TestHTTP2Conformance runs h2spec, the HTTP/2 conformance suite, against the TLS port, where responses have bodies.
func TestHTTP2Conformance(t *testing.T) {
	harness.Parallel(t)
	// h2spec opens one stream more than the limit.
	_, ways := rawhttp2.LaunchWithClientPorts(t, harness.Ours, "--max-concurrent-streams=100")
	host, port, err := net.SplitHostPort(ways[1].Address)
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "report.xml")
	h2spec, err := harness.H2spec()
	if err != nil {
		t.Fatal(err)
	}
	// h2spec exits with an error because of the deviations, so only its report is checked.
	out, _ := exec.Command(h2spec, "--tls", "--insecure", "--strict", "--timeout=2",
		"--host="+host, "--port="+port, "--path=/version", "--junit-report="+path).CombinedOutput()
	var report struct {
		Cases []struct {
			Section string  `xml:"package,attr"`
			Name    string  `xml:"classname,attr"`
			Failure *string `xml:"failure"`
			Error   *string `xml:"error"`
		} `xml:"testsuite>testcase"`
	}
	text, err := os.ReadFile(path)
	if err == nil {
		err = xml.Unmarshal(text, &report)
	}
	if err != nil || len(report.Cases) < 140 {
		t.Fatalf("%d cases, %v\n%s", len(report.Cases), err, out)
	}
	for _, one := range report.Cases {
		name := one.Section + ": " + one.Name
		if reason := cmp.Or(one.Failure, one.Error); reason != nil && !slices.Contains(h2specDeviations, name) {
			t.Errorf("%s\n%s", name, *reason)
		}
	}
	t.Logf("%d cases, of which %d are known deviations", len(report.Cases), len(h2specDeviations))
}
