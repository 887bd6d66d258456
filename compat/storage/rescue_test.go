package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/cli"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// disaster describes a cluster whose members were all killed under load.
type disaster struct {
	load *harness.Load
	dirs []string // Copies of the data directories: the two members killed last, then the one killed first.
	at   int64    // A revision from before the crash. hash is the hash of the keys at that revision.
	hash uint32
	best int // The index of the most up-to-date directory.
}

// runDisaster puts a cluster under load, kills one member, and later kills the other two.
func runDisaster(t *testing.T, kinds []harness.Kind) (*harness.Cluster, disaster) {
	t.Helper()
	c := harness.LaunchCluster(t, false, kinds, "--snapshot-count=50")
	leader := c.WaitLeader()
	client := c.ClientOf(leader)
	if _, err := client.Grant(t.Context(), 5000); err != nil {
		t.Fatal(err)
	}
	if kinds[0] == harness.Real {
		for _, words := range [][]string{{"user", "add", "root:secret"}, {"role", "add", "r"}} {
			if out, err := leader.Etcdctl(words...); err != nil {
				t.Fatal(out, err)
			}
		}
	}
	load, err := harness.NewLoad(harness.Endpoints(c.Members))
	if err != nil {
		t.Fatal(err)
	}
	load.GiveUp, load.Attempt = time.Second, time.Second
	load.Start(4, 7)
	wait := func(n int64) {
		if err := load.WaitFor(n, 30*time.Second); err != nil {
			t.Fatal(err)
		}
	}
	wait(80)
	early := c.Others(leader)[0]
	early.Kill()
	wait(200)
	hash, err := client.HashKV(t.Context(), leader.Endpoint(), 0)
	if err != nil {
		t.Fatal(err)
	}
	client.Close()
	wait(350)
	left := c.Running()
	for _, m := range left {
		m.Kill()
	}
	load.Stop() // Its last requests fail, because the cluster is gone.
	d := disaster{load: load, at: hash.HashRevision, hash: hash.Hash}
	dir := t.TempDir()
	type position struct{ term, entry uint64 }
	var most position
	for i, m := range append(left, early) {
		to := filepath.Join(dir, m.Name)
		fixture.CopyAll(t, m.Dir, to)
		d.dirs = append(d.dirs, to)
		report := cli.RunRescue(t, []string{to}, "--dry-run").Chosen
		at := position{report.Term, report.Entry}
		if at.term > most.term || at.term == most.term && at.entry > most.entry {
			most, d.best = at, i
		}
	}
	return c, d
}

// rescueCase is one rescue from a disaster, and its expected outcome.
type rescueCase struct {
	name   string
	dirs   []int                                         // Indexes into disaster.dirs.
	damage func(t *testing.T, dirs []string)             // Damages copies of those directories.
	kind   harness.Kind                                  // The server that starts on the new directory.
	all    bool                                          // Whether every acknowledged write must survive.
	verify func(t *testing.T, d disaster, r cli.Rescued) // Checks the report.
}

// cutLog truncates the last log segment in the middle of a record.
func cutLog(t *testing.T, data string) {
	t.Helper()
	files, err := harness.LogFiles(data)
	if err != nil || len(files) == 0 {
		t.Fatal(files, err)
	}
	last := files[len(files)-1]
	frames, err := harness.Frames(last)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(last, frames[len(frames)*3/4].Offset+12); err != nil {
		t.Fatal(err)
	}
}

// breakDatabase corrupts the page type of every page except the two meta pages.
func breakDatabase(t *testing.T, data string) {
	t.Helper()
	content, err := os.ReadFile(harness.DBFile(data))
	if err != nil {
		t.Fatal(err)
	}
	for at := 2 * 4096; at < len(content); at += 4096 {
		content[at+8] ^= 0x40
	}
	if err := os.WriteFile(harness.DBFile(data), content, 0o600); err != nil {
		t.Fatal(err)
	}
}

