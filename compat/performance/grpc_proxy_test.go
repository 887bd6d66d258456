//go:build soak

package performance

import (
	"context"
	"fmt"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/measure"
)

// TestMeasureGrpcProxyCost measures the cost of a call through etcd's proxy and ours, alternating in front of one etcd
// member. The small size is too low for meaningful figures.
func TestMeasureGrpcProxyCost(t *testing.T) {
	calls := harness.Scaled(t, "calls through the proxy", 50, 10_000)
	m := harness.LaunchMeasured(t, harness.Real)
	work := []struct {
		name string
		call func(c *clientv3.Client, i int) error
	}{
		{"put", func(c *clientv3.Client, i int) error {
			_, err := c.Put(context.Background(), fmt.Sprint("k", i%1000), string(make([]byte, 256)))
			return err
		}},
		{"linearizable get", func(c *clientv3.Client, i int) error {
			_, err := c.Get(context.Background(), fmt.Sprint("k", i%1000))
			return err
		}},
		{"serializable get", func(c *clientv3.Client, i int) error {
			_, err := c.Get(context.Background(), fmt.Sprint("k", i%1000), clientv3.WithSerializable())
			return err
		}},
	}
	names := [2]string{"etcd's proxy", "ours"}
	var proxies [2]*fixture.Proxy
	var clients [2]*clientv3.Client
	for i, bin := range fixture.ServerBinaries(t) {
		proxies[i] = fixture.StartProxy(t, bin, []string{m.Endpoint()})
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{proxies[i].Address}, DialTimeout: 10 * time.Second})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { client.Close() })
		clients[i] = client
	}
	const turns = 5
	for _, w := range work {
		var cpu [2]time.Duration
		var took [2]time.Duration
		for range turns {
			for i, p := range proxies {
				before := measure.ProcessCPUTime(t, p.Cmd.Process.Pid)
				took[i] += measure.Concurrently(t, 64, calls, func(at int) error { return w.call(clients[i], at) })
				cpu[i] += measure.ProcessCPUTime(t, p.Cmd.Process.Pid) - before
			}
		}
		for i, name := range names {
			t.Logf("evidence: %s: %s: %.1f us of the processor a call, x%.2f; %.0f calls a second", w.name, name,
				float64(cpu[i].Microseconds())/float64(turns*calls), float64(cpu[i])/float64(cpu[0]),
				float64(turns*calls)/took[i].Seconds())
		}
	}
}
