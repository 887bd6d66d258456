package ctl

import (
	"encoding/json"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/observe"
)

var (
	benchmarkFlag = regexp.MustCompile(`(?m)^ +(?:-h, )?--(\S+)( \w+)?  .*?( \(default \S+\))?$`)
	benchmarkRow  = regexp.MustCompile(`(?m)^  [\d.]+ \[(\d+)\]\t\|∎*\n`)
	benchmarkRest = regexp.MustCompile(`[\d.]*\d([µm]?s\b| [kM]?B\b)?`)
)

// benchmarkFlags maps each flag in a help text to its type and default.
func benchmarkFlags(help string) map[string]string {
	flags := map[string]string{}
	for _, found := range benchmarkFlag.FindAllStringSubmatch(help, -1) {
		flags[found[1]] = found[2] + found[3]
	}
	return flags
}

// benchmarkShape returns the output without its numbers and histogram rows, and the number of requests in those rows.
func benchmarkShape(out string) (string, int) {
	count := 0
	for _, row := range benchmarkRow.FindAllStringSubmatch(out, -1) {
		number, _ := strconv.Atoi(row[1])
		count += number
	}
	var lines []string
	for line := range strings.Lines(benchmarkRow.ReplaceAllString(out, "")) {
		// Skip percentiles, because which ones are printed depends on the number of requests and on zero latencies.
		// Skip the JSON log lines of etcd's storage layer too.
		if strings.Contains(line, "% in ") || strings.HasPrefix(line, "{") {
			continue
		}
		// --sample prints one line for each second, and the number of seconds varies, so collapse those lines.
		line = benchmarkRest.ReplaceAllString(line, "N")
		if n := len(lines); !strings.HasPrefix(line, "N,") || lines[n-1] != line {
			lines = append(lines, line)
		}
	}
	return strings.Join(lines, ""), count
}

// benchmarkRun runs a tool that must succeed, and returns its stdout.
func benchmarkRun(t *testing.T, program string, args ...string) string {
	t.Helper()
	cmd := exec.Command(program, args...)
	cmd.Dir = t.TempDir()
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Errorf("%s %v: %v\n%s%s", filepath.Base(program), args, err, out, stderr.String())
	}
	return string(out)
}

// benchmarkTools returns the paths of etcd's tool and of the Quorate binary.
func benchmarkTools(t *testing.T) (theirs, ours string) {
	t.Helper()
	tools := fixture.OwnTools(t)
	theirs, err := harness.Benchmark()
	if err != nil {
		t.Fatal(err)
	}
	return theirs, tools.Ours
}

// TestBenchmarkFlags checks that each command of `quorate bench` has the flags of etcd's `benchmark`, with the same
// types and defaults.
func TestBenchmarkFlags(t *testing.T) {
	harness.Parallel(t)
	theirs, ours := benchmarkTools(t)
	for _, command := range []string{
		"put", "range", "txn-put", "txn-mixed", "watch", "watch-latency", "watch-get", "lease-keepalive", "stm", "mvcc put",
	} {
		help := append(strings.Fields(command), "--help")
		flags := benchmarkFlags(benchmarkRun(t, ours, append([]string{"bench"}, help...)...))
		expected := benchmarkFlags(benchmarkRun(t, theirs, help...))
		if len(expected) < 10 {
			t.Errorf("%s: only %v are found in the help of etcd's tool", command, expected)
		}
		for name, kind := range expected {
			if found, ok := flags[name]; !ok || found != kind {
				t.Errorf("%s --%s:%s; in ours:%s (%v)", command, name, kind, found, ok)
			}
		}
	}
}

