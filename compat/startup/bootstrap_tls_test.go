package startup

import (
	"fmt"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/testcert"
)

// TestBootstrapDiscoveryByTLS has members of both products find each other through a discovery
// service that demands certificates: one that is believed by its authority, and one by nothing.
func TestBootstrapDiscoveryByTLS(t *testing.T) {
	harness.Parallel(t)
	s := testcert.NewDir(t)
	own := []string{"--discovery-cert=" + s.Path("good.pem"), "--discovery-key=" + s.Path("good-key.pem")}
	for _, one := range []struct {
		service harness.Kind
		scheme  string
		flags   []string
	}{
		// An endpoint without a scheme is asked by TLS as soon as there are files for it.
		{harness.Real, "", append(own, "--discovery-cacert="+s.Path("ca.pem"))},
		{harness.Ours, "https://", append(own, "--discovery-insecure-skip-tls-verify")},
	} {
		t.Run(fmt.Sprintf("%s %q", one.service, one.scheme), func(t *testing.T) {
			harness.Parallel(t)
			address := fixture.LocalAddress(harness.FreePort())
			service := harness.NewMember(one.service, t.TempDir())
			service.Flags = []string{"--listen-client-urls=" + service.ClientURL() + ",https://" + address,
				"--cert-file=" + s.Path("good.pem"), "--key-file=" + s.Path("good-key.pem"),
				"--client-cert-auth", "--trusted-ca-file=" + s.Path("ca.pem")}
			harness.MustStart(t, service)
			t.Cleanup(service.Kill)
			client := service.Client()
			defer client.Close()
			fixture.MustPut(t, client, registry+"t/_config/size", "3")
			c := harness.NewCluster(t, false, []harness.Kind{harness.Ours, harness.Real, harness.Ours})
			foundBy(c, append(one.flags, "--discovery-token=t", "--discovery-endpoints="+one.scheme+address)...)
			c.Start(c.Members...)
			clusters.Check(t, c)
		})
	}
}
