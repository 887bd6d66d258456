//go:build soak

package performance

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/measure"
)

const (
	putArguments   = "put --clients=256 --key-size=8 --sequential-keys --key-space-size=100000"
	getArguments   = "range k --clients=256 --consistency=l"
	mixedArguments = "txn-mixed k --clients=128 --key-space-size=10000 --rw-ratio=2 --val-size=256"

	// quiet keeps etcd's warnings about slow requests out of its CPU time.
	quiet = "--log-level=error"
)

// TestMeasureGoClient runs etcd's own `benchmark` tool. Its Go client sends far smaller batches than `quorate bench`.
func TestMeasureGoClient(t *testing.T) {
	compare(t, []load{
		{"quiet-get-3", benchmark{"linearizable get, 3 clients", 3, 6000, "range k --clients=3 --consistency=l"}.run},
		{"quiet-put-3", benchmark{"put of 256 B, 1 client", 3, 3000, putArguments + " --val-size=256 --clients=1"}.run},
		{"get-3", benchmark{"linearizable get", 3, 100000, getArguments}.run},
		{"put-3", benchmark{"put of 256 B", 3, 60000, putArguments + " --val-size=256"}.run},
		{"put-1", benchmark{"put of 256 B", 1, 60000, putArguments + " --val-size=256"}.run},
		{"large-1", benchmark{"put of 4 KiB", 1, 20000, putArguments + " --val-size=4096"}.run},
		{"mixed-1", benchmark{"mixed transactions", 1, 4000, mixedArguments}.run},
		{"memory", memoryAfterLoading},
	}, againstLastRelease(t))
}

// benchmark is one run of the tool on a new cluster that has the key "k".
type benchmark struct {
	title             string
	members, requests int
	arguments         string
}

// run sums CPU and memory over the members.
func (b benchmark) run(t *testing.T, s server) []figure {
	c := launch(t, s, b.members, b.members, false, quiet)
	tool, err := harness.Benchmark()
	c.must(err)
	_, err = c.client(0).Put(c.ctx, "k", randomValue(256))
	c.must(err)

	// Without --precise, latencies are rounded to a tenth of a millisecond.
	arguments := append(strings.Fields(b.arguments), "--precise", "--conns=16", fmt.Sprint("--total=", b.requests),
		"--endpoints="+strings.Join(harness.Endpoints(c.members), ","))
	before, _ := c.cpu()
	output, err := exec.CommandContext(c.ctx, tool, arguments...).CombinedOutput()
	after, _ := c.cpu()
	report := string(output)
	if err != nil || strings.Contains(report, "Error distribution") {
		t.Fatalf("the load has failed: %v\n%s", err, report)
	}
	// For mixed transactions, the last summary is that of the writes.
	last := func(label string) (value float64) {
		at := strings.LastIndex(report, label)
		if at < 0 {
			t.Fatalf("the report lacks %q:\n%s", label, report)
		}
		_, err := fmt.Sscan(report[at+len(label):], &value)
		c.must(err)
		return value
	}
	peaks := 0
	for _, m := range c.members {
		_, peak, err := m.Memory()
		c.must(err)
		peaks += peak
	}
	row := fmt.Sprintf("%s, cluster of %d: ", b.title, b.members)
	return []figure{
		{row + "requests per second", last("Requests/sec:"), throughputRule},
		{row + "p50, ms", 1000 * last(" 50% in "), p50Rule},
		{row + "p99, ms", 1000 * last(" 99% in "), p99Rule},
		{row + "CPU per request, us", (after - before).Seconds() * 1e6 / float64(b.requests), cpuRule},
		{row + "peak memory, MiB", float64(peaks), memoryRule},
	}
}

func memoryAfterLoading(t *testing.T, s server) []figure {
	const keys, keysPerTransaction, clients = 200000, 500, 4
	c := launch(t, s, 1, clients, false, quiet, fmt.Sprint("--max-txn-ops=", keysPerTransaction))
	value := randomValue(385)
	measure.Concurrently(t, clients, keys/keysPerTransaction, func(i int) error {
		puts := make([]clientv3.Op, keysPerTransaction)
		for j := range puts {
			puts[j] = clientv3.OpPut(fmt.Sprintf("/k/%08d", i*keysPerTransaction+j), value)
		}
		_, err := c.client(i).Txn(c.ctx).Then(puts...).Commit()
		return err
	})
	// The figure is that of a member at rest, after its last database commit.
	time.Sleep(time.Second)
	resident, _, err := c.members[0].Memory()
	c.must(err)
	return []figure{{"resident memory with 200,000 keys, MiB", float64(resident), memoryRule}}
}
