package ctl

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/cli"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// ctlTools returns the command lines of etcdctl and `quorate ctl`, keyed by name, and the two names.
func ctlTools(t *testing.T) (map[string][]string, []string) {
	t.Helper()
	tools := fixture.OwnTools(t)
	return map[string][]string{"etcdctl": {tools.Etcdctl}, "quorate ctl": {tools.Ours, "ctl"}},
		[]string{"etcdctl", "quorate ctl"}
}

// held is a tool that runs in the background.
type held struct {
	t      *testing.T
	cmd    *exec.Cmd
	lines  chan string
	stderr bytes.Buffer
	ended  chan struct{}
}

func startTool(t *testing.T, tool []string, m *harness.Member, args ...string) *held {
	t.Helper()
	return startLine(t, slices.Concat(tool, []string{"--endpoints=" + m.Endpoint()}, args))
}

func startLine(t *testing.T, line []string) *held {
	t.Helper()
	h := &held{t: t, cmd: exec.Command(line[0], line[1:]...), lines: make(chan string, 1000), ended: make(chan struct{})}
	h.cmd.Env = harness.CleanEnv()
	h.cmd.Stderr, h.cmd.WaitDelay = &h.stderr, 30*time.Second // longer than wait allows
	out, err := h.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := h.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		for scan := bufio.NewScanner(out); scan.Scan(); {
			h.lines <- scan.Text()
		}
		close(h.lines)
		_ = h.cmd.Wait()
		close(h.ended)
	}()
	t.Cleanup(func() {
		_ = out.Close() // a surviving child may hold the other end
		h.kill()
	})
	return h
}

func (h *held) kill() {
	_ = h.cmd.Process.Kill()
	<-h.ended
}

// line waits for the next line of the tool's stdout.
func (h *held) line() string {
	h.t.Helper()
	select {
	case line, ok := <-h.lines:
		if !ok {
			<-h.ended
			h.t.Fatalf("%v ended: %s", h.cmd.Args, h.stderr.String())
		}
		return line
	case <-time.After(20 * time.Second):
		h.t.Fatalf("%v prints nothing", h.cmd.Args)
		return ""
	}
}

// quiet fails the test if the tool has printed a line.
func (h *held) quiet() {
	h.t.Helper()
	select {
	case line, ok := <-h.lines:
		h.t.Fatalf("%v printed %q (%v) before its turn", h.cmd.Args, line, ok)
	default:
	}
}

// stop sends a signal, and returns the exit code and stderr without log lines and hints.
func (h *held) stop(signal syscall.Signal) (int, string) {
	h.t.Helper()
	_ = h.cmd.Process.Signal(signal)
	return h.wait()
}

func (h *held) wait() (int, string) {
	h.t.Helper()
	select {
	case <-h.ended:
	case <-time.After(20 * time.Second):
		h.t.Fatalf("%v does not exit", h.cmd.Args)
	}
	var kept []string
	for _, line := range expect.SplitLines(h.stderr.String()) {
		if line != "" && !strings.HasPrefix(line, `{"level":`) && !strings.HasPrefix(line, "Hint: ") {
			kept = append(kept, line)
		}
	}
	return h.cmd.ProcessState.ExitCode(), strings.Join(kept, "\n")
}

// TestCtlSharesLockQueueWithEtcdctl checks that both tools share one queue for a lock, and one for an election.
func TestCtlSharesLockQueueWithEtcdctl(t *testing.T) {
	harness.Parallel(t)
	tools, names := ctlTools(t)
	for k, m := range fixture.LaunchPair(t) {
		kind := harness.Kind(k)
		client := m.Client()
		t.Cleanup(func() { _ = client.Close() })
		for _, pair := range [][2]string{{names[0], names[1]}, {names[1], names[0]}} {
			t.Run(fmt.Sprintf("%s/%s before %s", kind, pair[0], pair[1]), func(t *testing.T) {
				harness.Parallel(t)
				name := "first " + pair[0]
				lockLine(t, m, client, tools[pair[0]], tools[pair[1]], name)
				electionLine(t, m, client, tools[pair[0]], tools[pair[1]], name+" candidate")
			})
		}
		t.Run(kind.String()+"/crowd", func(t *testing.T) { lockCrowd(t, m, tools, names) })
	}
}

