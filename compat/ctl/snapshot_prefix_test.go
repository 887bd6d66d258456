package ctl

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// saveTenant saves the prefix /a/.
var saveTenant = strings.Fields("snapshot save --prefix /a/ a.db")

// restoreOffline starts a member on the snapshot, which its own product's tool has restored.
func restoreOffline(t *testing.T, kind harness.Kind, file string, flags ...string) *harness.Member {
	t.Helper()
	tools, m := fixture.OwnTools(t), harness.Prepare(t, kind)
	tool := []string{tools.Etcdutl}
	switch kind {
	case harness.Ours:
		tool[0] = fixture.LinkNamed(t, "etcdutl")
	case harness.Real35:
		tool[0] = filepath.Join(filepath.Dir(orPanic(harness.Etcd35())), "etcdutl")
	case harness.Real36:
		tool[0] = filepath.Join(filepath.Dir(orPanic(harness.Etcd36())), "etcdutl")
	}
	args := slices.Concat(tool[1:], []string{"snapshot", "restore", file, "--data-dir=" + m.Dir, "--name=" + m.Name,
		"--initial-cluster=" + m.Name + "=" + m.PeerURL(), "--initial-advertise-peer-urls=" + m.PeerURL()}, flags)
	if out, err := exec.Command(tool[0], args...).CombinedOutput(); err != nil {
		t.Fatalf("%v: %v\n%s", args, err, out)
	}
	m.Env = append(m.Env, "ETCD_VERIFY=all")
	harness.MustStart(t, m)
	return m
}

// expectOnly checks that a member has exactly the rows, and returns its revision.
func expectOnly(t *testing.T, m *harness.Member, want []*mvccpb.KeyValue) int64 {
	t.Helper()
	got := fixture.MustGet(t, fixture.Client(t, m), "")
	if !slices.EqualFunc(got.Kvs, want, func(a, b *mvccpb.KeyValue) bool { return proto.Equal(a, b) }) {
		t.Fatalf("%s has %d keys instead of %d, or they differ:\n%.2000s\n%.2000s", m.Kind, len(got.Kvs), len(want),
			fmt.Sprint(got.Kvs), fmt.Sprint(want))
	}
	return got.Header.Revision
}

// expectFiles checks the names in the command's directory.
func (e explorer) expectFiles(want ...string) {
	e.t.Helper()
	var names []string
	for _, file := range orPanic(os.ReadDir(e.Dir)) {
		names = append(names, file.Name())
	}
	if !slices.Equal(names, want) {
		e.t.Errorf("the directory has %q, want %q", names, want)
	}
}

// writeTenants writes a random history under /a/ and beside it, and returns the TTLs of the leases under /a/.
func writeTenants(t *testing.T, client *clientv3.Client) map[clientv3.LeaseID]int64 {
	ctx, random, ttls := t.Context(), rand.New(rand.NewSource(harness.Seed(t))), map[clientv3.LeaseID]int64{}
	for range 30 {
		var operations []clientv3.Op
		for _, n := range random.Perm(60)[:1+random.Intn(8)] {
			key := fmt.Sprint([]string{"/a/", "/a/\xff", "/b/"}[n%3], n)
			if random.Intn(5) == 0 {
				operations = append(operations, clientv3.OpDelete(key))
			} else {
				operations = append(operations, clientv3.OpPut(key, oddText(random, 20)))
			}
		}
		orPanic(client.Txn(ctx).Then(operations...).Commit())
	}
	// There are more leases than one round of TTL queries, and each has two keys.
	for ttl := int64(1000); ttl < 1070; ttl++ {
		id := orPanic(client.Grant(ctx, ttl)).ID
		put := func(key string) clientv3.Op { return clientv3.OpPut(fmt.Sprint(key, ttl), "", clientv3.WithLease(id)) }
		orPanic(client.Txn(ctx).Then(put("/a/x"), put("/a/y")).Commit())
		ttls[id] = ttl
	}
	orPanic(client.Put(ctx, "/b/leased", "", clientv3.WithLease(orPanic(client.Grant(ctx, 600)).ID)))
	putAll(t, client, "/a/", "", "/a/large", strings.Repeat("\xfe", 300_000), "/a", "outside", "/a0", "outside")
	return ttls
}

