package storage

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sort"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/cli"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// utlInputs creates the files that testdata/utl.txt uses, and returns their directory.
func utlInputs(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	write := func(name string, content []byte) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(dir, name), content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, kind := range []harness.Kind{harness.Real, harness.Ours} {
		name := map[harness.Kind]string{harness.Real: "etcd", harness.Ours: "ours"}[kind]
		m, _ := cli.UtlSource(t, kind, filepath.Join(dir, name+".db"))
		fixture.CopyAll(t, m.Dir, filepath.Join(dir, name))
		fixture.CopyAll(t, filepath.Join(dir, name+".db"), filepath.Join(dir, "hash-"+name+".db"))
	}
	intact, err := os.ReadFile(filepath.Join(dir, "etcd.db"))
	if err != nil {
		t.Fatal(err)
	}
	flipped := bytes.Clone(intact)
	flipped[len(flipped)/2] ^= 0x10
	write("flipped.db", flipped)
	write("cut.db", intact[:len(intact)-512])
	write("empty.db", nil)
	write("text.db", bytes.Repeat([]byte("text\n"), 5000))
	return dir
}

// TestUtlOutputMatchesEtcdutl runs the same command lines with etcdutl and with Quorate's link of that name, on copies
// of the same files, and compares the output and the resulting files.
func TestUtlOutputMatchesEtcdutl(t *testing.T) {
	harness.Parallel(t)
	tools := fixture.OwnTools(t)
	inputs := utlInputs(t)
	both := []cli.Utl{{Tool: []string{tools.Etcdutl}}, {Tool: []string{fixture.LinkNamed(t, "etcdutl")}}}
	for i := range both {
		both[i].Dir = filepath.Join(t.TempDir(), "files")
		fixture.CopyAll(t, inputs, both[i].Dir)
	}
	lines := cli.ParseCorpus(t, filepath.Join("testdata", "utl.txt"))
	lines = slices.DeleteFunc(lines, func(c cli.Command) bool {
		if c.ExitCode != 0 {
			c.CheckRefusal(t, both[1].See(c))
		}
		return c.ExitCode != 0
	})
	var seen [2][]string
	done := make(chan int)
	for i, u := range both {
		go func() {
			for _, c := range append(slices.Clone(lines), cli.Command{Text: "(nothing)"}) {
				seen[i] = append(seen[i], u.See(c))
			}
			done <- i
		}()
	}
	<-done
	<-done
	// As COMPAT.md says, etcd's tools warn of one file in a directory of Quorate. Our tools must not.
	const ownFile = "2> warn ignored file in WAL directory\t{\"path\": \"stamps.json\"}\n"
	for i, c := range append(slices.Clone(lines), cli.Command{Text: "(nothing)"}) {
		seen[0][i] = strings.ReplaceAll(seen[0][i], ownFile, "")
		if seen[0][i] != seen[1][i] {
			t.Errorf("utl.txt:%d: %s\netcdutl:\n%squorate utl:\n%s", c.Line, c.Text, seen[0][i], seen[1][i])
		}
	}
	checkCoverage(t, both, lines)
	if help, _, _ := both[1].Run("snapshot", "restore", "--help"); !strings.Contains(help, "Kubernetes") {
		t.Errorf("the help of restore does not explain when to bump revisions:\n%s", help)
	}
	sameFiles(t, both)
	if !t.Failed() {
		t.Logf("evidence: %d command lines give the same output and files with etcdutl and quorate utl", len(lines)+1)
	}
}

// checkCoverage checks that the corpus calls every command of etcdutl with every one of its flags.
func checkCoverage(t *testing.T, both []cli.Utl, lines []cli.Command) {
	t.Helper()
	ask := func(args ...string) string { out, _, _ := both[0].Run(args...); return out }
	cli.WalkHelp(ask, nil, func(path []string, _ string, flags []string) {
		for _, flag := range flags {
			if !cli.Covered(lines, path, flag) {
				t.Errorf("no line of the corpus calls %v with %s", path, flag)
			}
		}
		if !cli.Covered(lines, path, "") {
			t.Errorf("no line of the corpus calls %v", path)
		}
	})
}