// TestCtlWaiterNeedsItsOriginalKey deletes the key of a waiter, and creates it again behind another client's key.
func TestCtlWaiterNeedsItsOriginalKey(t *testing.T) {
	harness.Parallel(t)
	tools, names := ctlTools(t)
	m := fixture.LaunchPair(t)[harness.Ours]
	client := m.Client()
	defer client.Close()
	for _, args := range [][]string{{"lock", "l"}, {"elect", "e", "me"}} {
		prefix := args[1] + "/"
		fixture.MustPut(t, client, prefix+"holder", "")
		waiter := startTool(t, tools[names[1]], m, args...)
		expect.Eventually(t, "the waiter is queued", func() bool { return fixture.CountKeys(client, prefix) == 2 })
		newest, err := client.Get(t.Context(), prefix, clientv3.WithLastCreate()...)
		if err != nil {
			t.Fatal(err)
		}
		key := string(newest.Kvs[0].Key)
		for _, op := range []clientv3.Op{
			clientv3.OpDelete(key), clientv3.OpPut(prefix+"next", ""), clientv3.OpPut(key, ""), clientv3.OpDelete(prefix + "holder"),
		} {
			if _, err := client.Do(t.Context(), op); err != nil {
				t.Fatal(err)
			}
		}
		if code, said := waiter.wait(); code != 1 || !strings.HasSuffix(said, "expired") {
			t.Errorf("%s: exit %d, %s", args[0], code, said)
		}
	}
}

// interruptThird queues a third client for the name in args[1], and interrupts it.
func interruptThird(t *testing.T, m *harness.Member, client *clientv3.Client, tool []string, signal syscall.Signal, args ...string) {
	t.Helper()
	prefix := args[1] + "/"
	expect.Eventually(t, "two clients are queued", func() bool { return fixture.CountKeys(client, prefix) == 2 })
	third := startTool(t, tool, m, args...)
	expect.Eventually(t, "three clients are queued", func() bool { return fixture.CountKeys(client, prefix) == 3 })
	newest, err := client.Get(t.Context(), prefix, clientv3.WithLastCreate()...)
	if err != nil {
		t.Fatal(err)
	}
	if code, said := third.stop(signal); code != 1 || said != "Error: context canceled" {
		t.Errorf("an interrupted %s: exit %d, %s", args[0], code, said)
	}
	left, err := client.Delete(t.Context(), string(newest.Kvs[0].Key))
	if err != nil {
		t.Fatal(err)
	}
	// etcdctl leaves its key if the signal arrives before the response to its put.
	if left.Deleted != 0 && tool[0] != fixture.OwnTools(t).Etcdctl {
		t.Errorf("an interrupted %s has left its key", args[0])
	}
}

func lockLine(t *testing.T, m *harness.Member, client *clientv3.Client, first, second []string, l string) {
	holder := startTool(t, first, m, "lock", l, "--ttl", "10")
	key := holder.line()
	if !strings.HasPrefix(key, l+"/") || holder.line() != "" {
		t.Fatalf("the holder prints %q", key)
	}
	waiter := startTool(t, second, m, "lock", l, "--ttl", "10")
	interruptThird(t, m, client, second, syscall.SIGINT, "lock", l, "--ttl", "10")
	waiter.quiet()
	if code, said := holder.stop(syscall.SIGTERM); code != 0 || said != "" {
		t.Errorf("the holder: exit %d, %s", code, said)
	}
	key = waiter.line()
	if p, err := client.Get(t.Context(), key); err != nil || len(p.Kvs) != 1 {
		t.Fatalf("the lock's key %q: %v %v", key, p, err)
	} else if _, err := client.Revoke(t.Context(), clientv3.LeaseID(p.Kvs[0].Lease)); err != nil {
		t.Fatal(err)
	}
	if code, said := waiter.wait(); code != 1 || said != "Error: session expired" {
		t.Errorf("a holder without a lease: exit %d, %s", code, said)
	}
	if n := fixture.CountKeys(client, l+"/"); n != 0 {
		t.Errorf("%d keys are left", n)
	}
}

