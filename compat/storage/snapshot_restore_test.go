package storage

import (
	"fmt"
	"math/rand"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/observe"
	"quorate/compat/internal/workload"
)

// A restorer is a tool that restores a snapshot into a data directory. Only products at least as new as the snapshot's
// cluster version can start on that directory.
type restorer struct {
	name string
	tool []string
	kind harness.Kind // the product to which the tool belongs
}

func restorers(t *testing.T) []restorer {
	t.Helper()
	tools, err := harness.LoadTools()
	if err != nil {
		t.Fatal(err)
	}
	bin := func(path string, err error) []string {
		if err != nil {
			t.Fatal(err)
		}
		return []string{filepath.Join(filepath.Dir(path), "etcdutl")}
	}
	return []restorer{
		{"Quorate's etcdutl", []string{fixture.LinkNamed(t, "etcdutl")}, harness.Ours},
		{"etcdutl 3.7", []string{tools.Etcdutl}, harness.Real},
		{"etcdutl 3.6", bin(harness.Etcd36()), harness.Real36},
		{"etcdutl 3.5", bin(harness.Etcd35()), harness.Real35},
	}
}

// releases maps each product to the minor number of its cluster version.
var releases = map[harness.Kind]int{harness.Real35: 5, harness.Real36: 6, harness.Real: 7, harness.Ours: 7}

// TestSnapshotsRestoreAcrossProducts restores snapshots of Quorate and of etcd 3.5, 3.6 and 3.7 with the tools of all
// of them, and starts Quorate and the tool's own product on the result. IDs, contents and hashes must match the
// snapshot. After a revision bump, a request for an old revision must fail as compacted.
func TestSnapshotsRestoreAcrossProducts(t *testing.T) {
	harness.Parallel(t)
	all := harness.Full()
	for _, from := range harness.Draw(t, 2, harness.Ours, harness.Real35, harness.Real36, harness.Real) {
		t.Run(from.String(), func(t *testing.T) {
			harness.Parallel(t)
			m := harness.Launch(t, from)
			if from != harness.Ours {
				addUsersAndLearners(t, m, false)
			}
			fillAllKinds(t, m, rand.New(rand.NewSource(harness.Seed(t))), 100)
			version := map[harness.Kind]string{harness.Real35: "3.5.0", harness.Real36: "3.6.0"}[from]
			if version == "" {
				version = "3.7.0"
			}
			observe.WaitVersions(t, m, version, version)
			before := contents(describeData(t, m, 6))
			file := filepath.Join(t.TempDir(), "snapshot.db")
			if out, err := m.Etcdctl("snapshot", "save", file); err != nil {
				t.Fatal(err, out)
			}
			m.Kill()
			seen := map[string]string{} // the first result of each comparison, which later tools must match
			for at, tool := range restorers(t) {
				if !all && from != harness.Ours && at > 1 {
					continue // use only Quorate's tool and the newest etcdutl
				}
				restoreRound(t, tool, m, file, before, seen)
			}
		})
	}
}

// contents removes the IDs and the member list from the output of describeData.
func contents(text string) string {
	var kept []string
	for _, line := range expect.SplitLines(text) {
		if !strings.HasPrefix(line, "cluster ") && !strings.HasPrefix(line, "member ") {
			kept = append(kept, line)
		}
	}
	return expect.JoinLines(kept)
}

