package observe

import (
	"io"
	"net/http"
	"strconv"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/expect"
)

// WatchersOf reads the number of watchers from a member's metrics.
func WatchersOf(t *testing.T, m *harness.Member) int {
	t.Helper()
	return int(MetricOf(t, m.ClientURL()+"/metrics", "etcd_debugging_mvcc_watcher_total"))
}

// MetricOf returns the value of a metric that has no labels.
func MetricOf(t *testing.T, url, name string) float64 {
	t.Helper()
	answer, err := http.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		if rest, is := strings.CutPrefix(line, name+" "); is {
			value, err := strconv.ParseFloat(strings.TrimSpace(rest), 64)
			if err != nil {
				t.Fatal(err)
			}
			return value
		}
	}
	t.Fatalf("%s has no %s", url, name)
	return 0
}

// Scrape fetches a member's /metrics and returns the value of each sample.
func Scrape(m *harness.Member) map[string]float64 {
	p, err := http.Get(m.ClientURL() + "/metrics")
	if err != nil {
		panic(apicase.Abort(err.Error()))
	}
	defer p.Body.Close()
	text, err := io.ReadAll(p.Body)
	if err != nil {
		panic(apicase.Abort(err.Error()))
	}
	return parseSamples(string(text))
}

// parseSamples parses the Prometheus text format into the value of each sample.
func parseSamples(text string) map[string]float64 {
	samples := map[string]float64{}
	for _, line := range expect.SplitLines(text) {
		at := strings.LastIndexByte(line, ' ')
		if at < 0 || line[0] == '#' {
			continue
		}
		value, err := strconv.ParseFloat(line[at+1:], 64)
		if err != nil {
			panic(apicase.Abort(line))
		}
		samples[line[:at]] = value
	}
	return samples
}
