//go:build soak

package performance

import (
	"context"
	"crypto/tls"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"quorate/compat/harness"
	"quorate/compat/internal/measure"
	"quorate/compat/internal/testcert"
)

// loadTimeout ends a load whose server hangs.
const loadTimeout = 5 * time.Minute

// cluster is a set of members with default settings except for the given flags, and clients that each have one connection
// to one member.
type cluster struct {
	t       *testing.T
	ctx     context.Context
	all     *harness.Cluster
	members []*harness.Member
	clients []*clientv3.Client
	// tlsFlags let a tool connect, if the members require certificates.
	tlsFlags []string
	// tlsConfig does the same for a client.
	tlsConfig *tls.Config
}

func launch(t *testing.T, s server, members, connections int, mutualTLS bool, flags ...string) *cluster {
	ctx, cancel := context.WithTimeout(t.Context(), loadTimeout)
	t.Cleanup(cancel)
	prepared := harness.NewCluster(t, false, slices.Repeat([]harness.Kind{s.kind}, members), flags...)
	c := &cluster{t: t, ctx: ctx, all: prepared, members: prepared.Members}
	if mutualTLS {
		dir := requireCertificates(t, prepared)
		c.tlsConfig, c.tlsFlags = dir.Config("good"), dir.CtlFlags("good")
	}
	for _, m := range c.members {
		m.Bin, m.Env = s.binary, []string{"ETCD_VERIFY="}
		c.must(m.Spawn())
	}
	for i := range connections {
		endpoints := []string{c.members[i%members].Endpoint()}
		client, err := clientv3.New(clientv3.Config{Endpoints: endpoints, TLS: c.tlsConfig, Logger: zap.NewNop()})
		c.must(err)
		t.Cleanup(func() { client.Close() })
		_, err = client.Get(ctx, "ready")
		c.must(err)
		c.clients = append(c.clients, client)
	}
	return c
}

// requireCertificates configures both ports as kubeadm does, and returns the files. Clients use "good".
func requireCertificates(t *testing.T, c *harness.Cluster) *testcert.Dir {
	dir := testcert.NewDir(t)
	var flags []string
	for _, port := range []string{"--", "--peer-"} {
		flags = append(flags, port+"cert-file="+dir.Path("good.pem"), port+"key-file="+dir.Path("good-key.pem"),
			port+"trusted-ca-file="+dir.Path("ca.pem"), port+"client-cert-auth")
	}
	testcert.Secure(c, flags...)
	for _, m := range c.Members {
		url := "https://" + m.Endpoint()
		m.Flags = append(m.Flags, "--listen-client-urls="+url, "--advertise-client-urls="+url)
	}
	return dir
}

func (c *cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) client(i int) *clientv3.Client { return c.clients[i%len(c.clients)] }

func (c *cluster) revision() int64 {
	response, err := c.client(0).Get(c.ctx, "ready")
	c.must(err)
	return response.Header.Revision
}

// cost is what a load took. CPU is in microseconds per operation, summed over the members.
type cost struct {
	perSecond, cpu float64
	threads        map[string]float64
}

// costOf runs a load, whose operations are the revisions that it makes. Its CPU includes the last database commit.
func (c *cluster) costOf(load func()) cost {
	first := c.revision()
	cpuBefore, threadsBefore := c.cpu()
	begun := time.Now()
	load()
	operations := c.revision() - first
	result := cost{perSecond: float64(operations) / time.Since(begun).Seconds(), threads: map[string]float64{}}
	// No cheap request waits for a commit. Both products start one every 100 ms.
	time.Sleep(300 * time.Millisecond)
	cpu, threads := c.cpu()
	each := func(d time.Duration) float64 { return d.Seconds() * 1e6 / float64(operations) }
	result.cpu = each(cpu - cpuBefore)
	for name, used := range threads {
		result.threads[name] = each(used - threadsBefore[name])
	}
	return result
}

// cpu returns the CPU time of all members, in total and by the name of the thread.
func (c *cluster) cpu() (total time.Duration, threads map[string]time.Duration) {
	threads = map[string]time.Duration{}
	for _, m := range c.members {
		total += measure.CPUTime(c.t, m)
		for name, used := range c.threadsOf(m) {
			threads[name] += used
		}
	}
	return total, threads
}

// threadsOf returns the CPU time of a member by the name of the thread.
func (c *cluster) threadsOf(m *harness.Member) map[string]time.Duration {
	threads := map[string]time.Duration{}
	tasks, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*", m.Pid()))
	c.must(err)
	for _, task := range tasks {
		// A thread of a pool may have ended meanwhile.
		name, _ := os.ReadFile(task + "/comm")
		stat, _ := os.ReadFile(task + "/schedstat")
		var used time.Duration
		if _, err := fmt.Sscan(string(stat), &used); err == nil {
			threads[strings.TrimSpace(string(name))] += used
		}
	}
	return threads
}

// peakMiB returns the peak resident memory of the largest member.
func (c *cluster) peakMiB() (largest float64) {
	for _, m := range c.members {
		_, peak, err := m.Memory()
		c.must(err)
		largest = max(largest, float64(peak))
	}
	return largest
}