// TestSnapshotPrefixRestoresOnBothProducts checks the keys, leases and revisions of the file, as clients see them.
func TestSnapshotPrefixRestoresOnBothProducts(t *testing.T) {
	onBothProducts(t, func(t *testing.T, source *harness.Member) {
		client, ctx, e := fixture.Client(t, source), t.Context(), newExplorer(t, source.Endpoint())
		ttls := writeTenants(t, client)
		// In one of the two files, no key has the last revision.
		if (source.Kind == harness.Ours) == (harness.Seed(t)%2 == 0) {
			putAll(t, client, "/b/last", "")
		}
		want, file := fixture.MustGet(t, client, "/a/"), filepath.Join(e.Dir, "a.db")
		revision := want.Header.Revision
		fixture.WriteFile(t, file, "an older file")
		fixture.WriteFile(t, file+".part", strings.Repeat("left by a killed run", 100_000))
		summary := fmt.Sprintf("It has %d keys and 70 leases as of revision %d.", want.Count, revision)
		_, notes, code := e.Run(saveTenant...)
		if code != 0 || !strings.Contains(notes, summary) || strings.Contains(notes, "Warning") {
			t.Fatalf("exit code %d, want %q:\n%s", code, summary, notes)
		}
		e.expectFiles("a.db")
		var status struct{ Revision int64 }
		expect.Succeeds(t)(nil, json.Unmarshal([]byte(orPanic(harness.Etcdutl("snapshot", "status", file, "-w=json"))), &status))
		if mode := orPanic(os.Stat(file)).Mode(); mode != 0o600 || status.Revision != revision {
			t.Errorf("the file has mode %v and revision %d, want %d", mode, status.Revision, revision)
		}

		hashes := map[harness.Kind]uint32{}
		for _, kind := range append(harness.Draw(t, 1, harness.Real35, harness.Real36), harness.Real, harness.Ours) {
			m := restoreOffline(t, kind, file)
			if got := expectOnly(t, m, want.Kvs); got != revision {
				t.Errorf("%s is at revision %d, want %d", kind, got, revision)
			}
			expectContinuation(t, fixture.Client(t, m), want, ttls)
			hashes[kind] = fixture.HashAt(t, m, 0).Hash
			orPanic(fixture.Client(t, m).Compact(ctx, revision+1, clientv3.WithCompactPhysical()))
			harness.MustStop(t, m)
		}
		if hashes[harness.Ours] != hashes[harness.Real] {
			t.Errorf("HashKV differs: %v", hashes)
		}
	})
}

// expectContinuation checks that a client of the source can go on at a cluster that was restored without a bump.
func expectContinuation(t *testing.T, client *clientv3.Client, old *clientv3.GetResponse, ttls map[clientv3.LeaseID]int64) {
	ctx, revision, key := t.Context(), old.Header.Revision, string(old.Kvs[0].Key)
	if _, err := client.Get(ctx, key, clientv3.WithRev(revision-1)); !errors.Is(err, rpctypes.ErrCompacted) {
		t.Errorf("a read before the snapshot's revision: %v", err)
	}
	if got := orPanic(client.Leases(ctx)).Leases; len(got) != len(ttls) {
		t.Errorf("%d leases, want %d", len(got), len(ttls))
	}
	for id, ttl := range ttls {
		if got := orPanic(client.TimeToLive(ctx, id, clientv3.WithAttachedKeys())); got.GrantedTTL != ttl || len(got.Keys) != 2 {
			t.Errorf("the lease with TTL %d: %+v", ttl, got)
		}
	}
	isUnchanged := clientv3.Compare(clientv3.ModRevision(key), "=", old.Kvs[0].ModRevision)
	if !orPanic(client.Txn(ctx).If(isUnchanged).Then(clientv3.OpPut(key, "new")).Commit()).Succeeded {
		t.Fatal("an update of a key that was read from the source conflicts")
	}
	watched := <-client.Watch(ctx, "/a/", clientv3.WithPrefix(), clientv3.WithRev(revision+1))
	if len(watched.Events) != 1 || watched.Events[0].Kv.Version != old.Kvs[0].Version+1 {
		t.Errorf("a watch from the source's revision: %+v", watched)
	}
}