// TestRescueKeepsAcknowledgedWrites kills clusters under load and rescues their directories. The new cluster must have
// every acknowledged write that any given directory has, and must reject the old members.
func TestRescueKeepsAcknowledgedWrites(t *testing.T) {
	harness.Parallel(t)
	if fixture.RealTwice() {
		t.Skip("needs quorate's own utl")
	}
	clusters.EachMix(t, func(t *testing.T, kinds clusters.Mix) {
		harness.Parallel(t)
		c, d := runDisaster(t, kinds.Kinds())
		best, stale := d.best, 2
		other := 1 - best
		if best == stale {
			t.Fatal("the member that died first has the longest log")
		}
		cases := []rescueCase{
			{name: "the best alone", dirs: []int{best}, kind: harness.Real, all: true,
				verify: func(t *testing.T, d disaster, r cli.Rescued) {
					if !r.Chosen.MayLackAcknowledged || r.Chosen.WholeVoters != 1 {
						t.Errorf("one of three members is not enough to be certain: %+v", r.Chosen)
					}
				}},
			{name: "two of three", dirs: []int{stale, other, best}, kind: harness.Ours, all: true,
				verify: func(t *testing.T, d disaster, r cli.Rescued) {
					if r.Chosen.MayLackAcknowledged || r.Chosen.Voters != 3 || r.Chosen.WholeVoters != 3 {
						t.Errorf("three of three members are enough to be certain: %+v", r.Chosen)
					}
				}},
			{name: "a cut log beside an intact one", dirs: []int{other, best}, kind: harness.Ours, all: true,
				damage: func(t *testing.T, dirs []string) { cutLog(t, dirs[0]) },
				verify: func(t *testing.T, d disaster, r cli.Rescued) {
					// No log is chosen if a database already has every entry.
					if len(r.Directories[0].Damage) == 0 ||
						r.Chosen.Log != "" && !strings.Contains(r.Chosen.Log, r.Directories[1].Path) {
						t.Errorf("%+v", r)
					}
				}},
			{name: "a broken database with an intact log", dirs: []int{best, stale}, kind: harness.Real, all: true,
				damage: func(t *testing.T, dirs []string) { breakDatabase(t, dirs[0]) },
				verify: func(t *testing.T, d disaster, r cli.Rescued) {
					if len(r.Directories[0].Databases) != 0 || !strings.Contains(r.Chosen.Database, r.Directories[1].Path) ||
						!strings.Contains(r.Chosen.Log, r.Directories[0].Path) {
						t.Errorf("%+v", r)
					}
				}},
			{name: "a cut log alone", dirs: []int{best}, kind: harness.Ours,
				damage: func(t *testing.T, dirs []string) { cutLog(t, dirs[0]) }},
			{name: "a database without its log", dirs: []int{best}, kind: harness.Real,
				damage: func(t *testing.T, dirs []string) {
					if err := os.RemoveAll(harness.WALDir(dirs[0])); err != nil {
						t.Fatal(err)
					}
				},
				verify: func(t *testing.T, d disaster, r cli.Rescued) {
					if r.Chosen.Log != "" || r.Chosen.Revision != r.Chosen.CertainRevision {
						t.Errorf("%+v", r.Chosen)
					}
				}},
		}
		for _, test := range cases {
			t.Run(test.name, func(t *testing.T) { d.check(t, test) })
		}
		t.Run("old members stay out", func(t *testing.T) { d.checkOldMembersRejected(t, c) })
	}, "EEE", "QQE")
}

// check rescues the directories of a case, starts the new member, and verifies its data.
func (d disaster) check(t *testing.T, test rescueCase) {
	var dirs []string
	for _, i := range test.dirs {
		to := filepath.Join(t.TempDir(), "data")
		fixture.CopyAll(t, d.dirs[i], to)
		dirs = append(dirs, to)
	}
	if test.damage != nil {
		test.damage(t, dirs)
	}
	m := harness.NewMember(test.kind, t.TempDir())
	harness.Cleanup(t, m)
	// The checks below read the history.
	report := cli.RunRescue(t, dirs, "--bump-revision=0", "--output-dir", m.Dir, "--name", m.Name,
		"--initial-advertise-peer-urls", m.PeerURL())
	if test.verify != nil {
		test.verify(t, d, report)
	}
	if err := harness.CheckDir(m.Dir); err != nil {
		t.Errorf("etcd's tools on the new directory: %v", err)
	}
	harness.MustStart(t, m)
	client := m.Client()
	defer client.Close()
	now := fixture.HashAt(t, m, 0)
	if now.Header.Revision != report.Made.Revision || report.Chosen.Revision != report.Made.Revision {
		t.Errorf("revision %d, report %+v", now.Header.Revision, report)
	}
	if now.Header.Revision >= d.at {
		if found := fixture.HashAt(t, m, d.at); found.Hash != d.hash {
			t.Errorf("the hash at %d is %d, was %d", d.at, found.Hash, d.hash)
		}
	} else if test.all {
		t.Errorf("revision %d is before %d", now.Header.Revision, d.at)
	}
	if test.all {
		history, err := m.History(now.Header.Revision)
		if err != nil {
			t.Fatal(err)
		}
		for _, wrong := range d.load.Check(history) {
			t.Error(wrong)
		}
	}
	if leases, err := client.Leases(t.Context()); err != nil || len(leases.Leases) == 0 {
		t.Errorf("leases: %v %v", leases, err)
	}
	list, err := client.MemberList(t.Context())
	if err != nil || len(list.Members) != 1 || fmt.Sprintf("%x", list.Members[0].ID) != report.Made.Member ||
		fmt.Sprintf("%x", list.Header.ClusterId) != report.Made.Cluster {
		t.Errorf("members %v %v, report %+v", list, err, report.Made)
	}
	put, err := client.Put(t.Context(), "after", "x")
	if err != nil || put.Header.Revision != report.Made.Revision+1 {
		t.Errorf("the first put: %v %v", put, err)
	}
	harness.MustStop(t, m)
}

