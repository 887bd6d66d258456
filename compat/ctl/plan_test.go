package ctl

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// tree writes files below the working directory. A content that starts with "->" is the target of a link.
func (e explorer) tree(pairs ...string) {
	for ; len(pairs) > 0; pairs = pairs[2:] {
		path := filepath.Join(e.Dir, pairs[0])
		if target, isLink := strings.CutPrefix(pairs[1], "->"); isLink {
			expect.Succeeds(e.t)(nil, os.MkdirAll(filepath.Dir(path), 0o700))
			expect.Succeeds(e.t)(nil, os.Symlink(target, path))
		} else {
			saveFile(e.t, path, pairs[1])
		}
	}
}

func expectValues(t *testing.T, client *clientv3.Client, prefix string, want map[string]string) {
	t.Helper()
	if got := valuesBelow(t, client, prefix); !maps.Equal(got, want) {
		t.Errorf("%s has %.300q, want %.300q", prefix, got, want)
	}
}

func TestImportReadsOnlyWhatADirectoryHolds(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours)
	client, e, words := fixture.Client(t, m), newExplorer(t, m.Endpoint()), strings.Fields
	const bytes = "\xef\xbb\xbfa\r\n\xff\x00"
	e.tree("repo/.git/config", "token", "repo/sub/.git", "gitdir", "repo/sub/\xff b", bytes, "repo/.env", "", "repo/..x", "1",
		"repo/alias", "->sub", "current", "->repo",
		"map/..2026_01/mode", "fast", "map/..2026_01/db/url", "u", "map/..data", "->..2026_01", "map/mode", "->..data/mode", "map/db", "->..data/db")
	e.expect(0, words("import current/ --prefix /repo/ -y"))
	expectValues(t, client, "/repo/", map[string]string{"sub/\xff b": bytes, "alias/\xff b": bytes, ".env": "", "..x": "1"})
	e.expect(0, words("import map --prefix /map/ -y"))
	expectValues(t, client, "/map/", map[string]string{"mode": "fast", "db/url": "u"})

	e.tree("out/a", "1", "out/b", "->../repo/.env", "git/.git/config", "token", "git/b", "->.git/config", "loop/a/b", "->..",
		"broken/b", "->gone", "empty/.git/config", "", "pipe/a", "1")
	expect.Succeeds(t)(nil, syscall.Mkfifo(filepath.Join(e.Dir, "pipe/b"), 0o600))
	for name, cause := range map[string]string{"out": "out/b: the link leads out", "git": "into .git", "loop": "forms a loop",
		"broken": "broken/b: no such file", "empty": "has no keys", "pipe": "no ordinary file"} {
		e.expect(3, words("import --prefix /map/ --prune -y "+name), cause)
	}
	for flags, cause := range map[string]string{"": "needs --prefix", "--prefix=/map": "must end in /", "--prefix= --prune": "not empty",
		"--prefix=/map/ --only-key=": "is empty", "--prefix=/map/ --only-key=mode": "does not start with", "--prefix=/map/ --match=(": "unclosed group"} {
		e.expect(128, words("import repo -y "+flags), cause)
	}
	expectValues(t, client, "/map/", map[string]string{"mode": "fast", "db/url": "u"})
}

