package backup

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// After an accidental deletion, diff shows it and undo reverts it, except for a key that changes after the preview.
func TestBackupUndo(t *testing.T) {
	harness.Parallel(t)
	s := newBackupSite(t)
	c, client := s.launch(1, "--backup-interval=100ms")
	m, good, revision := c.Members[0], keyValues{"app/a": "1", "app/b": "2", "app/c": "3"}, int64(0)
	for key, value := range good {
		revision = putRevision(t, client, key, value)
	}
	if _, err := client.Delete(t.Context(), "app/", clientv3.WithPrefix()); err != nil {
		t.Fatal(err)
	}
	putRevision(t, client, "app/new", "4")
	last := putRevision(t, client, "outside", "5")
	if _, err := client.Compact(t.Context(), last); err != nil {
		t.Fatal(err)
	}
	awaitRestorable(t, last, m)
	expect := func(when string, want keyValues) {
		t.Helper()
		if got := keyValuesOf(t, client, "app/").String() + keyValuesOf(t, client, "outside").String(); got != want.String()+"outside\n5\n" {
			t.Fatalf("%s, the cluster has:\n%s", when, got)
		}
	}
	undo := []string{"undo", "--prefix", "app/", "--revision", fmt.Sprint(revision), "--endpoints", m.Endpoint()}
	for _, out := range []string{
		s.run("diff", "--prefix", "app/", "--from-revision", fmt.Sprint(revision)),
		s.run(append(undo, "--dry-run")...),
	} {
		for _, key := range []string{"app/a", "app/b", "app/c", "app/new", "outside"} {
			if strings.Contains(out, key) != (key != "outside") {
				t.Errorf("the changes are wrong about %s:\n%s", key, out)
			}
		}
	}
	s.refuses("--yes", undo...)
	expect("without a confirmation", keyValues{"app/new": "4"})

	out := confirmUndo(s, undo, func() { putRevision(t, client, "app/b", "newer") })
	if got := keyValuesOf(t, client, "app/b")["app/b"]; got != "newer" || strings.Count(out, "app/b") < 2 {
		t.Errorf("a key that changed after the preview must be kept and named; it is %q:\n%s", got, out)
	}
	s.run(append(undo, "--yes")...)
	expect("after the undo", good)
}

// undo changes a cluster that was restored from the backup, but another one only on request.
func TestBackupUndoOtherCluster(t *testing.T) {
	harness.Parallel(t)
	s := newBackupSite(t)
	_, revision := s.launchAndStop()
	timeline, _, _ := strings.Cut(s.bucket.List("/base/")[0].Key, "/")
	undo := func(m *harness.Member, flags ...string) []string {
		return append([]string{"undo", "--prefix", "k", "--revision", fmt.Sprint(revision - 1), "--timeline", timeline,
			"--endpoints", m.Endpoint()}, flags...)
	}
	expect := func(m *harness.Member, want string) {
		t.Helper()
		if got := keyValuesOf(t, fixture.Client(t, m), "k")["k"]; got != want {
			t.Fatalf("the value is %q, want %q", got, want)
		}
	}
	other := harness.Prepare(t, harness.Ours)
	harness.MustStart(t, other)
	s.refuses("--allow-other-cluster", undo(other, "--yes")...)
	s.run(undo(other, "--dry-run")...)
	expect(other, "")
	s.run(undo(other, "--yes", "--allow-other-cluster")...)
	expect(other, "2")

	restored := harness.Prepare(t, harness.Ours, s.flags()...)
	s.run(append([]string{"restore"}, restoreFlags(restored)...)...)
	harness.MustStart(t, restored)
	awaitRestorable(t, revision, restored)
	s.run(undo(restored, "--yes")...)
	expect(restored, "2")
}

// timeBetweenWrites returns the present as a value of --at, apart from the writes before and after it.
func timeBetweenWrites() string {
	time.Sleep(5 * time.Millisecond)
	defer time.Sleep(5 * time.Millisecond)
	return time.Now().UTC().Format(time.RFC3339Nano)
}