// checkOldMembersRejected starts old members next to a rescued member that has taken over an old peer address.
func (d disaster) checkOldMembersRejected(t *testing.T, c *harness.Cluster) {
	left := c.Members
	place := slices.IndexFunc(left, func(m *harness.Member) bool { return filepath.Base(d.dirs[d.best]) == m.Name })
	own := left[place].Clone(harness.Ours, filepath.Join(t.TempDir(), "new"))
	harness.Cleanup(t, own)
	report := cli.RunRescue(t, d.dirs[:1], "--output-dir", own.Dir, "--name", own.Name,
		"--initial-advertise-peer-urls", own.PeerURL())
	harness.MustStart(t, own)
	for i, kind := range []harness.Kind{harness.Real, harness.Ours} {
		m := left[(place+1+i)%3]
		at := slices.IndexFunc(d.dirs, func(dir string) bool { return filepath.Base(dir) == m.Name })
		dir := filepath.Join(t.TempDir(), "old")
		fixture.CopyAll(t, d.dirs[at], dir)
		old := m.Clone(kind, dir)
		harness.Cleanup(t, old)
		if err := old.Spawn(); err != nil {
			t.Fatal(err)
		}
		deadline := time.Now().Add(20 * time.Second)
		for !strings.Contains(old.LastLog(), "cluster ID mismatch") {
			if time.Now().After(deadline) {
				t.Fatalf("%s is not refused:\n%s", kind, old.LogTail(20))
			}
			time.Sleep(50 * time.Millisecond)
		}
		old.Kill()
	}
	client := own.Client()
	defer client.Close()
	ctx := clientv3.WithRequireLeader(t.Context())
	put, err := client.Put(ctx, "alone", "x")
	if err != nil || put.Header.Revision != report.Made.Revision+1 {
		t.Errorf("the new member was disturbed: %v %v", put, err)
	}
	if list, err := client.MemberList(ctx); err != nil || len(list.Members) != 1 {
		t.Errorf("members: %v %v", list, err)
	}
	t.Logf("evidence: %d acknowledged writes are in what was rescued, revisions up to %d certain of %d",
		d.load.Acknowledged(), report.Chosen.CertainRevision, report.Chosen.Revision)
}