// Git checks out a submodule that was not fetched as an empty directory.
func TestPruneDeletesNothingBelowAnEmptyDirectory(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours)
	client, e, words := fixture.Client(t, m), newExplorer(t, m.Endpoint()), strings.Fields
	const prune = "import clone --prefix /app/ --prune -y "
	e.tree("clone/a", "1", "clone/lib/sub/.git", "gitdir")
	expect.Succeeds(t)(nil, os.Mkdir(filepath.Join(e.Dir, "clone/unused"), 0o700))

	// These keys only sort next to those of the empty directories, and a key with a lease is not deleted.
	putAll(t, client, "/app/lib/sub", "old", "/app/lib/sub-2/b", "old", "/app/lib/subway", "old")
	orPanic(client.Put(t.Context(), "/app/unused/lock", "held", clientv3.WithLease(orPanic(client.Grant(t.Context(), 600)).ID)))
	e.expect(0, words(prune))
	expectValues(t, client, "/app/", map[string]string{"a": "1", "unused/lock": "held"})

	putAll(t, client, "/app/a", "old", "/app/b", "old", "/app/lib/sub/deep/c", "kept")
	for _, flags := range []string{"", "--dry-run", "--only-prefix=/app/lib/"} {
		e.expect(3, words(prune+flags), "lib/sub is empty", "submodule")
	}
	expectValues(t, client, "/app/", map[string]string{"a": "old", "b": "old", "lib/sub/deep/c": "kept", "unused/lock": "held"})
	e.expect(0, words(prune+"--only-key=/app/b"))
	e.expect(0, words("import clone --prefix /app/ -y"))
	expectValues(t, client, "/app/", map[string]string{"a": "1", "lib/sub/deep/c": "kept", "unused/lock": "held"})
}

func TestPreviewShowsLossesFirstAndValuesOnRequest(t *testing.T) {
	onBothProducts(t, func(t *testing.T, m *harness.Member) {
		client, e, words := fixture.Client(t, m), newExplorer(t, m.Endpoint()), strings.Fields
		putAll(t, client, "/a/m", "was", "/a/secrets/s", "hunter1", "/a/z", "junk")
		orPanic(client.Put(t.Context(), "/a/lock", "", clientv3.WithLease(orPanic(client.Grant(t.Context(), 600)).ID)))
		e.tree("d/a", "fresh", "d/m", "is", "d/secrets/s", "hunter2")
		line := "import d --prefix /a/ --prune "
		e.expect(1, words(line+"--exit-code --yes"), "delete /a/z\nchange /a/m\nchange /a/secrets/s\ncreate /a/a\nskip /a/lock: it has a lease")
		e.expect(0, words(line+"--dry-run --diff"), "delete /a/z\n- junk\nchange /a/m\n- was\n+ is\nchange /a/secrets/s\n(a secret;", "create /a/a\n+ fresh\n")
		e.expect(0, words(line+"--dry-run --diff --show-secrets"), "- hunter1\n+ hunter2\n")
		e.expect(1, words(line+"--exit-code -w json"), `"delete":["L2Eveg=="]`)
		terminal := e.shell(`script -qec "$*" /dev/null`)
		terminal.expect(0, words(line+"--dry-run"), "- was\r\n+ is\r\n")
		terminal.expect(0, words(line+"--dry-run --diff=false"), "change /a/m\r\nchange")
		e.expect(2, words(line+"--atomic --max-txn-ops 3 -y"), "nothing was changed", "do not fit")
		e.expect(0, words(line+"-w json -y"), `"transactions":1`, `"written":4`)
		e.expect(0, words(line+"--exit-code"), "skip /a/lock", "nothing to change")
	})
}

// The cluster may allow fewer operations than the command assumes.
func TestAtomicImportMakesAllChangesOrNone(t *testing.T) {
	onBothProducts(t, func(t *testing.T, m *harness.Member) {
		client, e, words := fixture.Client(t, m), newExplorer(t, m.Endpoint()), strings.Fields
		putAll(t, client, "/a/z", "old")
		e.tree("d/a", "1", "d/b", "2")
		e.expect(2, words("import d --prefix /a/ --prune --atomic -y"), "0 were made", "--atomic")
		expectValues(t, client, "/a/", map[string]string{"z": "old"})
		e.expect(0, words("import d --prefix /a/ --prune -y"), "2 transactions, deletions first")
		expectValues(t, client, "/a/", map[string]string{"a": "1", "b": "2"})
	}, "--max-txn-ops=2")
}

