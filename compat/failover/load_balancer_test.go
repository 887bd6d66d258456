package failover

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/testcert"
)

// A balancerSetup is a load balancer from docs/tasks/load-balancers.md, with its clients.
type balancerSetup struct {
	name, program     string
	hasDefaultTimings bool
	clients           int
	ttl               int64 // seconds
}

var balancerSetups = []balancerSetup{
	{name: "haproxy", program: "haproxy", clients: 6, ttl: 10},
	{name: "nginx", program: "nginx", clients: 6, ttl: 10},
	// Only a client with a short lease, which is sent to the stopped member again, is at risk. That is one in nine.
	{name: "haproxy with default timings", program: "haproxy", hasDefaultTimings: true, clients: 72, ttl: 5},
}

// start runs the load balancer until the test ends, and returns its address. The replacer turns the members' addresses
// on the page into those of the test.
func (b balancerSetup) start(t *testing.T, members *strings.Replacer) string {
	t.Helper()
	harness.Need(t, b.program)
	page := expect.ResultOf(os.ReadFile(filepath.Join(harness.Root(), "../docs/tasks/load-balancers.md")))(t)
	_, config, _ := strings.Cut(string(page), "```"+b.program+"\n")
	config, _, _ = strings.Cut(config, "```")
	program, address, dir := expect.ResultOf(exec.LookPath(b.program))(t), fixture.LocalAddress(harness.FreePort()), t.TempDir()
	config = strings.NewReplacer("10.0.0.9:2379", address, "/usr/lib", filepath.Join(program, "../../lib")).
		Replace(members.Replace(config))
	if b.hasDefaultTimings {
		config = regexp.MustCompile(`(option redispatch|default-server) .*`).ReplaceAllString(config, "")
	}
	if !strings.Contains(config, address) || strings.Contains(config, "10.0.0.") {
		t.Fatalf("the configuration of %s is missing, or has an unknown address:\n%s", b.name, config)
	}
	file := fixture.WriteFile(t, filepath.Join(dir, "config"), config)
	cmd := exec.CommandContext(t.Context(), program, map[string][]string{
		"haproxy": {"-f", file},
		"nginx":   {"-p", dir, "-c", file, "-g", "daemon off; pid nginx.pid; master_process off;"},
	}[b.program]...)
	var output bytes.Buffer
	cmd.Stdout, cmd.Stderr = &output, &output
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Wait() // the end of the test has killed it
		t.Logf("output of %s:\n%s", b.name, &output)
	})
	expect.Eventually(t, b.name+" listens", func() bool {
		conn, err := net.Dial("tcp", address)
		if err == nil {
			conn.Close()
		}
		return err == nil
	})
	return address
}

// A balancedClient renews a lease and watches a key over one connection to a load balancer.
type balancedClient struct {
	renewals <-chan *clientv3.LeaseKeepAliveResponse
	events   clientv3.WatchChan
}

// connect starts the clients, and adds more until one of them uses the given member.
func (b balancerSetup) connect(ctx context.Context, t *testing.T, address string, config *tls.Config, member uint64) []balancedClient {
	t.Helper()
	var clients []balancedClient
	isUsed := false
	expect.Eventually(t, b.name+" sends a client to the member", func() bool {
		client := expect.ResultOf(clientv3.New(clientv3.Config{Endpoints: []string{address}, TLS: config, Logger: zap.NewNop()}))(t)
		t.Cleanup(func() { client.Close() })
		lease := expect.ResultOf(client.Grant(ctx, b.ttl))(t)
		clients = append(clients, balancedClient{expect.ResultOf(client.KeepAlive(ctx, lease.ID))(t), client.Watch(ctx, "key")})
		isUsed = isUsed || lease.MemberId == member
		return isUsed && len(clients) >= b.clients
	})
	return clients
}

// renewsAfter waits for a renewal at or after a revision. It returns false if the client has lost its lease.
func (c balancedClient) renewsAfter(revision int64) bool {
	for response := range c.renewals {
		if response.Revision >= revision {
			return true
		}
	}
	return false
}

// TestPlannedStopBehindLoadBalancers stops a member behind real load balancers, which pass TLS through. No client may
// lose its lease or its watch. The member is a follower, because a new leader would extend all leases.
func TestPlannedStopBehindLoadBalancers(t *testing.T) {
	harness.Parallel(t)
	stalls := harness.WatchStalls(t)
	certificates, flags := testcert.ForUsers(t)
	c := harness.NewCluster(t, false, clusters.Mix("QQQ").Kinds())
	var addresses []string
	for i, m := range c.Members {
		secure, metrics, onPage := harness.FreePort(), harness.FreePort(), fmt.Sprintf("10.0.0.%d:2379", i+1)
		m.Flags = append([]string{"--listen-client-urls=" + m.ClientURL() + "," + fixture.LocalURL("https", secure),
			"--listen-metrics-urls=" + fixture.LocalURL("http", metrics)}, flags...)
		addresses = append(addresses,
			onPage+" check port 2381", fmt.Sprint(fixture.LocalAddress(secure), " check port ", metrics), onPage, fixture.LocalAddress(secure))
	}
	c.Start(c.Members...)
	leader := c.WaitLeader()
	stopped := c.Others(leader)[0]
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	clients := map[balancerSetup][]balancedClient{}
	for _, b := range balancerSetups {
		address := b.start(t, strings.NewReplacer(addresses...))
		clients[b] = b.connect(ctx, t, address, certificates.Config("cn-ann"), c.MustID(stopped))
	}

	harness.MustStop(t, stopped)
	revision := expect.ResultOf(c.ClientOf(leader).Put(ctx, "key", "after the stop"))(t).Header.Revision
	for _, b := range balancerSetups {
		lost := 0
		for _, client := range clients[b] {
			if !client.renewsAfter(revision) {
				lost++
			}
			if _, err := untilEvent(t, client.events); err != nil {
				t.Errorf("%s: a watch has ended: %v", b.name, err)
			}
		}
		if lost > 0 {
			reporter := testing.TB(t)
			if b.hasDefaultTimings { // these leave a margin of only half a second
				reporter = stalls.Timing()
			}
			reporter.Errorf("%s: %d of %d leases were lost", b.name, lost, len(clients[b]))
		}
	}
}