// TestUtlWrongDirectories runs the commands of utl on the directory of a running member, and on a partial copy of it.
// Each command must fail with a one-line error and change nothing.
func TestUtlWrongDirectories(t *testing.T) {
	harness.Parallel(t)
	tools := fixture.OwnTools(t)
	u := cli.Utl{Tool: []string{tools.Ours, "utl"}, Dir: t.TempDir()}
	refused := func(dir, what string, args ...string) {
		t.Helper()
		stdout, stderr, code := u.Run(args...)
		last := expect.SplitLines(strings.TrimSpace(cli.MaskLog(stderr)))
		report := last[len(last)-1]
		if args[0] == "inspect" && stderr == "" { // Damage is reported on stdout.
			report = stdout
		}
		if code == 0 || !strings.Contains(report, what) || strings.Contains(stderr, "panic") {
			t.Errorf("%v: exit %d, wanted %q\n%s%s", args, code, what, stdout, stderr)
		}
		if _, err := os.Stat(filepath.Join(u.Dir, "new")); err == nil {
			t.Errorf("%v left a directory", args)
		}
	}
	all := func(dir string, what map[string]string) {
		t.Helper()
		db := harness.DBFile(dir)
		for name, args := range map[string][]string{
			"status":  {"snapshot", "status", db},
			"restore": {"snapshot", "restore", db, "--skip-hash-check", "--data-dir", "new"},
			"hashkv":  {"hashkv", db},
			"defrag":  {"defrag", "--data-dir", dir},
			"migrate": {"migrate", "--data-dir", dir, "--target-version", "3.6"},
			"inspect": {"inspect", dir},
			"rescue":  {"rescue", dir, "--output-dir", "new"},
		} {
			if report, ok := what[name]; ok {
				refused(dir, report, append(args, "--timeout", "50ms")...)
			}
		}
	}
	busy := "in use by another process"
	for _, kind := range []harness.Kind{harness.Real, harness.Ours} {
		m := harness.Launch(t, kind)
		all(m.Dir, map[string]string{"status": busy, "restore": busy, "hashkv": busy, "defrag": busy,
			"migrate": busy, "inspect": busy, "rescue": "another process uses this data directory"})
		// Without --timeout, inspect does not wait for the lock.
		if stdout, stderr, code := u.Run("inspect", m.Dir); code != 1 || stdout != "" ||
			!strings.Contains(stderr, "stop the member") {
			t.Errorf("inspect on a running %s: exit %d\n%s%s", kind, code, stdout, stderr)
		}
		// The lock on the log also reveals a running member, even without the database.
		if err := os.Rename(harness.DBFile(m.Dir), filepath.Join(u.Dir, "db")); err != nil {
			t.Fatal(err)
		}
		all(m.Dir, map[string]string{"rescue": "another process uses this data directory"})
		if err := os.Rename(filepath.Join(u.Dir, "db"), harness.DBFile(m.Dir)); err != nil {
			t.Fatal(err)
		}
		cli.FillHistory(t, m)
		harness.MustStop(t, m)

		restored := restoredLog(t, u, kind, m)
		all(restored, map[string]string{"rescue": "nothing can be rescued: no database is intact"})

		// Simulate an interrupted copy: the database is truncated and the log is missing.
		half := filepath.Join(u.Dir, "half-"+kind.String())
		fixture.CopyAll(t, m.Dir, half)
		if err := errors.Join(os.Truncate(harness.DBFile(half), 7*4096), os.RemoveAll(harness.WALDir(half)),
			os.Mkdir(harness.WALDir(half), 0o700)); err != nil {
			t.Fatal(err)
		}
		before := cli.Traces(t, []string{half})
		damaged := "db: damaged at byte "
		all(half, map[string]string{"status": damaged, "restore": damaged, "hashkv": damaged, "defrag": damaged,
			"migrate": damaged, "inspect": damaged, "rescue": "nothing can be rescued"})
		if after := cli.Traces(t, []string{half}); fmt.Sprint(after) != fmt.Sprint(before) {
			t.Errorf("%s: a directory that was copied in part has changed", kind)
		}
	}
}

// restoredLog restores the database of member `of`, runs a member on the result, and deletes that member's database.
// The remaining log starts at index 1 but lacks the restored data.
func restoredLog(t *testing.T, u cli.Utl, kind harness.Kind, of *harness.Member) string {
	t.Helper()
	tools, err := harness.LoadTools()
	if err != nil {
		t.Fatal(err)
	}
	if kind == harness.Real {
		u.Tool = []string{tools.Etcdutl}
	}
	m := harness.NewMember(kind, t.TempDir())
	harness.Cleanup(t, m)
	if _, stderr, code := u.Run("snapshot", "restore", harness.DBFile(of.Dir), "--skip-hash-check",
		"--data-dir", m.Dir, "--name", m.Name, "--initial-cluster", m.Name+"="+m.PeerURL(),
		"--initial-advertise-peer-urls", m.PeerURL()); code != 0 {
		t.Fatal(stderr)
	}
	harness.MustStart(t, m)
	if out, err := m.Etcdctl("put", "after", "x"); err != nil {
		t.Fatal(out, err)
	}
	harness.MustStop(t, m)
	if err := os.Remove(harness.DBFile(m.Dir)); err != nil {
		t.Fatal(err)
	}
	return m.Dir
}