// Each of the three stages makes the room for the next one.
func TestPlanThatEndsWithinAPrefixLimitIsApplied(t *testing.T) {
	harness.Parallel(t)
	limits := fixture.WriteFile(t, filepath.Join(t.TempDir(), "limits.yaml"), "prefixes: [{prefix: /a/, keys: 3, bytes: 1012}]\n")
	c := harness.LaunchCluster(t, false, []harness.Kind{harness.Ours, harness.Ours, harness.Ours}, "--limits="+limits)
	e := newExplorer(t, c.Members[0].Endpoint(), c.Members[1].Endpoint(), c.Members[2].Endpoint())
	client, large := fixture.Client(t, c.Members[0]), strings.Repeat("v", 998)
	putAll(t, client, "/a/b", "1", "/a/y", large, "/a/z", "1")
	e.tree("d/a", "1", "d/b", large, "d/y", "1")
	e.expect(2, strings.Fields("import d --prefix /a/ --prune --atomic -y"), "is limited to", "0 were made")
	e.expect(0, strings.Fields("import d --prefix /a/ --prune -y"), "3 transactions, deletions first")
	expectValues(t, client, "/a/", map[string]string{"a": "1", "b": large, "y": "1"})
}

// The test follows the steps that the error names.
func TestUndoAtTheQuotaDeletesAndNamesTheNextStep(t *testing.T) {
	onBothProducts(t, func(t *testing.T, m *harness.Member) {
		client, e, words := fixture.Client(t, m), newExplorer(t, m.Endpoint()), strings.Fields
		value, count := strings.Repeat("v", 300_000), 0
		putAll(t, client, "/a/config", value)
		orPanic(client.Delete(t.Context(), "/a/config"))
		expect.Eventually(t, "the quota is reached", func() bool {
			count++
			_, err := client.Put(t.Context(), fmt.Sprint("/a/junk/", count), value)
			return err != nil
		})
		e.expect(2, words("undo --prefix /a/ --rev 2 --atomic -y"), "0 were made", "ctl compaction")
		_, advice, code := e.Run(words("undo --prefix /a/ --rev 2 -y")...)
		// Every second part is a command in quotes.
		parts := strings.Split(strings.ReplaceAll(advice, `"ctl `, `"`), `"`)
		if code != 2 || len(parts) != 9 || !strings.HasPrefix(parts[1], "export --rev 2") {
			t.Fatalf("exit code %d: %s", code, advice)
		}
		expectValues(t, client, "/a/", map[string]string{})
		e.expect(0, words(parts[1]+" /a/ saved"))
		e.expect(0, words(parts[3]+" --physical"))
		e.expect(0, words(parts[5]))
		e.expect(0, words(parts[7]))
		e.expect(0, words("import saved -y"))
		expectValues(t, client, "/a/", map[string]string{"config": value})
		e.expect(2, words("undo --prefix /a/ --rev 2 -y"), "has been compacted", "backup undo")
	}, "--quota-backend-bytes=2000000")
}

func TestUndoRestoresALeasedKeyOnlyOnRequest(t *testing.T) {
	onBothProducts(t, func(t *testing.T, m *harness.Member) {
		client, ctx, e, words := fixture.Client(t, m), t.Context(), newExplorer(t, m.Endpoint()), strings.Fields
		alive, ended := orPanic(client.Grant(ctx, 600)).ID, orPanic(client.Grant(ctx, 600)).ID
		orPanic(client.Put(ctx, "/a/released", "1", clientv3.WithLease(alive)))
		orPanic(client.Put(ctx, "/a/expired", "2", clientv3.WithLease(ended)))
		orPanic(client.Delete(ctx, "/a/released"))
		orPanic(client.Revoke(ctx, ended))
		line := "undo --prefix /a/ --rev 3 "
		e.expect(0, words(line+"--exit-code"), "skip /a/expired", "skip /a/released", "nothing to change")
		e.expect(0, words(line+"--without-leases -y"), "re-create /a/expired", "skip /a/released: it has a lease", "never expire: 1")
		e.expect(0, words(line+"--without-leases --include-leased -y"), "1 equal", "Made 1 of 1")
		if rows := allRows(t, client, "/a/"); len(rows) != 2 || rows[0].Lease != 0 || rows[1].Lease != int64(alive) {
			t.Errorf("the cluster has %v", rows)
		}
	})
}