func electionLine(t *testing.T, m *harness.Member, client *clientv3.Client, first, second []string, e string) {
	observers := []*held{startTool(t, first, m, "elect", "-l", e), startTool(t, second, m, "elect", "-l", e)}
	leader := startTool(t, first, m, "elect", e, "one")
	leader.line()
	if proposal := leader.line(); proposal != "one" {
		t.Fatalf("the leader prints %q", proposal)
	}
	next := startTool(t, second, m, "elect", e, "two")
	interruptThird(t, m, client, second, syscall.SIGTERM, "elect", e, "three")
	next.quiet()
	for _, o := range observers {
		if o.line(); o.line() != "one" {
			t.Error("an observer does not see the leader")
		}
	}
	if code, said := leader.stop(syscall.SIGINT); code != 0 || said != "" {
		t.Errorf("the leader: exit %d, %s", code, said)
	}
	key := next.line()
	for _, o := range observers {
		if seen := o.line(); seen != key || o.line() != "two" {
			t.Errorf("an observer sees %q, and not %q", seen, key)
		}
	}
	// Observers also see a leader change its proposal.
	p, err := client.Get(t.Context(), key)
	if err != nil || len(p.Kvs) != 1 {
		t.Fatal(p, err)
	}
	lease := clientv3.LeaseID(p.Kvs[0].Lease)
	if _, err := client.Put(t.Context(), key, "other", clientv3.WithLease(lease)); err != nil {
		t.Fatal(err)
	}
	for _, o := range observers {
		if o.line(); o.line() != "other" {
			t.Error("an observer does not see the new proposal")
		}
		if code, said := o.stop(syscall.SIGINT); code != 0 || said != "" {
			t.Errorf("an observer: exit %d, %s", code, said)
		}
	}
	if code, said := next.stop(syscall.SIGTERM); code != 0 || said != "" {
		t.Errorf("the next leader: exit %d, %s", code, said)
	}
	if n := fixture.CountKeys(client, e+"/"); n != 0 {
		t.Errorf("%d keys are left", n)
	}
}

// lockCrowd checks that commands under one lock never overlap, whichever tool runs them.
func lockCrowd(t *testing.T, m *harness.Member, tools map[string][]string, names []string) {
	file := filepath.Join(t.TempDir(), "log")
	const each = 4
	var crowd []*held
	for i := range each * len(names) {
		script := fmt.Sprintf("echo in %d $ETCD_LOCK_REV >>%s; sleep 0.05; echo out %d >>%s; exit 7", i, file, i, file)
		crowd = append(crowd, startTool(t, tools[names[i%len(names)]], m, "lock", "crowd", "--", "sh", "-c", script))
	}
	for _, h := range crowd {
		if code, said := h.wait(); code != 7 || said != "Error: exit status 7" {
			t.Errorf("%v: exit %d, %s", h.cmd.Args, code, said)
		}
	}
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.Fields(string(text))
	for at := 0; at < len(lines); at += 5 {
		if lines[at] != "in" || lines[at+3] != "out" || lines[at+1] != lines[at+4] {
			t.Fatalf("commands overlap:\n%s", text)
		}
	}
	if len(lines) != 5*len(crowd) {
		t.Errorf("%d words of %d commands:\n%s", len(lines), len(crowd), text)
	}
}

// pairsUnder returns the keys and values under a prefix, with the prefix removed from the keys.
func pairsUnder(client *clientv3.Client, prefix string) (map[string]string, error) {
	p, err := client.Get(context.Background(), prefix, clientv3.WithPrefix())
	if err != nil {
		return nil, err
	}
	found := map[string]string{}
	for _, kv := range p.Kvs {
		found[strings.TrimPrefix(string(kv.Key), prefix)] = string(kv.Value)
	}
	return found, nil
}

