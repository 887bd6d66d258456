package startup

import (
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fakedns"
	"quorate/compat/internal/fixture"
)

// listenNotify opens a notification socket like the one that systemd provides.
func listenNotify(address string) (*net.UnixConn, error) {
	return net.ListenUnixgram("unixgram", &net.UnixAddr{Name: address, Net: "unixgram"})
}

// bySRV configures the members of a cluster to find each other through the SRV records of a test DNS server.
func bySRV(t *testing.T, c *harness.Cluster, dns *fakedns.Server, flags ...string) []dnsmessage.SRVResource {
	t.Helper()
	var records []dnsmessage.SRVResource
	for i, m := range c.Members {
		host := fmt.Sprintf("m%d%s", i+1, fakedns.Domain)
		port := fixture.PortOf(m.PeerURL())
		m.Advertise = fmt.Sprintf("http://%s:%d", strings.TrimSuffix(host, "."), port)
		dns.Behind(t, m)
		records = append(records, fakedns.SRVRecord(host, port))
	}
	foundBy(c, append([]string{"--discovery-srv=members.test"}, flags...)...)
	return records
}

// TestBootstrapSRV forms a mixed cluster of etcd and Quorate members through SRV records.
func TestBootstrapSRV(t *testing.T) {
	harness.Parallel(t)
	t.Run("errors", srvErrors)
	t.Run("mixed", func(t *testing.T) {
		harness.Parallel(t)
		dns := fakedns.Start(t)
		c := harness.NewCluster(t, false, []harness.Kind{harness.Ours, harness.Real, harness.Ours})
		dns.Set("_etcd-server._tcp.members.test.", bySRV(t, c, dns)...)
		c.Start(c.Members...)
		clusters.Check(t, c)
	})
	t.Run("named, by TCP", func(t *testing.T) {
		harness.Parallel(t)
		dns := fakedns.Start(t)
		dns.TcpOnly = true
		c := harness.NewCluster(t, false, []harness.Kind{harness.Ours, harness.Ours, harness.Real})
		dns.Set("_etcd-server-blue._tcp.members.test.", bySRV(t, c, dns, "--discovery-srv-name=blue")...)
		// A decoy record, which members would use if they ignored --discovery-srv-name.
		dns.Set("_etcd-server._tcp.members.test.", fakedns.SRVRecord("other"+fakedns.Domain, 1))
		c.Start(c.Members...)
		clusters.Check(t, c)
	})
	t.Run("late", func(t *testing.T) {
		harness.Parallel(t)
		dns := fakedns.Start(t)
		c := harness.NewCluster(t, false, []harness.Kind{harness.Ours, harness.Ours, harness.Ours})
		records := bySRV(t, c, dns)
		for _, m := range c.Members {
			if err := m.Spawn(); err != nil {
				t.Fatal(err)
			}
		}
		// Publish the records only after every member has failed to find both services.
		for deadline := time.Now().Add(harness.StartTimeout); dns.Times() < 6; time.Sleep(10 * time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatalf("the DNS server received only %d SRV queries", dns.Times())
			}
		}
		dns.Set("_etcd-server._tcp.members.test.", records...)
		for _, m := range c.Members {
			if err := m.WaitReady(harness.StartTimeout); err != nil {
				t.Fatalf("%v\n%s", err, m.LogTail(5))
			}
			fixture.LogEntry(t, m, "the SRV records do not list all members yet; retrying")
		}
		clusters.Check(t, c)
	})
}

// srvErrors compares the errors for SRV records that yield no cluster. Quorate retries before it fails, so the cases
// run in parallel.
func srvErrors(t *testing.T) {
	harness.Parallel(t)
	var cases sync.WaitGroup
	defer cases.Wait()
	for name, one := range map[string]struct {
		advertise string
		service   string
		port      int
	}{
		"no records":     {advertise: "http://127.0.0.1:4711"},
		"not listed":     {advertise: "http://127.0.0.1:4711", service: "_etcd-server", port: 4712},
		"not that name":  {advertise: "http://127.0.0.1:4711", service: "_etcd-server-blue", port: 4711},
		"other scheme":   {advertise: "https://127.0.0.1:4711", service: "_etcd-server", port: 4711},
		"unknown itself": {advertise: "http://nobody.test:4711", service: "_etcd-server", port: 4711},
	} {
		dns := fakedns.Start(t)
		cases.Go(func() {
			if one.service != "" {
				dns.Set(one.service+"._tcp.members.test.", fakedns.SRVRecord("m1"+fakedns.Domain, one.port))
			}
			out := fixture.Both(func(kind harness.Kind) string {
				m := harness.NewMember(kind, t.TempDir())
				t.Cleanup(m.Kill)
				dns.Behind(t, m)
				m.Bare, m.Flags = true, []string{
					"--name=m1", "--data-dir=" + m.Dir,
					"--listen-client-urls=" + m.ClientURL(), "--advertise-client-urls=" + m.ClientURL(),
					"--listen-peer-urls=" + m.PeerURL(), "--initial-advertise-peer-urls=" + one.advertise,
					"--discovery-srv=members.test",
				}
				// Quorate's error for a host without an address does not name the DNS server.
				return strings.ReplaceAll(fixture.StartError(t, m), "nobody.test on "+dns.Address+":53", "nobody.test")
			})
			if out[0] != out[1] {
				t.Errorf("%s\n%s", name, expect.SideBySide(out[0], out[1]))
			}
			t.Logf("%s: %s", name, out[0])
		})
	}
}
