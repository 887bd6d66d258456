package monitoring

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/httpcall"
)

// alertHistory founds a new cluster at the address of one of two members. The other has no quorum, and keeps calling.
func alertHistory(t *testing.T) {
	d := &doctorCase{t: t, kind: harness.Ours}
	d.prepare(2, "--heartbeat-interval=50", "--election-timeout=300")
	fresh, old := d.Members[0], d.Members[1]
	// The test's own directory may be too long for a socket.
	old.Dir = expect.ResultOf(os.MkdirTemp("", "q"))(t)
	t.Cleanup(func() { old.Kill(); os.RemoveAll(old.Dir) })
	d.start()
	fresh.Kill()
	old.Kill()
	fresh.Dir, fresh.Initial = t.TempDir(), fresh.Name+"="+fresh.PeerURL()
	fresh.Flags = slices.Concat(fresh.Flags, []string{"--initial-cluster-token=other"})
	harness.MustStart(t, fresh)
	d.must(old.Spawn())

	d.allFind("other-history", "another cluster", old.PeerURL())
	for _, path := range []string{"/health", "/readyz"} {
		if answer := httpcall.Answer(fresh.ClientURL() + path); !strings.HasPrefix(answer, "200 ") {
			t.Errorf("%s: %s", path, answer)
		}
	}
	p := newPrometheus(t, fresh)
	p.scrape(300/scrapeStep+2, 0)
	p.expect([]string{"quorateOtherHistory"})

	d.flags = []string{"--endpoints=unix:" + old.Dir + "/member/local.sock", "--command-timeout=2s"}
	expect.Eventually(t, "the member without a quorum names the other cluster", func() bool {
		return slices.ContainsFunc(d.report("doctor").Findings, func(f finding[string]) bool {
			return f.Kind == "other-history" && strings.Contains(fmt.Sprint(f.Evidence), fresh.PeerURL())
		})
	})
}
