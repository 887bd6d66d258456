package api

import (
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/fixture"
)

// notByProxy lists the cases to skip: a proxy changes their result, or they are slow and test only the member.
var notByProxy = map[string]bool{
	"wire/larger than the limit":                                     true, // the proxy rejects 4 MiB itself
	"compact/thousands of revisions":                                 true,
	"watch/catching up in batches of 1000 revisions":                 true,
	"watch history/a response has 1000 revisions of what is watched": true,
	"watch history/filtered revisions count":                         true,
}

// TestGrpcProxyResponsesMatchEtcd reruns the client comparison cases. Clients talk directly to etcd, and to Quorate
// through the proxy.
func TestGrpcProxyResponsesMatchEtcd(t *testing.T) {
	harness.Parallel(t)
	p := fixture.LaunchPair(t)
	// Let the member itself answer MemberList and reject oversized requests.
	flags := []string{"--advertise-client-url=", "--max-send-bytes=16777216"}
	p[harness.Ours].Door = fixture.StartProxy(t, fixture.ServerBinaries(t)[1], []string{p[harness.Ours].Endpoint()}, flags...).Address
	for _, one := range harness.Draw(t, len(cases)/3, cases...) {
		if one.Own || len(one.Flags) > 0 || notByProxy[one.Name] {
			continue
		}
		t.Run(one.Name, func(t *testing.T) { compare(t, one, p) })
	}
}