// TestCtlMirror checks that changes made while a mirror is down still reach the destination, and that keys outside the
// mirrored range are untouched.
func TestCtlMirror(t *testing.T) {
	harness.Parallel(t)
	fromEach(t, mirrorRestarts)
}

// fromEach runs a mirror test in both directions: from etcd to Quorate, and from Quorate to etcd.
func fromEach(t *testing.T, test func(t *testing.T, ours []string, source, dest *harness.Member, a, b *clientv3.Client)) {
	t.Helper()
	tools, _ := ctlTools(t)
	for _, from := range []harness.Kind{harness.Real, harness.Ours} {
		t.Run("from "+from.String(), func(t *testing.T) {
			harness.Parallel(t)
			source, dest := harness.Launch(t, from), harness.Launch(t, 1-from)
			a, b := source.Client(), dest.Client()
			defer a.Close()
			defer b.Close()
			test(t, tools["quorate ctl"], source, dest, a, b)
		})
	}
}

func mirrorRestarts(t *testing.T, ours []string, source, dest *harness.Member, a, b *clientv3.Client) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	put := func(key, value string) {
		t.Helper()
		_, err := a.Put(t.Context(), key, value)
		must(err)
	}
	remove := func(key string) { t.Helper(); _, err := a.Delete(t.Context(), key, clientv3.WithPrefix()); must(err) }
	for i := range 300 {
		put(fmt.Sprintf("a/%03d", i), strings.Repeat("x", i))
	}
	put("a", "not under the prefix")
	put("b/x", "nor this")
	for _, key := range []string{"m", "m.", "m0", "n", "k"} { // keys just outside the range from m/ to m0
		_, err := b.Put(t.Context(), key, "own")
		must(err)
	}
	_, err := b.Put(t.Context(), "m/stale", "left by an earlier mirror")
	must(err)
	args := []string{"make-mirror", dest.Endpoint(), "--prefix", "a/", "--dest-prefix", "m/", "--prune"}
	// A destination that shares no key with the source holds unrelated data, which must not be deleted.
	refused := startTool(t, ours, source, args...)
	<-refused.ended
	if n, code := fixture.CountKeys(b, "m/"), refused.cmd.ProcessState.ExitCode(); code != 1 || n != 1 ||
		!strings.Contains(refused.stderr.String(), "Error: the destination has keys where the mirror would be") {
		t.Fatalf("a destination with foreign keys: code %d, %d keys\n%s", code, n, refused.stderr.String())
	}
	_, err = b.Put(t.Context(), "m/299", "left by an earlier mirror, too")
	must(err)
	equal := func(what string) {
		t.Helper()
		want, err := pairsUnder(a, "a/")
		must(err)
		var found map[string]string
		defer func() {
			if t.Failed() {
				t.Logf("%d keys there, %d here", len(found), len(want))
			}
		}()
		expect.Eventually(t, what+": the mirror equals", func() bool {
			found, err = pairsUnder(b, "m/")
			return err == nil && fmt.Sprint(found) == fmt.Sprint(want)
		})
		if n := fixture.CountKeys(b, ""); n != int64(len(want)+5) {
			t.Fatalf("%s: %d keys at the destination, and %d in the source", what, n, len(want))
		}
	}
	mirror := startTool(t, ours, source, args...)
	equal("at first")
	put("a/new", "1")
	remove("a/00")
	_, err = a.Txn(t.Context()).Then(clientv3.OpPut("a/t1", "1"), clientv3.OpPut("a/t2", "2"), clientv3.OpDelete("a/050")).Commit()
	must(err)
	equal("changes under way")

	mirror.kill()
	remove("a/01")
	put("a/020", "while it was away")
	mirror = startTool(t, ours, source, args...)
	equal("killed and restarted")

	// After this compaction the mirror's watch cannot resume.
	mirror.kill()
	remove("a/02")
	put("a/030", "before the compaction")
	p, err := a.Get(t.Context(), "a/")
	must(err)
	_, err = a.Compact(t.Context(), p.Header.Revision, clientv3.WithCompactPhysical())
	must(err)
	mirror = startTool(t, ours, source, append(slices.Clone(args), "--max-txn-ops", "3")...)
	equal("compacted meanwhile")

	// One mirror process survives a restart of each side, and a compaction of the source.
	harness.MustStop(t, dest)
	remove("a/03")
	for i := range 50 {
		put(fmt.Sprintf("a/s%02d", i), "s")
	}
	harness.MustStart(t, dest)
	equal("the destination was away")
	// Write more than a stream can buffer, so that the mirror misses some events.
	must(mirror.cmd.Process.Signal(syscall.SIGSTOP))
	for i := range 30 {
		put(fmt.Sprintf("a/l%02d", i), strings.Repeat("l", 300_000))
	}
	put("a/again", "1")
	remove("a/04")
	p, err = a.Get(t.Context(), "a/", clientv3.WithPrefix(), clientv3.WithCountOnly())
	must(err)
	_, err = a.Compact(t.Context(), p.Header.Revision, clientv3.WithCompactPhysical())
	must(err)
	source.Kill()
	harness.MustStart(t, source)
	must(mirror.cmd.Process.Signal(syscall.SIGCONT))
	equal("the source was away")
	if !mirrorRuns(mirror) {
		t.Errorf("the mirror ended: %s", mirror.stderr.String())
	}
	mirror.kill()
	if !strings.Contains(mirror.stderr.String(), "copying again") {
		t.Errorf("the mirror did not notice the compaction: %s", mirror.stderr.String())
	}

	// The command rejects a mirror from a cluster into itself.
	self := startTool(t, ours, source, "make-mirror", source.Endpoint(), "--prefix", "a/")
	if code, said := self.wait(); code != 128 || !strings.Contains(said, "the destination is the source itself") {
		t.Errorf("a mirror into itself: exit %d, %s", code, said)
	}
	// Mirror a prefix to the root of the destination, where unrelated keys must survive.
	root := startTool(t, ours, source, "make-mirror", dest.Endpoint(), "--prefix", "a/", "--no-dest-prefix")
	expect.Eventually(t, "the keys are mirrored to the root", func() bool {
		p, err := b.Get(t.Context(), "again")
		return err == nil && len(p.Kvs) == 1
	})
	root.kill()
	if n := fixture.CountKeys(b, "m/"); n == 0 {
		t.Error("keys outside the mirrored range were deleted")
	}
}

