package monitoring

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// snapshotOf returns a snapshot of a new member after a put of each value.
func snapshotOf(t *testing.T, values ...string) string {
	c := harness.LaunchCluster(t, false, clusters.Mix("Q").Kinds())
	defer c.Members[0].Kill()
	for _, value := range values {
		fixture.MustPut(t, c.Client(), "key", value)
	}
	file := filepath.Join(t.TempDir(), "snapshot")
	if out, err := c.Members[0].Etcdctl("snapshot", "save", file); err != nil {
		t.Fatal(out, err)
	}
	return file
}

// foundWithEtcd runs restored members once as etcd. Quorate would refuse to found a cluster from different data.
func foundWithEtcd(c *harness.Cluster) {
	kinds, flags := make([]harness.Kind, len(c.Members)), make([][]string, len(c.Members))
	for i, m := range c.Members {
		kinds[i], m.Kind = m.Kind, harness.Real
		flags[i], m.Flags = m.Flags, nil
	}
	c.Start(c.Members...)
	for i, m := range c.Members {
		m.Kill()
		m.Kind, m.Flags = kinds[i], flags[i]
	}
}

// alertDivergence restores the third member from another snapshot than the first two. The second member leads.
func alertDivergence(t *testing.T) {
	common := snapshotOf(t, "a", "b")
	values := map[string][]string{"value": {"a", "x"}, "older": {"a"}, "newer": {"a", "b", "c"}}
	for _, name := range harness.Draw(t, 1, "value", "older", "newer") {
		t.Run(name, func(t *testing.T) {
			files := []string{common, common, snapshotOf(t, values[name]...)}
			clusters.EachMix(t, func(t *testing.T, mix clusters.Mix) { checkDivergence(t, mix, files) }, "QQQ", "QEE", "EEQ")
		})
	}
}

func checkDivergence(t *testing.T, mix clusters.Mix, files []string) {
	c := harness.NewCluster(t, false, mix.Kinds())
	for i, m := range c.Members {
		if out, err := harness.Etcdutl("snapshot", "restore", files[i], "--data-dir", m.Dir, "--name", m.Name,
			"--initial-cluster", m.Initial, "--initial-advertise-peer-urls", m.PeerURL()); err != nil {
			t.Fatal(out, err)
		}
	}
	foundWithEtcd(c)
	began := time.Now()
	c.Start(c.Members...)
	c.MoveLeader(c.Members[1])
	id := fmt.Sprintf("%x", c.MustID(c.Members[2]))
	ours := slices.DeleteFunc(c.Running(), func(m *harness.Member) bool { return m.Kind != harness.Ours })
	for _, m := range ours {
		fixture.WaitLogged(t, m, harness.DivergenceReport)
		fixture.WaitLogged(t, m, `"member-names":["m3"]`)
		if _, members := askOverview(t, m, ""); !slices.Equal(members[m.Name].Diverged, []string{id}) {
			t.Errorf("the overview of %s names %v, not %s", m.Name, members[m.Name].Diverged, id)
		}
	}
	t.Logf("evidence: divergence was reported %.1f s after the start", time.Since(began).Seconds())
	p := newPrometheus(t, c.Members...)
	p.scrape(2, quickly)
	p.expect([]string{"quorateDataDiverged"})

	binary := fixture.BinaryOf(t, harness.Ours)
	out, err := exec.Command(binary, "ctl", "--endpoints", c.Members[1].Endpoint(), "cluster", "status").CombinedOutput()
	if err != nil || !regexp.MustCompile(`m3 .* diverged (?s:.*)Healthy voters: 2 of 3`).Match(out) {
		t.Errorf("cluster status: %v\n%s", err, out)
	}
	fixture.MustPut(t, c.Client(), "writes", "continue")
	if first := c.Members[0]; first.Kind == harness.Ours {
		c.Remove(c.Members[2])
		expect.Eventually(t, "the report ends", func() bool { return strings.Contains(first.Log(), "no longer differs") })
	}
}