// sameFiles checks that both tools left the same file names, identical WAL files, and databases with the same rows. It
// ignores the files that etcdutl leaves after a failed restore, and requires that Quorate leaves none.
func sameFiles(t *testing.T, both []cli.Utl) {
	t.Helper()
	var listed [2][]string
	for i, u := range both {
		err := filepath.WalkDir(u.Dir, func(path string, entry os.DirEntry, err error) error {
			name, _ := filepath.Rel(u.Dir, path)
			if err == nil && !entry.IsDir() && !strings.HasPrefix(name, "no") {
				listed[i] = append(listed[i], name)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		sort.Strings(listed[i])
	}
	if !slices.Equal(listed[0], listed[1]) {
		t.Errorf("files of etcdutl:\n%v\nof quorate utl:\n%v", listed[0], listed[1])
	}
	if left, _ := filepath.Glob(filepath.Join(both[1].Dir, "no[0-9]*")); left != nil {
		t.Errorf("failed restores left %v", left)
	}
	databases, logs := 0, 0
	for _, name := range listed[0] {
		theirs, ours := filepath.Join(both[0].Dir, name), filepath.Join(both[1].Dir, name)
		switch {
		case strings.HasPrefix(name, "bumped") && strings.HasSuffix(name, "snap/db"):
			// Skip: `etcdutl hashkv` has started the compaction that is scheduled in this database. The corpus compared
			// its rows before that.
		case strings.HasSuffix(name, "snap/db"):
			databases++
			if err := harness.CheckDB(ours); err != nil {
				t.Errorf("%s: %v", name, err)
			}
			a, err := harness.Etcdutl("snapshot", "status", theirs, "-w", "json")
			b, err2 := harness.Etcdutl("snapshot", "status", ours, "-w", "json")
			if err != nil || err2 != nil || cli.Sizes.ReplaceAllString(a, "") != cli.Sizes.ReplaceAllString(b, "") {
				t.Errorf("%s: %s %v, ours %s %v", name, a, err, b, err2)
			}
		case strings.HasSuffix(name, ".wal"):
			logs++
			if err := exec.Command("cmp", theirs, ours).Run(); err != nil {
				t.Errorf("%s: the logs differ: %v", name, err)
			}
		}
	}
	if databases < 10 || logs < 10 {
		t.Errorf("only %d databases and %d logs were compared", databases, logs)
	}
}

// TestUtlReportsDamagedFiles gives `quorate utl` damaged files of the kind that crash etcdutl. It must report each in
// one line and change nothing.
func TestUtlReportsDamagedFiles(t *testing.T) {
	harness.Parallel(t)
	tools := fixture.OwnTools(t)
	u := cli.Utl{Tool: []string{tools.Ours, "utl"}, Dir: t.TempDir()}
	cli.UtlSource(t, harness.Real, filepath.Join(u.Dir, "etcd.db"))
	intact, err := os.ReadFile(filepath.Join(u.Dir, "etcd.db"))
	if err != nil {
		t.Fatal(err)
	}
	run := func(name string, content []byte, lines ...[]string) {
		t.Helper()
		file := filepath.Join(u.Dir, name)
		if err := os.WriteFile(file, content, 0o600); err != nil {
			t.Fatal(err)
		}
		for _, line := range lines {
			_, stderr, code := u.Run(append(line, name)...)
			logged := expect.SplitLines(strings.TrimSpace(cli.MaskLog(stderr)))
			last := logged[len(logged)-1]
			if code != 1 || !strings.HasPrefix(last, "Error: ") || !strings.Contains(last, name) {
				t.Errorf("%v %s: exit %d\n%s", line, name, code, stderr)
			}
			after, err := os.ReadFile(file)
			if err != nil || !bytes.Equal(after, content) {
				t.Errorf("%v changed %s: %v", line, name, err)
			}
			if _, err := os.Stat(filepath.Join(u.Dir, "new")); err == nil {
				t.Errorf("%v %s left a directory", line, name)
			}
		}
	}
	status, hash := []string{"snapshot", "status"}, []string{"hashkv"}
	restore := []string{"snapshot", "restore", "--data-dir=new", "--skip-hash-check"}
	for _, length := range []int{100, 4096, 8192, len(intact) / 2, len(intact) - 32 - 4096} {
		run(fmt.Sprintf("cut-at-%d", length), intact[:length], status, hash, restore)
	}
	run("zeros", make([]byte, 40960), status, hash, restore)
	run("text", bytes.Repeat([]byte("text\n"), 10000), status, hash, restore)
	refused := 0
	for page := 2; page*4096 < len(intact)-4096; page++ {
		damaged := bytes.Clone(intact)
		damaged[page*4096+8] ^= 0x40 // Corrupt the page type.
		if _, stderr, code := func() (string, string, int) {
			file := filepath.Join(u.Dir, "page")
			if err := os.WriteFile(file, damaged, 0o600); err != nil {
				t.Fatal(err)
			}
			return u.Run("snapshot", "status", "page")
		}(); code != 0 {
			refused++
			if len(expect.SplitLines(strings.TrimSpace(stderr))) != 1 || !strings.HasPrefix(stderr, "Error: page: damaged at byte ") {
				t.Errorf("page %d: exit %d\n%s", page, code, stderr)
			}
		}
	}
	if refused < 5 {
		t.Errorf("only %d damaged pages were noticed", refused)
	}
}

// TestUtlRestoresMixedCluster restores a cluster of three, alternating between the two tools, and starts it with a mix
// of etcd and Quorate.
func TestUtlRestoresMixedCluster(t *testing.T) {
	harness.Parallel(t)
	tools := fixture.OwnTools(t)
	for _, test := range []struct {
		from  harness.Kind
		bump  bool
		kinds []harness.Kind
	}{
		{harness.Real, false, []harness.Kind{harness.Real, harness.Ours, harness.Real}},
		{harness.Ours, false, []harness.Kind{harness.Ours, harness.Real, harness.Ours}},
		{harness.Real, true, []harness.Kind{harness.Ours, harness.Real, harness.Ours}},
		{harness.Ours, true, []harness.Kind{harness.Real, harness.Ours, harness.Real}},
	} {
		t.Run(fmt.Sprintf("of %s by %v, bump %v", test.from, test.kinds, test.bump), func(t *testing.T) {
			harness.Parallel(t)
			file := filepath.Join(t.TempDir(), "snapshot.db")
			_, before := cli.UtlSource(t, test.from, file)
			both := []cli.Utl{{Tool: []string{fixture.LinkNamed(t, "etcdutl")}}, {Tool: []string{tools.Etcdutl}}}
			runRestored(t, restoredCluster(t, both, file, test.kinds, test.bump), before, test.bump)
		})
	}
}

// TestRestoreRaisesTheRevision checks which bump each tool applies, and that etcdutl gives the same revision with the
// flags that the output names.
func TestRestoreRaisesTheRevision(t *testing.T) {
	harness.Parallel(t)
	tools, file := fixture.OwnTools(t), filepath.Join(t.TempDir(), "snapshot.db")
	_, before := cli.UtlSource(t, harness.Ours, file)
	const margin, advised = 1_000_000_000, "--bump-revision 1000000000 --mark-compacted"
	for _, test := range []struct {
		tool, flags string
		bump        int64
		isReported  bool
	}{
		{tools.Ours + " utl", "", margin, true},
		{tools.Ours + " ctl", "--endpoints=127.0.0.1:1", margin, true},
		{tools.Etcdutl, advised, margin, false},
		{tools.Ours + " utl", "--bump-revision=7", 7, false},
		{tools.Ours + " ctl", "--bump-revision=0", 0, false},
		{fixture.LinkNamed(t, "etcdutl"), "", 0, false},
		{fixture.LinkNamed(t, "etcdctl"), "", 0, false},
	} {
		m := harness.Prepare(t, harness.Ours)
		u := cli.Utl{Tool: strings.Fields(test.tool), Dir: t.TempDir()}
		_, notes, code := u.Run(append([]string{"snapshot", "restore", file, "--data-dir", m.Dir, "--name", m.Name,
			"--initial-cluster", m.Name + "=" + m.PeerURL(), "--initial-advertise-peer-urls", m.PeerURL()}, strings.Fields(test.flags)...)...)
		if code != 0 || expect.ContainsAll(notes, []string{"is raised by", "same tool", advised}) != test.isReported {
			t.Fatalf("%+v: exit %d\n%s", test, code, notes)
		}
		harness.MustStart(t, m)
		client := fixture.Client(t, m)
		_, err := client.Get(t.Context(), "big", clientv3.WithRev(before.Header.Revision))
		revision := fixture.MustGet(t, client, "big").Header.Revision
		if revision != before.Header.Revision+test.bump || (err != nil) != (test.bump > 0) {
			t.Errorf("%+v: the revision is %d after %d, and an old read gives %v", test, revision, before.Header.Revision, err)
		}
		m.Kill()
	}

	u := cli.Utl{Tool: []string{tools.Ours, "ctl"}, Dir: t.TempDir()}
	_, notes, code := u.Run("snapshot", "restore", file, "--endpoints=127.0.0.1:1")
	if left, _ := os.ReadDir(u.Dir); code != 128 || !strings.Contains(notes, "--data-dir") || len(left) > 0 {
		t.Errorf("a restore into a running cluster: exit %d, %v\n%s", code, left, notes)
	}
}

// restoredCluster restores and starts a cluster, alternating between the two tools.
func restoredCluster(t *testing.T, both []cli.Utl, file string, kinds []harness.Kind, bump bool) *harness.Cluster {
	t.Helper()
	c := harness.NewCluster(t, false, kinds, "--snapshot-count=30")
	var initial []string
	for _, m := range c.Members {
		initial = append(initial, m.Name+"="+m.AdvertisedPeerURL())
	}
	for i, m := range c.Members {
		u := both[i%2]
		u.Dir = t.TempDir()
		args := []string{"snapshot", "restore", file, "--data-dir", m.Dir, "--name", m.Name,
			"--initial-cluster", strings.Join(initial, ","),
			"--initial-advertise-peer-urls", m.AdvertisedPeerURL()}
		if bump {
			args = append(args, "--bump-revision", "1000", "--mark-compacted")
		}
		if out, stderr, code := u.Run(args...); code != 0 {
			t.Fatalf("%v: exit %d\n%s%s", args, code, out, stderr)
		}
	}
	c.Start(c.Members...)
	return c
}

// runRestored checks that a restored cluster continues from the snapshot's revision, plus the bump if there is one.
func runRestored(t *testing.T, c *harness.Cluster, before *pb.HashKVResponse, bump bool) {
	t.Helper()
	client := c.Client()
	defer client.Close()
	revision := before.Header.Revision
	if !bump {
		if found := fixture.HashAt(t, c.Members[0], revision); found.Hash != before.Hash {
			t.Errorf("the hash at %d is %d, was %d", revision, found.Hash, before.Hash)
		}
	}
	if list, err := client.MemberList(t.Context()); err != nil || len(list.Members) != 3 {
		t.Errorf("members: %v %v", list, err)
	}
	put, err := client.Put(t.Context(), "after", "x")
	if err != nil {
		t.Fatal(err)
	}
	want := revision + 1
	if bump {
		want += 1000
		_, err := client.Get(t.Context(), "after", clientv3.WithRev(revision))
		if err == nil || !strings.Contains(err.Error(), "compacted") {
			t.Errorf("a read at a revision from before the restore should fail as compacted: %v", err)
		}
	}
	if put.Header.Revision != want {
		t.Errorf("the first revision is %d, not %d", put.Header.Revision, want)
	}
	c.Agree(3)
	for _, m := range c.Members {
		harness.MustStop(t, m)
	}
}