// A team needs rights only for the keys that it selects, and is refused if it cannot see all of them.
func TestUndoNeedsOnlyTheSelectedKeys(t *testing.T) {
	onBothProducts(t, func(t *testing.T, m *harness.Member) {
		client, words := fixture.Client(t, m), strings.Fields
		putAll(t, client, "/a/db", "good", "/a/db-replica", "good", "/b/x", "good")
		putAll(t, client, "/a/db", "bad", "/a/db-replica", "rotated", "/a/db-new", "new", "/b/x", "bad")
		apicase.NewCaller(t, m).Guarded("role grant r rw /a/db", "role grant r r /a/db-new", "role grant r rw /b/ /b0")
		ann := newExplorer(t, m.Endpoint()).with("--user=ann:ann!")
		ann.expect(2, words("undo --prefix /a/ --rev 2 -y"), "only a part")
		ann.expect(2, words("undo --only-key /a/db --only-key /a/db-new --rev 2 -y"), "0 were made", "that your roles may write")
		ann.expect(2, words("undo --only-key /a/db --rev 99 -y"), "has not reached revision 99")
		ann.expect(128, words("undo --match db --rev 2 -y"), "--prefix must name")
		ann.expect(128, words("undo --prefix /a/ --prefix /b/ --rev 2 -y"), "given twice")
		ann.expect(0, words("undo --only-key /a/db --only-prefix /b/ --rev 2 -y"), "revert /a/db\nrevert /b/x\nFrom", "Made 2 of 2")
		ann.expect(0, words("export /a/ --only-key /a/db"), `"selection":[{"key":"/a/db"}]`, `"value":"good"`)
	})
}

// The recorded selection moves with the prefix.
func TestPruneStaysWithinTheExportedSelection(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours)
	client, e, words := fixture.Client(t, m), newExplorer(t, m.Endpoint()), strings.Fields
	putAll(t, client, "/a/x1", "1", "/a/y", "2", "/copy/x2", "3", "/copy/y", "4")
	e.expect(1, words("export /a/ part --match none"), "no selected key")
	e.expect(0, words("export /a/ part --match ^/a/x"), "Exported 1 key ")
	e.expect(128, words("import part --prefix /copy --prune -y"), "must end in /")
	e.expect(0, []string{"export", "", "all"})
	e.expect(128, words("import all --prefix /copy --prune -y"), "must end in /")
	e.expect(0, words("import part --prefix /copy/ --prune -y"))
	expectValues(t, client, "/copy/", map[string]string{"x1": "1", "y": "4"})
}

func TestPutWithACondition(t *testing.T) {
	onBothProducts(t, func(t *testing.T, m *harness.Member) {
		e, words := newExplorer(t, m.Endpoint()), strings.Fields
		e.expect(1, words("put k a --if-mod-revision 2"), "does not exist")
		e.expect(0, words("put k a --if-absent"), "OK\n")
		e.expect(1, words("put k b --if-absent"), "last changed at revision 2")
		e.expect(0, words("put k c --if-mod-revision 2 --prev-kv"), "OK\nk\na\n")
		e.expect(1, words("put k d --if-mod-revision 2"), "last changed at revision 3")
		e.expect(0, words("put k e --if-mod-revision 3 -w json"), `"revision":4`)
		e.expect(128, words("put k f --if-absent --if-mod-revision 4"), "exclude each other")
		e.shell(`printf '\nput k g --if-absent\n\n\n' | "$@" || exit 9`).expect(9, words("txn"), "into the first block")
		expectValues(t, fixture.Client(t, m), "k", map[string]string{"": "e"})
	})
}
