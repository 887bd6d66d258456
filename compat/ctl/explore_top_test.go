package ctl

import (
	"encoding/json"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/observe"
)

// ctlTopReport is a line of `ctl top -w json`.
type ctlTopReport struct {
	IsWritesOnly bool `json:"is_writes_only"`
	Warnings     []string
	Prefixes     []struct {
		Name          []byte
		Writes, Reads int64
		WatchEvents   int64 `json:"watch_events"`
	}
}

// ctlTop reads the output of a running `ctl top`.
type ctlTop struct {
	t       *testing.T
	printed func() string
}

func startCtlTop(t *testing.T, m *harness.Member) ctlTop {
	e := newExplorer(t, m.Endpoint())
	_, printed := e.follow(exec.Command(e.Tool[0], append(e.Tool[1:], "top", "--interval=100ms", "-w=json")...))
	return ctlTop{t, printed}
}

func (top ctlTop) reports() (reports []ctlTopReport) {
	for line := range strings.Lines(top.printed()) {
		// The output may also have log lines and an unfinished line.
		if report := (ctlTopReport{}); json.Unmarshal([]byte(line), &report) == nil && report.Prefixes != nil {
			reports = append(reports, report)
		}
	}
	return reports
}

func (top ctlTop) sum(name string) (writes, reads int64) {
	for _, report := range top.reports() {
		for _, row := range report.Prefixes {
			if string(row.Name) == name {
				writes, reads = writes+row.Writes, reads+row.Reads
			}
		}
	}
	return writes, reads
}

// await writes and reads a key through a member until top shows that. Only Quorate shows the reads.
func (top ctlTop) await(m *harness.Member, key string) {
	client := m.Client()
	expect.Eventually(top.t, "top shows "+key, func() bool {
		_, _ = client.Put(top.t.Context(), key, "")
		_, _ = client.Get(top.t.Context(), key)
		writes, reads := top.sum(key)
		return writes > 0 && (reads > 0 || m.Kind != harness.Ours)
	})
}

func (top ctlTop) warns(part string) bool {
	return slices.ContainsFunc(top.reports(), func(report ctlTopReport) bool {
		return strings.Contains(strings.Join(report.Warnings, "\n"), part)
	})
}

// TestExploreTop checks that top counts each member's clients once, and goes on when the member that it was given dies.
func TestExploreTop(t *testing.T) {
	harness.Parallel(t)
	for name, third := range map[string]harness.Kind{"quorate": harness.Ours, "mixed": harness.Real} {
		t.Run(name, func(t *testing.T) {
			harness.Parallel(t)
			c := harness.LaunchCluster(t, false, []harness.Kind{harness.Ours, harness.Ours, third})
			members := c.Running()
			top := startCtlTop(t, members[0])
			for _, m := range members {
				top.await(m, "start"+m.Name)
			}
			for _, m := range members {
				putAll(t, m.Client(), "/a/b/"+m.Name, "")
			}
			for _, m := range members {
				top.await(m, "end"+m.Name)
			}
			if writes, _ := top.sum("/a/b/"); writes != 3 {
				harness.Timing(t).Errorf("top counts %d of 3 writes", writes)
			}
			if top.warns("runs etcd") != (third == harness.Real) {
				t.Errorf("wrong warnings:\n%s", top.printed())
			}
			// Only top watches, and only top reads the entire key space.
			for _, report := range top.reports() {
				for _, row := range report.Prefixes {
					if row.WatchEvents > 0 || len(row.Name) == 0 {
						t.Fatalf("top counts its own traffic: %+v", row)
					}
				}
			}
			members[0].Kill()
			expect.Eventually(t, "top warns", func() bool { return top.warns("member " + members[0].Name + " is missing") })
			c.WaitLeader(members[1:]...)
			top.await(members[1], "later")
		})
	}
	t.Run("etcd", func(t *testing.T) {
		harness.Parallel(t)
		m := harness.Launch(t, harness.Real)
		top := startCtlTop(t, m)
		top.await(m, "key")
		if report := top.reports()[0]; !report.IsWritesOnly {
			t.Errorf("the report of etcd is %+v", report)
		}
		out := newExplorer(t, m.Endpoint()).expect(0, strings.Fields("top -n 2 --interval 100ms"), "only writes")
		if strings.Count(out, "(in total)") != 2 || strings.Contains(out, "\x1b") {
			t.Errorf("two intervals are printed as %q", out)
		}
	})
}

// TestExploreTopMovesItsWatch checks that top goes on with etcd, whichever member had the watch.
func TestExploreTopMovesItsWatch(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, []harness.Kind{harness.Real, harness.Real, harness.Real})
	members := c.Running()
	top := startCtlTop(t, members[0])
	top.await(members[0], "start")
	watching := slices.IndexFunc(members, func(m *harness.Member) bool {
		return observe.Scrape(m)["etcd_debugging_mvcc_watcher_total"] > 0
	})
	if watching < 0 {
		t.Fatal("no member has the watch")
	}
	members[watching].Kill()
	members = slices.Delete(members, watching, watching+1)
	c.WaitLeader(members...)
	top.await(members[0], "later")
}