func restoreRound(t *testing.T, tool restorer, m *harness.Member, file, before string, seen map[string]string) {
	t.Helper()
	kinds := []harness.Kind{harness.Ours}
	switch {
	case tool.kind == harness.Ours && m.Kind == harness.Ours:
		kinds = append(kinds, harness.Real)
	case tool.kind == harness.Ours:
		kinds = append(kinds, m.Kind)
	case releases[tool.kind] >= releases[m.Kind]:
		kinds = append(kinds, tool.kind)
	}
	for _, bump := range []bool{false, true} {
		made := filepath.Join(t.TempDir(), "made")
		args := append(tool.tool[1:], "snapshot", "restore", file, "--data-dir", made, "--name", m.Name,
			"--initial-cluster", m.Name+"="+m.PeerURL()+",other=http://127.0.0.1:1", "--initial-cluster-token", "tök en",
			"--initial-advertise-peer-urls", m.PeerURL())
		if bump {
			args = append(args, "--bump-revision=1000000000", "--mark-compacted")
		}
		// First restore for a two-member cluster, and compare the IDs that the tool writes to the WAL.
		if out, err := exec.Command(tool.tool[0], args...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", tool.name, err, out)
		}
		requireSameResult(t, seen, fmt.Sprintf("ids, bump %v", bump), tool.name, harnessIdentity(t, made))
		for at, arg := range args {
			if arg == made {
				args[at] = filepath.Join(t.TempDir(), "alone")
				made = args[at]
			}
			args[at] = strings.TrimSuffix(args[at], ",other=http://127.0.0.1:1")
		}
		if out, err := exec.Command(tool.tool[0], args...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", tool.name, err, out)
		}
		for _, kind := range kinds {
			one := m.Clone(kind, filepath.Join(t.TempDir(), "one"))
			harness.CopyDir(t, made, one.Dir)
			if err := one.Start(); err != nil {
				t.Fatalf("%s on the directory that %s restored from a snapshot of %s: %v", kind, tool.name, m.Kind, err)
			}
			if bump {
				checkBumpedRevision(t, one)
			} else if after := contents(describeData(t, one, 6)); after != before {
				t.Errorf("%s finds other data after %s restored a snapshot of %s\n%s",
					kind, tool.name, m.Kind, expect.Differences(before, after))
			}
			identity, _, _ := strings.Cut(describeData(t, one, 1), " revision ")
			requireSameResult(t, seen, fmt.Sprintf("members, bump %v", bump), tool.name, identity)
			one.Kill()
		}
		t.Logf("a snapshot of %s by %s, bump %v: %v start", m.Kind, tool.name, bump, kinds)
	}
}

// requireSameResult requires that every tool produces the same result as the first tool.
func requireSameResult(t *testing.T, seen map[string]string, what, who, found string) {
	t.Helper()
	if first, there := seen[what]; there && first != found {
		t.Errorf("%s of %s: %s, not %s", what, who, found, first)
	}
	seen[what] = found
}

// harnessIdentity returns harness.Identity of a directory, or fails the test.
func harnessIdentity(t *testing.T, dir string) string {
	t.Helper()
	identity, err := harness.Identity(dir)
	if err != nil {
		t.Fatal(err)
	}
	return identity
}

// checkBumpedRevision acts as a client that remembers a revision from before the restore. A watch and a read at that
// revision must fail as compacted, and a new write must get a higher revision than the client has ever seen.
func checkBumpedRevision(t *testing.T, m *harness.Member) {
	t.Helper()
	client := m.Client()
	defer client.Close()
	const old = 30
	put, err := client.Put(t.Context(), "after", "x")
	if err != nil {
		// The alarm from before the snapshot is still active.
		workload.DisarmAlarms(t, m)
		if put, err = client.Put(t.Context(), "after", "x"); err != nil {
			t.Fatal(err)
		}
	}
	if put.Header.Revision <= 1_000_000_000 {
		t.Errorf("%s begins at revision %d", m.Kind, put.Header.Revision)
	}
	for _, revision := range []int64{old, put.Header.Revision - 2} {
		if _, err := client.Get(t.Context(), "after", clientv3.WithRev(revision)); err == nil ||
			!strings.Contains(err.Error(), "compacted") {
			t.Errorf("%s, a read at %d: %v", m.Kind, revision, err)
		}
		select {
		case p := <-client.Watch(t.Context(), "", clientv3.WithPrefix(), clientv3.WithRev(revision)):
			if p.CompactRevision != put.Header.Revision-1 || !p.Canceled {
				t.Errorf("%s, a watch from %d: %+v", m.Kind, revision, p)
			}
		case <-time.After(10 * time.Second):
			t.Errorf("%s did not respond to a watch from revision %d", m.Kind, revision)
		}
	}
	all, err := client.Get(t.Context(), "", clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil || all.Count < 100 {
		t.Errorf("%s has %v keys: %v", m.Kind, all, err)
	}
}