// TestBenchmarkOutputMatchesEtcd runs each command of etcd's `benchmark` and of `quorate bench` against one member, and
// compares the layout of the output and the number of measurements.
func TestBenchmarkOutputMatchesEtcd(t *testing.T) {
	harness.Parallel(t)
	theirs, ours := benchmarkTools(t)
	m := harness.Launch(t, harness.Ours)
	for _, one := range []struct {
		line  string
		count int // The number of measurements, or -1 if it varies.
	}{
		{"put --total=100 --clients=20 --conns=3 --key-space-size=50 --sequential-keys --sample", 100},
		{"put --total=60 --rate=2000 --check-hashkv --val-size=100000 --clients=5", 60},
		{"range a --total=50 --clients=3", 50},
		{"range --prefix --total=20 --consistency=s --keys-only", 20},
		{"range --prefix --total=10 --stream", 10},
		{"range --prefix --total=10 --paginate", 10},
		{"txn-put --total=50 --txn-ops=3 --key-space-size=10 --clients=4", 50},
		{"txn-mixed --total=200 --rw-ratio=0.5 --clients=8", 200},
		{"watch --streams=3 --watch-per-stream=4 --put-total=10 --watched-key-total=2", 12 + 120},
		{"watch-latency --streams=2 --watchers-per-stream=3 --put-total=10", 10 + 60},
		{"watch-get --watchers=200 --streams=2", -1},
		{"lease-keepalive --total=50 --clients=7 --conns=2", 50},
		{"stm --total=20 --clients=3 --keys=4 --keys-per-txn=2 --isolation=ss", 20},
		{"stm --total=10 --clients=2 --stm-locker=lock-client", 10},
		{"stm --total=10 --clients=2 --stm-locker=lock-rpc --isolation=c", 10},
		{"mvcc put --total=50 --txn --txn-ops=2", -1},
	} {
		args := append(strings.Fields(one.line), "--endpoints="+m.Endpoint())
		wanted, expected := benchmarkShape(benchmarkRun(t, theirs, args...))
		found, count := benchmarkShape(benchmarkRun(t, ours, append([]string{"bench"}, args...)...))
		if found != wanted {
			t.Errorf("%s: the output differs\n%s", one.line, expect.SideBySide(wanted, found))
		}
		if one.count >= 0 && (count != one.count || expected != one.count) {
			t.Errorf("%s: etcd's tool has %d measurements, ours %d", one.line, expected, count)
		}
	}
	benchmarkKubernetes(t, ours, m, 7)
	benchmarkKubernetes(t, ours, m, 7, "--kubernetes-version=1.38")
	leases := len(expect.ResultOf(m.Client().Leases(t.Context()))(t).Leases)
	benchmarkKubernetes(t, ours, m, 11, "--kubernetes-version=1.38", "--pod-size-max=20000", "--events", "--compaction-interval=100ms")
	if left := expect.ResultOf(m.Client().Leases(t.Context()))(t).Leases; len(left) > leases {
		t.Errorf("the leases of the events are left: %v", left)
	}
}

// benchmarkKubernetes checks `bench kubernetes` only for errors, because etcd's tool has no such command.
func benchmarkKubernetes(t *testing.T, ours string, m *harness.Member, kinds int, flags ...string) {
	t.Helper()
	args := append([]string{"bench", "kubernetes", "--nodes=20", "--json", "--endpoints=" + m.Endpoint()}, flags...)
	type result struct {
		Name             string
		Requests, Failed int
	}
	var object struct{ Results []result }
	// On a busy machine a short run may end before every kind of request has occurred.
	for _, duration := range []string{"--duration=300ms", "--duration=5s"} {
		out := benchmarkRun(t, ours, append(args, duration)...)
		if err := json.Unmarshal([]byte(out), &object); err != nil || len(object.Results) != kinds {
			t.Fatalf("%v: %+v", err, object)
		}
		if slices.ContainsFunc(object.Results, func(r result) bool { return r.Failed > 0 }) ||
			!slices.ContainsFunc(object.Results, func(r result) bool { return r.Requests == 0 }) {
			break
		}
	}
	for _, result := range object.Results {
		if result.Requests == 0 || result.Failed > 0 {
			t.Errorf("%+v", result)
		}
	}
}

// TestBenchmarkSpreadsLoadOverMembers checks that --auto-sync-interval spreads the load over all members from a single
// endpoint.
func TestBenchmarkSpreadsLoadOverMembers(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, clusters.Mix("QQQ").Kinds())
	served := func(flags ...string) (members int) {
		const ranges = "etcd_mvcc_range_total"
		var before []float64
		for _, m := range c.Members {
			before = append(before, observe.Scrape(m)[ranges])
		}
		args := []string{"bench", "range", "a", "--total=300", "--clients=3", "--rate=1000", "--endpoints=" + c.Members[0].Endpoint()}
		benchmarkRun(t, fixture.OwnTools(t).Ours, append(args, flags...)...)
		for i, m := range c.Members {
			if observe.Scrape(m)[ranges] > before[i] {
				members++
			}
		}
		return members
	}
	c.WaitLeader()
	if given, all := served(), served("--auto-sync-interval=1m"); given != 1 || all != 3 {
		t.Errorf("%d members have served without the flag, %d with it", given, all)
	}
}