// undo waits for the upload of recent writes, and refuses a time after the end of the backup if that does not come.
func TestBackupUndoAfterEnd(t *testing.T) {
	harness.Parallel(t)
	s := newBackupSite(t)
	c, client := s.launch(1)
	m := c.Members[0]
	undo := []string{"undo", "--prefix", "p/", "--yes", "--endpoints", m.Endpoint()}
	awaitRestorable(t, putRevision(t, client, "p/a", "1"), m)
	at := timeBetweenWrites()
	putRevision(t, client, "p/a", "wrong")
	s.run(append(undo, "--at", at)...)
	last := putRevision(t, client, "other", "1")
	awaitRestorable(t, last, m)

	s.proxy.Inject(func(string) harness.S3Fault { return harness.S3Unavailable })
	putRevision(t, client, "p/good", "2")
	direct := s.bucket.Proxy().URL()
	s.refuses(fmt.Sprint("--revision ", last), append(undo, "--at", timeBetweenWrites(), "--backup-from", direct)...)
	if got, want := keyValuesOf(t, client, "p/"), (keyValues{"p/a": "1", "p/good": "2"}); got.String() != want.String() {
		t.Errorf("the cluster has:\n%s", got)
	}
}

// The parent timeline is the past of a restored or copied cluster only up to the fork.
func TestBackupUndoAfterFork(t *testing.T) {
	harness.Parallel(t)
	s := newBackupSite(t)
	c, client := s.launch(1, "--backup-interval=100ms")
	m, saved := c.Members[0], filepath.Join(t.TempDir(), "saved")
	fork, parent := putRevision(t, client, "p/common", "1"), timelineOf(t, m)
	harness.MustStop(t, m)
	harness.CopyDir(t, m.Dir, saved)
	harness.MustStart(t, m)
	last := putRevision(t, client, "p/abandoned", "1")
	awaitRestorable(t, last, m)
	harness.MustStop(t, m)
	if err := os.RemoveAll(m.Dir); err != nil {
		t.Fatal(err)
	}
	harness.CopyDir(t, saved, m.Dir)
	restored := harness.Prepare(t, harness.Ours, s.flags()...)
	s.run(append([]string{"restore", "--revision", fmt.Sprint(fork)}, restoreFlags(restored)...)...)

	for _, child := range []*harness.Member{m, restored} {
		harness.MustStart(t, child)
		client := fixture.Client(t, child)
		putRevision(t, client, "p/own", "1")
		at := timeBetweenWrites()
		awaitRestorable(t, putRevision(t, client, "p/own", "2"), child)
		undo := []string{"undo", "--prefix", "p/", "--yes", "--timeline", parent, "--endpoints", child.Endpoint()}
		s.refuses(timelineOf(t, child), append(undo, "--at", at)...)
		s.refuses(timelineOf(t, child), append(undo, "--revision", fmt.Sprint(last))...)
		s.run(append(undo, "--revision", fmt.Sprint(fork))...)
		s.run(append(undo, "--revision", fmt.Sprint(last), "--allow-other-cluster")...)
		if got := keyValuesOf(t, client, "p/"); len(got) != 2 || got["p/abandoned"] != "1" {
			t.Errorf("the cluster has:\n%s", got)
		}
	}
}

// confirmUndo runs undo on a terminal, calls meanwhile when it asks, and then agrees. It returns the output.
func confirmUndo(s *backupSite, args []string, meanwhile func()) string {
	s.t.Helper()
	output, err := os.Create(filepath.Join(s.t.TempDir(), "output"))
	if err != nil {
		s.t.Fatal(err)
	}
	defer output.Close()
	printed := func() string {
		content, _ := os.ReadFile(output.Name())
		return string(content)
	}
	undo := s.command(args...)
	cmd := exec.CommandContext(s.t.Context(), "script", "-qec", "'"+strings.Join(undo.Args, "' '")+"'", "/dev/null")
	cmd.Env, cmd.Stdout, cmd.Stderr = undo.Env, output, output
	input, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		s.t.Fatal(err)
	}
	expect.Eventually(s.t, "undo asks", func() bool { return strings.Contains(printed(), "Type yes") })
	meanwhile()
	_, _ = io.WriteString(input, "yes\n")
	if cmd.Wait() == nil {
		s.t.Errorf("an incomplete undo has succeeded:\n%s", printed())
	}
	return printed()
}