func mirrorRuns(h *held) bool {
	select {
	case <-h.ended:
		return false
	default:
		return true
	}
}

// cutter proxies connections, and cuts the first few of them after a number of bytes.
func cutter(t *testing.T, to string, bytes int64, cuts int32) (string, *atomic.Int32) {
	t.Helper()
	door, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var opened atomic.Int32
	var all sync.WaitGroup
	t.Cleanup(func() { _ = door.Close(); all.Wait() })
	all.Go(func() {
		for {
			near, err := door.Accept()
			if err != nil {
				return
			}
			far, err := net.Dial("tcp", to)
			if err != nil {
				_ = near.Close()
				continue
			}
			isCut := opened.Add(1) <= cuts
			all.Go(func() { _, _ = io.Copy(far, near); _ = far.Close() })
			all.Go(func() {
				if isCut {
					_, _ = io.CopyN(near, far, bytes)
				} else {
					_, _ = io.Copy(near, far)
				}
				_ = near.Close()
				_ = far.Close()
			})
		}
	})
	return door.Addr().String(), &opened
}

// TestCtlSnapshotSave checks that a broken download is retried a limited number of times, and never counts as complete.
func TestCtlSnapshotSave(t *testing.T) {
	harness.Parallel(t)
	tools, _ := ctlTools(t)
	ours := tools["quorate ctl"]
	for k, m := range fixture.LaunchPair(t) {
		t.Run(harness.Kind(k).String(), func(t *testing.T) {
			harness.Parallel(t)
			client := m.Client()
			defer client.Close()
			for i := range 20 {
				if _, err := client.Put(t.Context(), fmt.Sprint(i), strings.Repeat("x", 100_000)); err != nil {
					t.Fatal(err)
				}
			}
			dir := t.TempDir()
			save := func(endpoint, file string) (int, string, string) {
				cmd := exec.Command(ours[0], append(slices.Clone(ours[1:]), "--endpoints", endpoint, "snapshot", "save", file)...)
				cmd.Env = harness.CleanEnv()
				var out, errs bytes.Buffer
				cmd.Stdout, cmd.Stderr = &out, &errs
				_ = cmd.Run()
				return cmd.ProcessState.ExitCode(), out.String(), errs.String()
			}
			file := filepath.Join(dir, "s.db")
			// A partial file from an earlier attempt must not end up in the new snapshot.
			if err := os.WriteFile(file+".part", bytes.Repeat([]byte("old"), 10_000_000), 0o600); err != nil {
				t.Fatal(err)
			}
			endpoint, opened := cutter(t, m.Endpoint(), 500_000, 2)
			code, out, errs := save(endpoint, file)
			if code != 0 || !strings.HasPrefix(out, "Snapshot saved at "+file+"\n") || strings.ContainsRune(out+errs, '\x1b') {
				t.Fatalf("exit %d\n%s%s", code, out, errs)
			}
			if opened.Load() < 3 || !strings.Contains(errs, "beginning again") {
				t.Errorf("%d connections\n%s", opened.Load(), errs)
			}
			if out, err := harness.Etcdutl("snapshot", "status", file); err != nil {
				t.Errorf("etcdutl rejects the snapshot: %s %v", out, err)
			}
			endpoint, opened = cutter(t, m.Endpoint(), 500_000, 1000)
			file = filepath.Join(dir, "never.db")
			code, out, errs = save(endpoint, file)
			if code != 5 || out != "" || !strings.Contains(errs, "Error: could not write snapshot: ") || opened.Load() < 5 {
				t.Errorf("exit %d, %d connections\n%s%s", code, opened.Load(), out, errs)
			}
			disk := fixture.SmallDisk(t, 1)
			full := filepath.Join(disk, "full.db")
			code, out, errs = save(m.Endpoint(), full)
			last := errs[strings.LastIndexByte(strings.TrimSpace(errs), '\n')+1:]
			if want := "Error: could not write snapshot: write " + full + ".part: no space left on device\n"; code != 5 || out != "" || last != want {
				t.Errorf("a full disk: exit %d\n%s%s", code, out, errs)
			}
			for _, name := range []string{file, file + ".part", full, full + ".part"} {
				if _, err := os.Stat(name); !os.IsNotExist(err) {
					t.Errorf("%s: %v", name, err)
				}
			}
		})
	}
}

