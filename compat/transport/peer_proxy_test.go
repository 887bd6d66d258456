package transport

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"strings"
	"sync/atomic"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/testcert"
)

// peerProxy is an HTTP proxy that resolves names under `.members.test` to localhost. Nothing else can resolve them.
type peerProxy struct {
	*httptest.Server
	tunnels, requests atomic.Int64
}

func newPeerProxy(t *testing.T) *peerProxy {
	p := &peerProxy{}
	here := func(host string) string {
		_, port, _ := net.SplitHostPort(host)
		return "127.0.0.1:" + port
	}
	forward := &httputil.ReverseProxy{FlushInterval: -1, Rewrite: func(r *httputil.ProxyRequest) {
		r.Out.URL.Host = here(r.In.URL.Host)
		r.Out.Host = r.In.Host
	}}
	p.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodConnect {
			p.requests.Add(1)
			if r.URL.Host == "" {
				http.Error(w, "that is no request to a proxy", http.StatusBadRequest)
				return
			}
			forward.ServeHTTP(w, r)
			return
		}
		p.tunnels.Add(1)
		far, err := net.Dial("tcp", here(r.Host))
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
			return
		}
		w.WriteHeader(http.StatusOK)
		near, _, err := w.(http.Hijacker).Hijack()
		if err != nil {
			far.Close()
			return
		}
		go func() { _, _ = io.Copy(far, near); far.Close() }()
		_, _ = io.Copy(near, far)
		near.Close()
	}))
	t.Cleanup(p.Server.Close)
	return p
}

// TestPeersConnectThroughProxy runs clusters whose members can reach each other only through the proxy in their
// environment. The proxy forwards plain requests and tunnels TLS.
func TestPeersConnectThroughProxy(t *testing.T) {
	harness.Parallel(t)
	for _, m := range []clusters.Mix{"QQQ", "QEQ"} {
		for _, scheme := range []string{"http", "https"} {
			t.Run(fmt.Sprint(m, " ", scheme), func(t *testing.T) {
				harness.Parallel(t)
				proxy := newPeerProxy(t)
				c := harness.NewCluster(t, false, m.Kinds())
				if scheme == "https" {
					testcert.Secure(c, "--peer-auto-tls")
				}
				var initial []string
				for _, one := range c.Members {
					port := one.PeerURL()[strings.LastIndex(one.PeerURL(), ":"):]
					one.Advertise = scheme + "://" + one.Name + ".members.test" + port
					initial = append(initial, one.Name+"="+one.Advertise)
					one.Env = append(one.Env, "HTTP_PROXY="+proxy.URL, "https_proxy="+proxy.URL)
				}
				for _, one := range c.Members {
					one.Initial = strings.Join(initial, ",")
				}
				c.Start(c.Members...)
				clusters.Check(t, c)
				tunnels, requests := proxy.tunnels.Load(), proxy.requests.Load()
				if (scheme == "https") != (tunnels > 0) || (scheme == "http") != (requests > 0) {
					t.Errorf("%d tunnels, %d requests", tunnels, requests)
				}
			})
		}
	}
}
