package cluster

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// TestLocalSocketAnswersWithoutQuorum asks a member with authentication, before and after its restart.
func TestLocalSocketAnswersWithoutQuorum(t *testing.T) {
	harness.Parallel(t)
	c := harness.NewCluster(t, false, clusters.Mix("QQ").Kinds())
	m, other := c.Members[0], c.Members[1]
	// The test's own directory may be too long for a socket.
	m.Dir = expect.ResultOf(os.MkdirTemp("", "q"))(t)
	t.Cleanup(func() { m.Kill(); os.RemoveAll(m.Dir) })
	socket, audit := m.Dir+"/member/local.sock", filepath.Join(t.TempDir(), "audit")
	m.Flags = append(m.Flags, "--audit-log-path="+audit)
	c.Start(c.Members...)
	expect.Succeeds(t)(m.Etcdctl("put", "key", "value"))
	fixture.EnableRoot(t, c, "pw")
	tools := fixture.OwnTools(t)
	isOpen := func() bool {
		return exec.Command(tools.Etcdctl, "--endpoints=unix:"+socket, "--command-timeout=1s", "endpoint", "hashkv").Run() == nil
	}
	ask := func(tool string, args ...string) {
		expect.Eventually(t, "the socket opens", isOpen)
		if mode := expect.ResultOf(os.Stat(socket))(t).Mode().Perm(); mode != 0o600 {
			t.Errorf("the socket has the mode %v", mode)
		}
		args = append(args, "--endpoints=unix:"+socket, "--command-timeout=30s")
		for command, want := range map[string]string{
			"endpoint status":             "no leader",
			"get key --consistency=s":     "key\nvalue",
			"member list --consistency=s": other.PeerURL(),
			"snapshot save file":          "Snapshot saved",
			"get key":                     "serves only",
			"member list":                 "serves only",
			"put key other":               "serves only",
			"defrag":                      "serves only",
			"user list":                   "serves only",
			"get key --user=root:pw":      "omit --user",
		} {
			cmd := exec.Command(tool, append(args, strings.Fields(command)...)...)
			cmd.Dir = t.TempDir()
			if out, _ := cmd.CombinedOutput(); !strings.Contains(string(out), want) {
				t.Errorf("%s %s: no %q in %s", tool, command, want, out)
			}
		}
	}
	other.Kill()
	ask(tools.Etcdctl)
	m.Kill()
	spawnAll(t, m)
	ask(tools.Ours, "ctl")
	// The settings come with the member's readings, as its reports of other histories do.
	out, _ := exec.Command(tools.Ours, "ctl", "--endpoints=unix:"+socket, "doctor", "-w", "json").Output()
	for _, want := range []string{`"kind":"no-quorum"`, `"name":"history"`, `"election-timeout":`} {
		if !strings.Contains(string(out), want) {
			t.Errorf("doctor: no %s in %s", want, out)
		}
	}
	if strings.Contains(m.LastLog(), "ready to serve client requests") {
		t.Error("the client ports have opened")
	}
	expect.Eventually(t, "the snapshot is audited", func() bool {
		return strings.Contains(string(expect.ResultOf(os.ReadFile(audit))(t)), "local/Snapshot")
	})
	c.Start(other)
	expect.Eventually(t, "the socket closes", func() bool {
		_, err := os.Stat(socket)
		return os.IsNotExist(err)
	})
}