// numbers matches the revision and the memory use, which differ from run to run.
var numbers = regexp.MustCompile(`(revision|used :) -?[0-9.]+`)

// TestCtlDatascale runs the smallest `check datascale` with both tools.
func TestCtlDatascale(t *testing.T) {
	harness.Parallel(t)
	tools, names := ctlTools(t)
	m := harness.Launch(t, harness.Real)
	client := m.Client()
	defer client.Close()
	s := cli.NewShell(t, m)
	var outputs []string
	for _, name := range names {
		args := append(slices.Clone(tools[name][1:]), "--endpoints", m.Endpoint(), "check", "datascale", "--auto-compact", "--auto-defrag")
		cmd := exec.Command(tools[name][0], args...)
		cmd.Env = harness.CleanEnv()
		var out, errs bytes.Buffer
		cmd.Stdout, cmd.Stderr = &out, &errs
		if err := cmd.Run(); err != nil {
			t.Fatalf("%s: %v\n%s%s", name, err, out.String(), errs.String())
		}
		if name == "quorate ctl" && errs.Len() > 0 {
			t.Errorf("%s draws a progress bar without a terminal: %q", name, errs.String())
		}
		outputs = append(outputs, s.Mask(numbers.ReplaceAllString(out.String(), "$1 N")))
	}
	if outputs[0] != outputs[1] {
		t.Errorf("etcdctl prints\n%squorate ctl prints\n%s", outputs[0], outputs[1])
	}
	if n := fixture.CountKeys(client, ""); n != 0 {
		t.Errorf("%d keys are left", n)
	}
}
