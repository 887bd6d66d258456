package manual

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/httpcall"
)

var (
	// An entry of the macro declare_metrics.
	declaredMetric = regexp.MustCompile(`((?:\s*///.*)+)\s*"(\w+)"\s+=>`)
	// Elsewhere, a name and its help text follow each other, in either order.
	nameOrHelp = regexp.MustCompile(`"((?:etcd|quorate|grpc_server|process|os|promhttp|go)_\w+)"|"(\w[^"]* [^"]*\.)"`)
)

// metricsInSource returns the help text of each metric. A scrape would miss those that appear only after a rare event.
func metricsInSource(t *testing.T) map[string]string {
	metrics := map[string]string{}
	oneLine := func(text, marker string) string {
		return strings.Join(strings.Fields(strings.ReplaceAll(text, marker, " ")), " ")
	}
	visit := func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".rs") {
			return err
		}
		source, _, _ := strings.Cut(read(t, path), "#[cfg(test)]\nmod tests")
		for _, match := range declaredMetric.FindAllStringSubmatch(source, -1) {
			metrics[match[2]] = oneLine(match[1], "///")
		}
		name, help := "", ""
		for _, match := range nameOrHelp.FindAllStringSubmatch(declaredMetric.ReplaceAllString(source, ""), -1) {
			if match[1] != "" {
				name = match[1]
			} else {
				help = match[2]
			}
			if name != "" && help != "" {
				metrics[name], name, help = oneLine(help, "\\\n"), "", ""
			}
		}
		return nil
	}
	// Where a proxy has a metric of the same name, the help of the member replaces it.
	for _, crate := range []string{"serving/proxies", "serving/telemetry", "serving/process", "server"} {
		if err := fs.WalkDir(os.DirFS(filepath.Dir(harness.Root())), "crates/"+crate+"/src", visit); err != nil {
			t.Fatal(err)
		}
	}
	return metrics
}

func TestReferenceOfMetricsIsCurrent(t *testing.T) {
	harness.Parallel(t)
	metrics := metricsInSource(t)
	member := harness.Launch(t, harness.Ours, "--metrics=extensive", "--backup-to=file://"+t.TempDir())
	scrape := httpcall.Ask("GET", member.ClientURL()+"/metrics")
	served := regexp.MustCompile(`(?m)^# HELP (\S+) (.*)`).FindAllStringSubmatch(string(scrape.Body), -1)
	if len(served) == 0 {
		t.Fatal("the member serves no metrics")
	}
	for _, match := range served {
		if metrics[match[1]] != match[2] {
			t.Errorf("%s is served with the help %q, but %q was found in the source", match[1], match[2], metrics[match[1]])
		}
	}
	body := "Members and proxies serve these metrics at `/metrics`; see [monitoring](../tasks/monitoring.md). Some appear only when their\n" +
		"feature is on, or after their first event. Those that begin with `quorate_` do not exist in etcd.\n\n| metric | meaning |\n|---|---|\n"
	for _, name := range slices.Sorted(maps.Keys(metrics)) {
		body += fmt.Sprintf("| `%s` | %s |\n", name, cell(metrics[name]))
	}
	expectPage(t, "metrics", "Metrics", body)
}
