package ctl

import (
	"context"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// TestCtlMirrorChecksSourceAndDestination checks that a mirror does not copy a cluster into itself, does not delete
// unrelated data, and notices when its source has been replaced.
func TestCtlMirrorChecksSourceAndDestination(t *testing.T) {
	harness.Parallel(t)
	fromEach(t, func(t *testing.T, ours []string, source, dest *harness.Member, a, b *clientv3.Client) {
		for i := range 10 {
			fixture.MustPut(t, a, fmt.Sprintf("a/%d", i), "old")
		}
		for i := range 20 {
			fixture.MustPut(t, a, "a/0", fmt.Sprint(i))
		}
		mirrorItself(t, ours, source, a)
		mirrorForeign(t, ours, source, dest, a, b)
		mirrorAnew(t, ours, source, dest, a, b)
	})
}

func mirrorItself(t *testing.T, ours []string, source *harness.Member, a *clientv3.Client) {
	before, err := a.Get(t.Context(), "a/")
	if err != nil {
		t.Fatal(err)
	}
	for _, flags := range []string{
		"", "--rev 5", "--prefix a/", "--prefix a/b/ --dest-prefix a/ --prune",
		"--prefix a/ --dest-prefix a/b/ --rev 2",
	} {
		args := append([]string{"make-mirror", source.Endpoint()}, strings.Fields(flags)...)
		code, said := startTool(t, ours, source, args...).wait()
		if code != 128 || !strings.HasPrefix(said, "Error: the destination is the source itself") {
			t.Errorf("a mirror into itself, %q: exit %d, %s", flags, code, said)
		}
	}
	if p, err := a.Get(t.Context(), "a/"); err != nil || p.Header.Revision != before.Header.Revision {
		t.Errorf("something was written: %v %v", p, err)
	}
	// As with etcdctl, keys may be mirrored to a shorter prefix of the same cluster.
	fixture.MustPut(t, a, "up/stage/x", "v")
	upwards := startTool(t, ours, source, "make-mirror", source.Endpoint(), "--prefix=up/stage/", "--dest-prefix=up/")
	expect.Eventually(t, "the copy within one cluster", func() bool { return fixture.CountKeys(a, "up/x") == 1 })
	upwards.kill()
}

func mirrorForeign(t *testing.T, ours []string, source, dest *harness.Member, a, b *clientv3.Client) {
	for _, key := range []string{"m/0", "m/x", "m/y"} {
		fixture.MustPut(t, b, key, "own")
	}
	args := []string{"make-mirror", dest.Endpoint(), "--prefix", "a/", "--dest-prefix", "m/"}
	refused := startTool(t, ours, source, append(args, "--prune")...)
	code, said := refused.wait()
	if code != 1 || !strings.Contains(said, "would remove 2 of them, and only 1 are the source's") || fixture.CountKeys(b, "m/") != 3 {
		t.Errorf("a destination with one common key: exit %d, %d keys, %s", code, fixture.CountKeys(b, "m/"), said)
	}
	// Without --prune, the mirror accepts any destination and keeps the keys that it finds there, like etcdctl.
	mirror := startTool(t, ours, source, args...)
	fixture.MustPut(t, a, "a/copied", "after the copy or within it")
	expect.Eventually(t, "the key is copied", func() bool { return fixture.CountKeys(b, "m/copied") == 1 })
	if _, err := a.Delete(t.Context(), "a/copied"); err != nil {
		t.Fatal(err)
	}
	expect.Eventually(t, "the deletion is mirrored", func() bool { return fixture.CountKeys(b, "m/copied") == 0 })
	mirror.kill()
	if n, said := fixture.CountKeys(b, "m/"), mirror.stderr.String(); n != 12 || !strings.Contains(said, "--prune would remove") {
		t.Errorf("%d keys, not the source's 10 and the destination's 2: %s", n, said)
	}
}

// TestCtlMirrorFailsAfterMissedDeletion hides a deletion from a mirror without --prune, by a compaction.
func TestCtlMirrorFailsAfterMissedDeletion(t *testing.T) {
	harness.Parallel(t)
	tools, _ := ctlTools(t)
	source, dest := harness.Launch(t, harness.Ours), harness.Launch(t, harness.Ours)
	a, b := source.Client(), dest.Client()
	putAll(t, a, "a/gone", "v", "b/stays", "v")
	mirrors := map[string]*held{}
	for _, prefix := range []string{"a/", "b/"} {
		mirrors[prefix] = startTool(t, tools["quorate ctl"], source, "make-mirror", dest.Endpoint(), "--prefix="+prefix)
		expect.Eventually(t, "the copy of "+prefix, func() bool { return fixture.CountKeys(b, prefix) == 1 })
		expect.Succeeds(t)(nil, mirrors[prefix].cmd.Process.Signal(syscall.SIGSTOP))
	}
	source.Kill()
	harness.MustStart(t, source)
	expect.Eventually(t, "the deletion", func() bool { _, err := a.Delete(t.Context(), "a/gone"); return err == nil })
	last := expect.ResultOf(a.Put(t.Context(), "b/new", "v"))(t).Header.Revision
	expect.Succeeds(t)(a.Compact(t.Context(), last))
	for _, mirror := range mirrors {
		expect.Succeeds(t)(nil, mirror.cmd.Process.Signal(syscall.SIGCONT))
	}
	if code, said := mirrors["a/"].wait(); code != 1 || !strings.Contains(said, "has 1 key that the source lacks") {
		t.Errorf("the mirror that missed a deletion: exit %d, %s", code, said)
	}
	// The other mirror has missed no deletion, and goes on after its new copy.
	expect.Eventually(t, "the new copy", func() bool { return fixture.CountKeys(b, "b/new") == 1 })
	fixture.MustPut(t, a, "b/later", "v")
	expect.Eventually(t, "a later change", func() bool { return fixture.CountKeys(b, "b/later") == 1 })
}

// TestCtlMirrorEqualIDs mirrors between two clusters that were created with the same flags.
func TestCtlMirrorEqualIDs(t *testing.T) {
	harness.Parallel(t)
	tools, _ := ctlTools(t)
	const peer = "http://127.0.0.1:9"
	var members [2]*harness.Member
	for i := range members {
		members[i] = harness.Launch(t, harness.Ours, "--name=twin", "--initial-cluster-token=twins",
			"--initial-advertise-peer-urls="+peer, "--initial-cluster=twin="+peer)
	}
	source, dest := members[0].Client(), members[1].Client()
	defer source.Close()
	defer dest.Close()
	// Both clusters are at the same revision, and their keys differ only in the lease.
	fixture.MustPut(t, source, "key", "value")
	lease, err := dest.Grant(t.Context(), 300)
	if err == nil {
		_, err = dest.Put(t.Context(), "key", "value", clientv3.WithLease(lease.ID))
	}
	if err != nil {
		t.Fatal(err)
	}
	startTool(t, tools["quorate ctl"], members[0], "make-mirror", members[1].Endpoint())
	expect.Eventually(t, "the mirrored key has no lease", func() bool {
		p, err := dest.Get(t.Context(), "key")
		return err == nil && len(p.Kvs) == 1 && p.Kvs[0].Lease == 0
	})
	one, errOne := members[0].Status()
	other, errOther := members[1].Status()
	if errOne != nil || errOther != nil || one.Header.ClusterId != other.Header.ClusterId {
		t.Errorf("the clusters must have one id: %v %v %v %v", one, errOne, other, errOther)
	}
}

func mirrorAnew(t *testing.T, ours []string, source, dest *harness.Member, a, b *clientv3.Client) {
	mirror := startTool(t, ours, source, "make-mirror", dest.Endpoint(), "--prefix", "a/", "--dest-prefix", "m/", "--prune")
	replay := startTool(t, ours, source, "make-mirror", dest.Endpoint(), "--prefix", "a/", "--dest-prefix", "r/", "--rev", "2")
	equal := func(prefix string) func() bool {
		return func() bool {
			want, err := pairsUnder(a, "a/")
			found, errFound := pairsUnder(b, prefix)
			return err == nil && errFound == nil && fmt.Sprint(found) == fmt.Sprint(want)
		}
	}
	expect.Eventually(t, "the copy equals the source", equal("m/"))
	expect.Eventually(t, "the replay equals the source", equal("r/"))
	for _, h := range []*held{mirror, replay} {
		if err := h.cmd.Process.Signal(syscall.SIGSTOP); err != nil {
			t.Fatal(err)
		}
	}
	source.Kill()
	if err := os.RemoveAll(source.Dir); err != nil {
		t.Fatal(err)
	}
	harness.MustStart(t, source)
	// The new source has fewer revisions than the mirrors have already seen.
	for i := range 9 {
		fixture.MustPut(t, a, fmt.Sprintf("a/%d", i), "new")
	}
	for _, h := range []*held{mirror, replay} {
		_ = h.cmd.Process.Signal(syscall.SIGCONT)
	}
	expect.Eventually(t, "the mirror equals the new source", equal("m/"))
	if code, said := replay.wait(); code != 1 || !strings.HasPrefix(said, "Error: the source was restored or recreated") {
		t.Errorf("a replay of a source that is gone: exit %d, %s", code, said)
	}
	// The mirror continues to copy new changes.
	fixture.MustPut(t, a, "a/9", "newer")
	expect.Eventually(t, "the mirror copies a new change", func() bool {
		p, err := b.Get(context.Background(), "m/9")
		return err == nil && len(p.Kvs) == 1 && string(p.Kvs[0].Value) == "newer"
	})
	mirror.kill()
	if !strings.Contains(mirror.stderr.String(), "the source was restored or recreated, copying again") {
		t.Errorf("the mirror logged no warning: %s", mirror.stderr.String())
	}
}

// TestCtlMirrorResumesBelowItsPrefix replays from a revision, among them one that deletes and puts the same key.
func TestCtlMirrorResumesBelowItsPrefix(t *testing.T) {
	harness.Parallel(t)
	fromEach(t, func(t *testing.T, ours []string, source, dest *harness.Member, a, b *clientv3.Client) {
		putAll(t, a, "a/again", "old", "a/gone", "old")
		putAll(t, b, "a/gone", "old", "again", "own", "gone", "own")
		// etcd's check for duplicate keys overlooks a range without an end.
		first := expect.ResultOf(a.Txn(t.Context()).
			Then(clientv3.OpDelete("a/", clientv3.WithFromKey()), clientv3.OpPut("a/again", "new")).Commit())(t)
		fixture.MustPut(t, a, "a/last", "v")
		replay := func(want string, flags ...string) {
			args := []string{"make-mirror", dest.Endpoint(), "--prefix=a/", fmt.Sprint("--rev=", first.Header.Revision)}
			mirror := startTool(t, ours, source, append(args, flags...)...)
			defer mirror.kill()
			expect.Eventually(t, "the destination has "+want, func() bool {
				var found []string
				for _, row := range expect.ResultOf(b.Get(t.Context(), "", clientv3.WithPrefix()))(t).Kvs {
					found = append(found, fmt.Sprintf("%s=%s", row.Key, row.Value))
				}
				return strings.Join(found, " ") == want
			})
		}
		replay("a/again=new a/last=v again=own gone=own")
		replay("a/again=new a/last=v again=new last=v", "--no-dest-prefix")
	})
}
