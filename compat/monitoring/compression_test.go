package monitoring

import (
	"compress/gzip"
	"io"
	"net/http"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
)

// TestMetricsAreCompressedOnRequest sets Accept-Encoding itself, so that Go's client decompresses nothing.
func TestMetricsAreCompressedOnRequest(t *testing.T) {
	harness.Parallel(t)
	for _, kind := range []harness.Kind{harness.Real, harness.Ours} {
		m := harness.Launch(t, kind)
		for accepted, want := range map[string]string{"gzip": "gzip", "br, gzip;q=0.5": "gzip", "gzip;q=0": "", "identity": ""} {
			request := expect.ResultOf(http.NewRequestWithContext(t.Context(), "GET", m.ClientURL()+"/metrics", nil))(t)
			request.Header.Set("Accept-Encoding", accepted)
			response := expect.ResultOf(http.DefaultClient.Do(request))(t)
			defer response.Body.Close()
			if got := response.Header.Get("Content-Encoding"); got != want {
				t.Fatalf("%v answers %q with the encoding %q, want %q", kind, accepted, got, want)
			}
			var body io.Reader = response.Body
			if want != "" {
				body = expect.ResultOf(gzip.NewReader(body))(t)
			}
			if text := string(expect.ResultOf(io.ReadAll(body))(t)); !strings.Contains(text, "\netcd_server_has_leader ") {
				t.Errorf("%v answers %q with %.200q", kind, accepted, text)
			}
		}
	}
}
