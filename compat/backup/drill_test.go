package backup

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/fixture"
)

// drill follows docs/tasks/recovery.md on a cluster.
type drill struct {
	*harness.Cluster
	t *testing.T
}

func newDrill(t *testing.T, members int, flags ...string) drill {
	kinds := slices.Repeat([]harness.Kind{harness.Ours}, members)
	return drill{harness.LaunchCluster(t, false, kinds, append(flags, "--election-timeout=500")...), t}
}

func (d drill) must(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}

func (d drill) quorate(args []string) ([]byte, error) {
	cmd := exec.Command(fixture.OwnTools(d.t).Ours, args...)
	cmd.Env = harness.CleanEnv()
	return cmd.CombinedOutput()
}

// fails requires that a command fails, and names the cause.
func (d drill) fails(cause string, args ...string) {
	d.t.Helper()
	if out, err := d.quorate(args); err == nil || !strings.Contains(string(out), cause) {
		d.t.Fatalf("%v: %v, without naming %q\n%s", args, err, cause, out)
	}
}

func (d drill) run(args ...string) string {
	d.t.Helper()
	out, err := d.quorate(args)
	if err != nil {
		d.t.Fatalf("%v: %v\n%s", args, err, out)
	}
	return string(out)
}

// write sets the drill's key, and waits until all members have it.
func (d drill) write(value string) int64 {
	revision := putRevision(d.t, d.Client(), "k", value)
	d.Settle()
	return revision
}

func (d drill) save(value string) (file string, revision int64) {
	file, revision = filepath.Join(d.t.TempDir(), value+".db"), d.write(value)
	_, err := d.Members[0].Etcdctl("snapshot", "save", file)
	d.must(err)
	return file, revision
}

// moveAside stops members, and renames their directories. It is the same as moving `member` out of them.
func (d drill) moveAside(suffix string, members ...*harness.Member) {
	for _, m := range members {
		m.Kill()
		d.must(os.Rename(m.Dir, m.Dir+suffix))
	}
}

func (d drill) restart(m *harness.Member, flags ...string) {
	m.Kill()
	m.Flags = slices.Concat(d.Flags, flags)
	d.must(m.Spawn())
}

func (d drill) restore(suffix string, flags ...string) {
	d.moveAside(suffix, d.Members...)
	for _, m := range d.Members {
		d.restart(m, flags...)
	}
}

// otherCluster is logged by a member whose peers have another cluster ID.
const otherCluster = "cluster ID mismatch"

// hasLogged reports whether a member has logged one of the alternatives in text, which "|" separates.
func hasLogged(m *harness.Member, text string) bool {
	log := m.LastLog()
	return slices.ContainsFunc(strings.Split(text, "|"), func(part string) bool { return strings.Contains(log, part) })
}

func (d drill) logs(m *harness.Member, text string) {
	d.t.Helper()
	awaitBackup(d.t, m.Name+" logs "+text, func() bool { return hasLogged(m, text) })
}

// waits requires that a member names the cause, and has founded nothing.
func (d drill) waits(m *harness.Member, cause string) {
	d.t.Helper()
	d.logs(m, cause)
	if _, err := os.Stat(harness.WALDir(m.Dir)); err == nil || !m.Running() {
		d.t.Fatalf("%s does not wait", m.Name)
	}
}

// foundsNothing starts an empty member, and requires that it waits instead of founding a cluster.
func (d drill) foundsNothing(m *harness.Member) {
	d.t.Helper()
	d.restart(m)
	d.waits(m, "refusing to found an empty cluster")
}

func (d drill) exits(m *harness.Member, cause string, flags ...string) {
	d.t.Helper()
	d.restart(m, flags...)
	awaitBackup(d.t, m.Name+" exits", func() bool { return !m.Running() })
	if m.ExitCode() != 1 || !strings.Contains(m.LastLog(), cause) {
		d.t.Fatalf("%v: %s, without naming %q", flags, m.ExitText(), cause)
	}
}

// rejects requires that an empty member exits, and stays empty.
func (d drill) rejects(cause string, flags ...string) {
	d.t.Helper()
	d.exits(d.Members[0], cause, flags...)
	if left, _ := os.ReadDir(d.Members[0].Dir); len(left) > 0 {
		d.t.Fatalf("%v has left %v", flags, left)
	}
}

// returnTo requires that the directories with this suffix still hold the old cluster.
func (d drill) returnTo(suffix, value string, revision int64) {
	d.t.Helper()
	for _, m := range d.Members {
		m.Kill()
	}
	for _, m := range d.Members {
		m.Dir += suffix
		d.restart(m)
	}
	d.serves(value, revision)
}

// serves requires that the given members, or else all, have this state.
func (d drill) serves(value string, revision int64, members ...*harness.Member) {
	d.t.Helper()
	if len(members) == 0 {
		members = d.Members
	}
	for _, m := range members {
		d.must(m.WaitReady(harness.AgreeMax))
		got := fixture.MustGet(d.t, d.ClientOf(m), "k")
		if len(got.Kvs) != 1 || string(got.Kvs[0].Value) != value || got.Header.Revision != revision {
			d.t.Fatalf("%s has %v, want %s at revision %d", m.Name, got, value, revision)
		}
	}
}

// servesRestored is like serves, at any revision above `seen` that is compacted. It returns that revision.
func (d drill) servesRestored(value string, seen int64, members ...*harness.Member) int64 {
	d.t.Helper()
	d.must(d.Members[0].WaitReady(harness.AgreeMax))
	client := d.ClientOf(d.Members[0])
	revision := fixture.MustGet(d.t, client, "k").Header.Revision
	if _, err := client.Get(d.t.Context(), "k", clientv3.WithRev(seen)); !errors.Is(err, rpctypes.ErrCompacted) {
		d.t.Fatalf("the cluster begins at revision %d, and a read at %d gives %v", revision, seen, err)
	}
	d.serves(value, revision, members...)
	return revision
}

// margin is the bump of offline restores.
const margin = 1_000_000_000
