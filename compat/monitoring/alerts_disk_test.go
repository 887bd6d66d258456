package monitoring

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// alertSmallDisk checks that the log, `cluster status` and an alert announce a disk that is almost full.
func alertSmallDisk(t *testing.T) {
	m := harness.Prepare(t, harness.Ours)
	m.Dir = filepath.Join(fixture.SmallDisk(t, 300), "member.etcd")
	t.Cleanup(m.Kill)
	harness.MustStart(t, m)
	expect.Eventually(t, "the member warns", func() bool { return strings.Contains(m.Log(), "the disk is almost full") })
	p := newPrometheus(t, m)
	p.scrape(8, quickly)
	p.expect([]string{"quorateDiskLowSpace"})

	tools, err := harness.LoadTools()
	if err != nil {
		t.Fatal(err)
	}
	out, err := exec.Command(tools.Ours, "ctl", "--endpoints", m.Endpoint(), "cluster", "status", "--details").CombinedOutput()
	if err != nil || !strings.Contains(string(out), "MiB are free for its data directory") {
		t.Errorf("cluster status: %v\n%s", err, out)
	}
	out, err = exec.Command(tools.Ours, "ctl", "--endpoints", m.Endpoint(), "cluster", "status", "-w=json").CombinedOutput()
	if err != nil || !strings.Contains(string(out), `"lowSpace":[{"directory":"data","freeBytes":`) {
		t.Errorf("cluster status -w json: %v\n%s", err, out)
	}
}

// alertRestoreFlag leaves --restore-from set for an hour.
func alertRestoreFlag(t *testing.T) {
	file := filepath.Join(t.TempDir(), "snapshot.db")
	if _, err := harness.Launch(t, harness.Ours).Etcdctl("snapshot", "save", file); err != nil {
		t.Fatal(err)
	}
	p := newPrometheus(t, harness.Launch(t, harness.Ours, "--restore-from="+file))
	p.scrape(3600/scrapeStep+4, 0)
	p.expect([]string{"quorateRestoreFlagSet"})
}
