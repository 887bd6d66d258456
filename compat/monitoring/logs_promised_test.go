package monitoring

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// TestPromisedLogLinesMatchEtcd runs both servers with the same flags, through a first start and a restart. Each line
// in the table of docs/reference/stability.md must appear in both logs, with the same level and the same values in the
// listed fields.
func TestPromisedLogLinesMatchEtcd(t *testing.T) {
	harness.Parallel(t)
	page := expect.ResultOf(os.ReadFile(filepath.Join(harness.Root(), "../docs/reference/stability.md")))(t)
	_, table, _ := strings.Cut(string(page), "| logged when |")
	rows := regexp.MustCompile("(?m)^\\| `([^`]+)` \\|([^|]*)\\|").FindAllStringSubmatch(table, -1)
	if len(rows) == 0 {
		t.Fatal("the page lists no log lines")
	}
	metrics := "--listen-metrics-urls=" + fixture.LocalURL("http", harness.FreePort())
	m := harness.Prepare(t, harness.Real, metrics)
	var out [2]string
	for _, kind := range []harness.Kind{harness.Real, harness.Ours} {
		m.Kind = kind
		if err := os.RemoveAll(m.Dir); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			harness.MustStart(t, m)
			// etcd can serve a request before it has installed its signal handler.
			for deadline := time.Now().Add(harness.StartTimeout); time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
				if strings.Contains(m.LastLog(), "successfully notified init daemon") {
					break
				}
			}
			harness.MustStop(t, m)
			var entries []entry
			for _, line := range expect.SplitLines(strings.TrimSpace(m.LastLog())) {
				entries = append(entries, readEntry(t, line))
			}
			for _, row := range rows {
				at := slices.IndexFunc(entries, func(e entry) bool { return e.fields["msg"] == row[1] })
				if at < 0 {
					t.Fatalf("%s never logs %q\n%s", kind, row[1], m.LastLog())
				}
				out[kind] += fmt.Sprintln(entries[at].fields["level"], row[1])
				for _, name := range regexp.MustCompile(`[\w-]+`).FindAllString(row[2], -1) {
					if !slices.Contains(entries[at].names, name) {
						t.Errorf("%s: %q has no field %s", kind, row[1], name)
					}
					out[kind] += fmt.Sprintf("  %s=%s\n", name, entries[at].text(name))
				}
			}
		}
	}
	if out[0] != out[1] {
		t.Error(expect.SideBySide(out[0], out[1]))
	}
}