// TestSnapshotPrefixPrintsRestoreCommands runs the printed commands. The source is far above its tenant's last write,
// as any cluster is after a restore, so a bump from that write would raise nothing.
func TestSnapshotPrefixPrintsRestoreCommands(t *testing.T) {
	harness.Parallel(t)
	first := harness.Launch(t, harness.Ours)
	putAll(t, fixture.Client(t, first), "/a/1", "1", "/a/2", "2")
	e := newExplorer(t, first.Endpoint())
	e.expect(0, saveTenant)
	source := harness.Launch(t, harness.Ours, "--restore-from="+filepath.Join(e.Dir, "a.db"))
	putAll(t, fixture.Client(t, source), "/b/1", "1")
	want := fixture.MustGet(t, fixture.Client(t, source), "/a/")
	e = newExplorer(t, source.Endpoint())
	_, notes, _ := e.Run(saveTenant...)
	printed := func(command string) []string {
		_, rest, found := strings.Cut(notes, "\n  "+command+" ")
		if !found {
			t.Fatalf("no command %q:\n%s", command, notes)
		}
		return strings.Fields(expect.SplitLines(rest)[0])
	}
	offline := printed("etcdutl snapshot restore")
	for _, m := range []*harness.Member{harness.Launch(t, harness.Ours, printed("quorate")...),
		restoreOffline(t, harness.Ours, offline[0], offline[1:]...), restoreOffline(t, harness.Real, offline[0], offline[1:]...)} {
		revision := expectOnly(t, m, want.Kvs)
		watched := <-fixture.Client(t, m).Watch(t.Context(), "/a/1", clientv3.WithRev(want.Header.Revision+1))
		if revision <= want.Header.Revision+1 || !errors.Is(watched.Err(), rpctypes.ErrCompacted) {
			t.Errorf("%s is at revision %d after %d; an old watch gets %+v", m.Kind, revision, want.Header.Revision, watched)
		}
	}
}

func TestSnapshotPrefixNeedsAllPermissionsAndCopiesNoUsers(t *testing.T) {
	onBothProducts(t, func(t *testing.T, m *harness.Member) {
		client, words := fixture.Client(t, m), strings.Fields
		putAll(t, client, "/b/1", "2")
		orPanic(client.Put(t.Context(), "/a/1", "1", clientv3.WithLease(orPanic(client.Grant(t.Context(), 600)).ID)))
		want := allRows(t, client, "/a/")
		apicase.NewCaller(t, m).Guarded("role grant r r /a/ /a0")
		e := newExplorer(t, m.Endpoint())
		ann := e.with("--user=ann:ann!")
		e.expect(5, saveTenant, "Hint: this cluster requires authentication")
		ann.expect(5, words("snapshot save --prefix / a.db"), "you may read only a part of /")
		ann.expect(5, words("snapshot save --prefix /b/ a.db"), "permission denied; log in as")
		ann.expect(5, words("snapshot save --prefix /a/typo a.db"), "no key starts with /a/typo")
		e.expectFiles()
		ann.expect(0, saveTenant, "1 key and 1 lease", "authentication off")
		expectOnly(t, restoreOffline(t, m.Kind, filepath.Join(e.Dir, "a.db")), want)
		e.with("--user=root:root!").expect(0, words("snapshot save --prefix= all.db"), "It has 2 keys")
	})
}

func TestSnapshotPrefixOnAFullDiskLeavesNoFile(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours)
	for i := range 30 {
		putAll(t, fixture.Client(t, m), fmt.Sprint("/a/", i), strings.Repeat("v", 100_000))
	}
	e := newExplorer(t, m.Endpoint())
	e.expect(5, strings.Fields("snapshot save --prefix /a/ missing/a.db"), "no such file or directory")
	// The disks are too small for the sorted keys, and for the database beside them.
	for _, megabytes := range []int{1, 4} {
		e.Dir = fixture.SmallDisk(t, megabytes)
		e.expect(5, saveTenant, "no space left on device; it needs room for twice the snapshot")
		e.expectFiles()
	}
	e.Dir = fixture.SmallDisk(t, 7)
	e.expect(0, saveTenant)
}

func TestImportWarnsWhenKubernetesRevisionsGoBack(t *testing.T) {
	onBothProducts(t, func(t *testing.T, m *harness.Member) {
		client, e, words := fixture.Client(t, m), newExplorer(t, m.Endpoint()), strings.Fields
		putAll(t, client, "/plain/1", `{"kind": "text"}`, "/encrypted/1", "k8s:enc:aescbc:v1:key:...",
			"/custom/1", `{"apiVersion": "a/v1", "kind": "A", "metadata": {}}`,
			"/builtin/1", "k8s\x00\n\x0c\n\x02v1\x12\x06Secret\x12\x00")
		lower := newExplorer(t, harness.Launch(t, m.Kind).Endpoint())
		lower.Dir = e.Dir
		for _, prefix := range words("/plain/ /encrypted/ /custom/ /builtin/") {
			e.expect(0, []string{"export", prefix, "all"})
			for _, target := range []explorer{e, lower} {
				_, notes, code := target.Run("import", "all", "--dry-run")
				want := prefix != "/plain/" && slices.Equal(target.Tool, lower.Tool)
				if code != 0 || strings.Contains(notes, "are from revision 2, but the cluster is at 1.") != want ||
					strings.Contains(notes, "Warning") != want {
					t.Errorf("%s to %v: exit code %d, want a warning: %v\n%s", prefix, target.Tool, code, want, notes)
				}
			}
		}
	})
}
