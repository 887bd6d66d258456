//go:build soak

package performance

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/measure"
)

const (
	ampleQuota = "--quota-backend-bytes=100000000000"

	writeP99Max = 100.0 // milliseconds
	nodesFirst  = 2000
	bisections  = 3 // leave an eighth of the last doubling

	// One pause of the machine or its disk fails a step of any size, and would end the search there.
	attemptsPerStep = 2
)

// nodesRule has a wide margin, because the search has coarse steps, and a pause of the disk can end it early.
var nodesRule = &measure.Rule{Margin: 1.5, HigherIsBetter: true}

// benchResult is a row of `quorate bench kubernetes`.
type benchResult struct {
	Name             string
	Requests, Failed int
	Began            float64
	Seconds          float64 `json:"total_seconds"`
	Latency          struct {
		Slowest     float64
		Percentiles map[string]float64
	} `json:"latency_seconds"`
}

// p99Millis is that of the slowest request if there were too few for a percentile.
func (r benchResult) p99Millis() float64 {
	return 1000 * cmp.Or(r.Latency.Percentiles["99"], r.Latency.Slowest)
}

// includes reports whether a moment belongs to the load, and not to the creation or the deletion of its objects.
func (r benchResult) includes(moment time.Time) bool {
	since := float64(moment.UnixNano())/1e9 - r.Began
	return 0 <= since && since <= r.Seconds
}

// benchKubernetes runs `quorate bench kubernetes`, and calls sample four times a second meanwhile. It returns the rows by
// their names, and the number of failed requests. If sample gives up, there are no rows, and the load ends with the test.
func (c *cluster) benchKubernetes(sample func() (goesOn bool), flags ...string) (rows map[string]benchResult, failed int) {
	tools, err := harness.LoadTools()
	c.must(err)
	var output, complaints strings.Builder
	bench := exec.CommandContext(c.t.Context(), tools.Ours, slices.Concat([]string{"bench", "kubernetes", "--json",
		"--endpoints=" + strings.Join(harness.Endpoints(c.members), ",")}, c.tlsFlags, flags)...)
	bench.Stdout, bench.Stderr = &output, &complaints
	ended := make(chan error, 1)
	go func() { ended <- bench.Run() }()
	for len(ended) == 0 {
		if !sample() {
			return nil, 0
		}
		time.Sleep(250 * time.Millisecond)
	}
	var report struct{ Results []benchResult }
	if err := <-ended; json.Unmarshal([]byte(output.String()), &report) != nil {
		c.t.Fatalf("the load has no result (%v): %s", err, &complaints)
	} else if err != nil {
		c.t.Logf("a watch or the cleanup has failed: %s", &complaints)
		failed++
	}
	rows = map[string]benchResult{}
	for _, row := range report.Results {
		// The rows "write during" and "write between" repeat others.
		if rows[row.Name] = row; !strings.HasPrefix(row.Name, "write ") {
			failed += row.Failed
		}
	}
	return rows, failed
}

// TestMeasureNodes finds the number of Kubernetes nodes, with ten pods each, at which three members with mutual TLS fail no
// request and answer each kind of write with a p99 below 100 ms.
func TestMeasureNodes(t *testing.T) {
	compareRounds(t, 1, []load{{"nodes", mostNodes}}, againstLastRelease(t))
}

func mostNodes(t *testing.T, s server) (figures []figure) {
	nodesMax := harness.Scaled(t, "nodes at most", nodesFirst, 512_000)
	seconds := harness.Scaled(t, "seconds", 3, 30)
	served, tooMany := 0, 0
	// Only the first step has the same load for every server.
	var firstCores float64
	try := func(nodes int) {
		for range attemptsPerStep {
			ran := t.Run(fmt.Sprint(nodes), func(t *testing.T) {
				found, cores, isServed := serveNodes(t, s, nodes, seconds)
				if nodes == nodesFirst {
					firstCores = cores
				}
				if isServed {
					served, figures = nodes, found
				}
			})
			if !ran {
				t.FailNow()
			}
			if served == nodes {
				return
			}
		}
		tooMany = nodes
	}
	for nodes := nodesFirst; tooMany == 0 && nodes <= nodesMax; nodes *= 2 {
		try(nodes)
	}
	for round := 0; tooMany > 0 && round < bisections; round++ {
		try((served + tooMany) / 2)
	}
	if tooMany == 0 {
		t.Logf("evidence: %s serves at least %d nodes: the run has not found the limit", s.name, served)
	}
	return append([]figure{
		{"nodes", float64(served), nodesRule},
		{fmt.Sprintf("busy cores of all members with %d nodes", nodesFirst), firstCores, cpuRule},
	}, figures...)
}

// serveNodes sends the load of that many nodes at its fixed rate. A thread that uses a whole core limits any machine.
func serveNodes(t *testing.T, s server, nodes, seconds int) (figures []figure, busyCores float64, isServed bool) {
	c := launch(t, s, 3, 3, true, quiet, ampleQuota)
	type sample struct {
		at      time.Time
		all     time.Duration
		threads []map[string]time.Duration
	}
	var samples []sample
	rows, failed := c.benchKubernetes(func() bool {
		now := sample{at: time.Now()}
		for _, m := range c.members {
			now.all += measure.CPUTime(t, m)
			now.threads = append(now.threads, c.threadsOf(m))
		}
		samples = append(samples, now)
		return true
	}, fmt.Sprint("--nodes=", nodes), fmt.Sprint("--rate=", nodes/10), fmt.Sprintf("--duration=%ds", seconds), "--api-servers=3")

	samples = slices.DeleteFunc(samples, func(s sample) bool { return !rows["renewal"].includes(s.at) })
	first, last := samples[0], samples[len(samples)-1]
	cores := func(used time.Duration) float64 { return used.Seconds() / last.at.Sub(first.at).Seconds() }
	var p99 float64
	for _, kind := range []string{"renewal", "pod created", "pod updated", "pod deleted"} {
		p99 = max(p99, rows[kind].p99Millis())
	}
	busyCores = cores(last.all - first.all)
	figures = []figure{{"p99 of the slowest kind of write, ms", p99, unjudged}, {"busy cores of all members", busyCores, unjudged}}
	busiest := map[string]float64{}
	for member, threads := range last.threads {
		for name, used := range threads {
			busiest[name] = max(busiest[name], 100*cores(used-first.threads[member][name]))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(busiest)) {
		if s.kind != harness.Real && busiest[name] >= 0.1 {
			figures = append(figures, figure{"thread " + name + " on its busiest member, % of a core", busiest[name], unjudged})
		}
	}
	t.Logf("%d failed requests, a p99 of %.0f ms, and %.2f busy cores", failed, p99, busyCores)
	return figures, busyCores, failed == 0 && p99 < writeP99Max
}
