package ctl

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/observe"
)

// shell runs the commands through a shell script, in which "$@" is the command.
func (e explorer) shell(script string) explorer {
	e.Tool = slices.Concat([]string{"sh", "-c", script, "sh"}, e.Tool)
	return e
}

// etcd's gRPC proxy passes errors on without their codes.
func TestExploreRestrictedThroughProxy(t *testing.T) {
	harness.Parallel(t)
	m, words := harness.Launch(t, harness.Real, fixture.CheapBcrypt...), strings.Fields
	putAll(t, m.Client(), "/a/1", "1", "/b/1", "2", "/c", "3")
	apicase.NewCaller(t, m).Guarded("role grant r r /a/ /a0", "role grant r r /c")
	proxy := fixture.StartProxy(t, fixture.OwnTools(t).Etcd, []string{m.Endpoint()})
	e := newExplorer(t, proxy.Address).with("--user=ann:ann!")
	if out := e.expect(2, words("ls"), " /a/\n", "only a part"); strings.Contains(out, "/b/") {
		t.Errorf("ls shows a forbidden directory:\n%s", out)
	}
	e.expect(0, words("ls /a"), " /a/1\n")
	e.expect(2, words("ls /c"), " /c\n", "only a part")
	e.expect(2, words("export / all"), "nothing was exported", "only a part")
	e.expect(2, words("ls /b/"), "permission denied")
	e.expect(0, words("export /a/1 one"))
	e.expect(2, words("import one --prefix /a/2 -y"), "permission denied", "0 were made, 0 were skipped and 1 were not made")
}

// The commands wait for a rate limit, and import tells a full prefix from an unknown outcome.
func TestExploreUnderLimits(t *testing.T) {
	harness.Parallel(t)
	limits := fixture.WriteFile(t, filepath.Join(t.TempDir(), "limits.yaml"),
		"users:\n- {users: [ann], bytesPerSecond: 200k}\nprefixes:\n- {prefix: /full/, keys: 5}\n")
	m, words := harness.Launch(t, harness.Ours, append([]string{"--limits=" + limits}, fixture.CheapBcrypt...)...), strings.Fields
	// The first page of 16 keys uses up the allowance of several seconds.
	putAll(t, m.Client(), "/a/0", strings.Repeat("v", 900_000))
	for i := range 20 {
		putAll(t, m.Client(), fmt.Sprint("/a/small", i), "v")
	}
	apicase.NewCaller(t, m).Guarded("role grant r rw / 0")
	e := newExplorer(t, m.Endpoint())
	ann, root := e.with("--user=ann:ann!"), e.with("--user=root:root!")
	ann.expect(0, words("export /a/ all"), "Exported 21 keys")
	if observe.Scrape(m)["quorate_requests_limited_total"] == 0 {
		harness.Timing(t).Errorf("no request was limited")
	}
	root.expect(2, words("import all --prefix /full/ -y"), "is limited to 5 keys", "0 were made, 0 were skipped and 21 were not made")
}

// TestExploreFailures checks the exit codes and the advice after errors.
func TestExploreFailures(t *testing.T) {
	onBothProducts(t, func(t *testing.T, m *harness.Member) {
		client, e, words := m.Client(), newExplorer(t, m.Endpoint()), strings.Fields
		putAll(t, client, "/a/x", "1")
		putAll(t, client, "/a/y", strings.Repeat("v", 5000))
		putAll(t, client, "/a/x", "2")
		e.expect(0, words("export /a/ all"))
		for _, line := range []string{"ls /a", "du", "find x", "history /a/x", "export /a/", "top -n 1 --interval 100ms",
			"import all --prefix /b/ -y"} {
			e.shell(`"$@" >/dev/full`).expect(2, words(line), "no space left")
		}
		e.shell(`TMPDIR=missing "$@"`).expect(2, words("import all"), "set TMPDIR")
		// The reader of the pipe is gone before the command starts.
		closed := e.shell(`mkfifo pipe; exec 3<>pipe 4>pipe 3<&-; "$@" >&4`)
		closed.expect(2, words("import all --prefix /b/ -y"), "nothing was changed", "stdout is closed")
		e.with("--max-request-bytes=2000").expect(1, words("import all --prefix /b/ -y"), "Made 1 of 2", "first raise --max-request-bytes")
		e.expect(128, words("top --depth 33"), "between 1 and 32")
		e.expect(1, words("history /a"), "list the keys with ls")
		e.expect(2, words("history /a/x --rev 1000"), "future revision")
		orPanic(client.Compact(t.Context(), 4, clientv3.WithCompactPhysical()))
		e.expect(2, words("history /a/x --rev 2"), "has been compacted; pass --rev 4 or later")
		e.expect(2, words("export /a/ old --rev 2"), "has been compacted; repeat the command")
	})
}

// A transaction that is refused for the quota is reported as not made.
func TestExploreImportOverQuota(t *testing.T) {
	onBothProducts(t, func(t *testing.T, m *harness.Member) {
		client, e, words := m.Client(), newExplorer(t, m.Endpoint()), strings.Fields
		value := strings.Repeat("v", 300_000)
		putAll(t, client, "/a/x", value)
		e.expect(0, words("export /a/ all"))
		count := 0
		expect.Eventually(t, "the quota is reached", func() bool {
			count++
			_, err := client.Put(t.Context(), fmt.Sprint("/fill/", count), value)
			return err != nil
		})
		e.expect(2, words("import all --prefix /b/ -y"), "space exceeded", "0 were made, 0 were skipped and 1 were not made")
	}, "--quota-backend-bytes=2000000")
}

// Without a quorum, the commands name the flag that helps, and mark what they then read.
func TestExploreWithoutQuorum(t *testing.T) {
	onBothProducts(t, func(t *testing.T, m *harness.Member) {
		client, e, words := m.Client(), newExplorer(t, m.Endpoint()), strings.Fields
		putAll(t, client, "/a/x", "1")
		putAll(t, client, "/a/y", "2")
		if out := e.expect(0, words("export /a/")); strings.Contains(out, "stale") {
			t.Errorf("an export with a quorum is marked:\n%s", out)
		}
		// A second voter that never starts takes the quorum away.
		absent := harness.NewCluster(t, false, []harness.Kind{harness.Ours}).Members[0]
		orPanic(client.MemberAdd(t.Context(), []string{absent.PeerURL()}))
		expect.Eventually(t, "the leader steps down", func() bool {
			status, err := m.Status()
			return err == nil && status.Leader == 0
		})
		// An empty store stands for a member that is behind.
		behind := harness.Launch(t, harness.Ours)
		stale := newExplorer(t, behind.Endpoint(), m.Endpoint()).with("--dial-timeout=1m")
		for _, line := range []string{"ls /a", "du", "find y", "history /a/y", "export /a/"} {
			e.expect(2, words(line+" --command-timeout=100ms"), "--consistency s")
			stale.expect(0, words(line+" --consistency s"), "Warning: possibly stale")
			stale.expect(0, words(line+" --consistency s -w json"), `"possibly_stale":true`)
		}
		e.expect(2, words("ls --consistency s --user=a:b --dial-timeout=100ms"), "a login needs a quorum")
		stale.expect(0, words("export /a/ all --consistency s"), "Exported 2 keys")
		newExplorer(t, behind.Endpoint()).expect(0, []string{"import", "-y", filepath.Join(stale.Dir, "all")}, "possibly stale", "2 to create")
	}, "--strict-reconfig-check=false")
}
