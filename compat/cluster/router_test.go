package cluster

import (
	"encoding/json"
	"net"
	"net/http"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/httpcall"
	"quorate/compat/internal/observe"
)

// routeNowhere answers at the peer URL of a stopped member, like a router without a backend.
func routeNowhere(t *testing.T, m *harness.Member, status int) (stop func() error) {
	listener := expect.ResultOf(net.Listen("tcp", strings.TrimPrefix(m.PeerURL(), "http://")))(t)
	router := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, `{"message":"no backend"}`, status)
	})}
	go router.Serve(listener)
	t.Cleanup(func() { _ = router.Close() })
	return router.Close
}

// TestRouterIsNoMember checks that the others keep serving, and report a member as unreachable, while a router answers
// in that member's place.
func TestRouterIsNoMember(t *testing.T) {
	harness.Parallel(t)
	c := harness.NewCluster(t, false, clusters.Mix("QQQ").Kinds())
	c.Start(c.Members...)
	leader := c.WaitLeader(c.Members...)
	gone := c.Others(leader)[0]
	gone.Kill()
	for status, reason := range map[int]string{200: "another server", 403: "status 403", 404: "status 404", 503: "status 503"} {
		stop := routeNowhere(t, gone, status)
		expect.Eventually(t, "the overview says "+reason, func() bool {
			response := observe.PostExplorer(t, leader, "overview", "", "{}")
			defer response.Body.Close()
			var overview struct {
				Members []struct {
					Error       string
					IsReachable bool `json:"is_reachable"`
				}
			}
			expect.Succeeds(t)(nil, json.NewDecoder(response.Body).Decode(&overview))
			for _, m := range overview.Members {
				if strings.Contains(m.Error, reason) {
					return !m.IsReachable
				}
			}
			return false
		})
		fixture.MustPut(t, c.ClientOf(leader), "k", reason)
		_ = stop()
	}
}

// TestAutoJoinTellsRouterFromEtcd checks that a 404 alone does not count as a member with data.
func TestAutoJoinTellsRouterFromEtcd(t *testing.T) {
	harness.Parallel(t)
	c := autoJoinCluster(t, "QQQ")
	routeNowhere(t, c.Members[1], http.StatusNotFound)
	spawnAll(t, c.Members[0])
	fixture.WaitLogged(t, c.Members[0], "HTTP status 404 from a router")
}

// TestGrpcProxyServesNoErrorPageAsMetrics checks that a scrape fails while a router answers in the member's place.
func TestGrpcProxyServesNoErrorPageAsMetrics(t *testing.T) {
	harness.Parallel(t)
	m := harness.Prepare(t, harness.Ours)
	routeNowhere(t, m, http.StatusNotFound)
	proxy := fixture.StartProxy(t, fixture.BinaryOf(t, harness.Ours), []string{m.PeerURL()})
	if answer := httpcall.Answer("http://" + proxy.Address + "/metrics"); !strings.HasPrefix(answer, "500 ") {
		t.Errorf("the scrape got %q", answer)
	}
}