// Clusters that are started with the same flags have the same ID, so only their keys tell them apart.
func TestBackupUndoRecognizesAnotherClusterByItsKeys(t *testing.T) {
	harness.Parallel(t)
	s := newBackupSite(t)
	c, client := s.launch(1, "--backup-interval=100ms")
	m, staging := c.Members[0], []string{"app/mode", "default", "app/mode", "staging", "later", "1"}
	write := func(client *clientv3.Client, pairs []string) (revision int64) {
		for pair := range slices.Chunk(pairs, 2) {
			revision = putRevision(t, client, pair[0], pair[1])
		}
		return revision
	}
	awaitRestorable(t, write(client, staging), m)
	undo := []string{"undo", "--prefix", "app/", "--revision", "2", "--yes", "--endpoints", m.Endpoint()}
	m.Flags = slices.DeleteFunc(m.Flags, func(flag string) bool { return strings.HasPrefix(flag, "--backup-") })
	for name, production := range map[string][]string{
		"another value":                {"app/mode", "production", "x", "1", "x", "2", "x", "3"},
		"a key from after the moment":  {"app/mode", "default", "app/users", "1", "app/users", "2", "app/users", "3", "app/mode", "x"},
		"no key below the prefix":      {"other", "1", "other", "2", "other", "3", "other", "4"},
		"the same history, and longer": append(staging, "app/new", "1"),
	} {
		harness.MustStop(t, m)
		expect.Succeeds(t)(nil, os.RemoveAll(m.Dir))
		harness.MustStart(t, m)
		client := fixture.Client(t, m)
		write(client, production)
		if strings.HasPrefix(name, "the same") {
			s.run(undo...)
		} else {
			before := keyValuesOf(t, client, "app/").String()
			s.refuses("contradicts the backup", undo...)
			if after := keyValuesOf(t, client, "app/").String(); after != before {
				t.Errorf("%s: the refused undo has left\n%s", name, after)
			}
			s.run(append(undo, "--allow-other-cluster")...)
		}
		if got := keyValuesOf(t, client, "app/").String(); got != "app/mode\ndefault\n" {
			t.Errorf("%s: the cluster has\n%s", name, got)
		}
	}
}

// diff and a terminal show objects as YAML and hide secrets, but a pipe gets the stored bytes.
func TestBackupShowsKubernetesObjects(t *testing.T) {
	harness.Parallel(t)
	s := newBackupSite(t)
	c, client := s.launch(1, "--backup-interval=100ms")
	const object = `{"apiVersion":"v1","kind":"Widget","metadata":{},"size":%d}`
	putRevision(t, client, "/r/widgets/w", fmt.Sprintf(object, 1))
	putRevision(t, client, "/r/widgets/w", fmt.Sprintf(object, 2))
	awaitRestorable(t, putRevision(t, client, "/r/secrets/s", "hunter2"), c.Members...)
	get := s.command("get", "/r/", "--prefix")
	terminal := exec.CommandContext(t.Context(), "script", "-qec", "'"+strings.Join(get.Args, "' '")+"'", "/dev/null")
	terminal.Env = get.Env
	for _, out := range []string{s.run("diff", "--from-revision=2"), string(expect.ResultOf(terminal.Output())(t))} {
		if !strings.Contains(out, "size: 2") || strings.Contains(out, "hunter2") || !strings.Contains(out, "--show-secrets") {
			t.Errorf("the output is\n%s", out)
		}
	}
	s.holds("/r/", keyValues{"/r/secrets/s": "hunter2", "/r/widgets/w": fmt.Sprintf(object, 2)})
}
