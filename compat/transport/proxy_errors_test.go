package transport

import (
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/fixture"
)

// TestErrorsNameTheHTTPProxy checks that a proxy that is down, or that denies a request, is not mistaken for the server.
func TestErrorsNameTheHTTPProxy(t *testing.T) {
	harness.Parallel(t)
	denying := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusForbidden)
	}))
	defer denying.Close()
	for _, proxy := range []string{fixture.LocalAddress(harness.FreePort()), denying.Listener.Addr().String()} {
		for _, line := range []string{
			"backup list --backup-from=s3://bucket/a?endpoint=http://store.localhost:1",
			"ctl --endpoints=https://member.localhost:1 --total-timeout=1m --timeout=1m get key",
		} {
			command := exec.CommandContext(t.Context(), fixture.OwnTools(t).Ours, strings.Fields(line)...)
			command.Env = append(harness.CleanEnv(), "HTTP_PROXY="+proxy, "HTTPS_PROXY="+proxy, "NO_PROXY=", "no_proxy=",
				"ETCDCTL_API=2", "AWS_ACCESS_KEY_ID=test", "AWS_SECRET_ACCESS_KEY=test")
			if out, err := command.CombinedOutput(); err == nil || !strings.Contains(string(out), "proxy "+proxy) {
				t.Errorf("%s, through %s: %v\n%s", line, proxy, err, out)
			}
		}
	}
}
