package ctl

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math/rand"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"

	"quorate/compat/harness"
	"quorate/compat/internal/cli"
	"quorate/compat/internal/fixture"
)

// explorer runs the commands of `quorate ctl` that explore the key space.
type explorer struct {
	t *testing.T
	cli.Utl
}

func newExplorer(t *testing.T, endpoints ...string) explorer {
	return explorer{t, cli.Utl{Tool: []string{fixture.OwnTools(t).Ours, "ctl", "--command-timeout=1m",
		"--endpoints=" + strings.Join(endpoints, ",")}, Dir: t.TempDir()}}
}

func (e explorer) with(flag string) explorer {
	e.Tool = append(slices.Clone(e.Tool), flag)
	return e
}

// expect checks the exit code, and that stdout and stderr together contain all parts. It returns stdout.
func (e explorer) expect(code int, args []string, parts ...string) string {
	e.t.Helper()
	stdout, stderr, got := e.Run(args...)
	isMissing := func(part string) bool { return !strings.Contains(stdout+stderr, part) }
	if got != code || slices.ContainsFunc(parts, isMissing) {
		e.t.Errorf("%q: want exit code %d and %q, got %d:\n%.2000s%s", args, code, parts, got, stdout, stderr)
	}
	return stdout
}

// decode runs a command with JSON output. It returns false if the command is denied.
func (e explorer) decode(into any, args ...string) bool {
	e.t.Helper()
	stdout, stderr, code := e.Run(append(args, "-w=json", "--quoted")...)
	if code == 2 && strings.Contains(stderr, "permission denied") {
		return false
	}
	isCut := code == 2 && strings.Contains(stderr, "only a part") && !slices.Contains(e.Tool, "--user=root:secret")
	if err := json.Unmarshal([]byte(stdout), into); err != nil || code > 1 && !isCut {
		e.t.Fatalf("%q: %v, exit code %d:\n%.2000s%s", args, err, code, stdout, stderr)
	}
	return true
}

// onBothProducts runs a test on Quorate, and on etcd, where the commands use their fallback.
func onBothProducts(t *testing.T, test func(t *testing.T, m *harness.Member), flags ...string) {
	harness.Parallel(t)
	for _, kind := range []harness.Kind{harness.Ours, harness.Real} {
		t.Run(kind.String(), func(t *testing.T) {
			harness.Parallel(t)
			test(t, harness.Launch(t, kind, slices.Concat(fixture.CheapBcrypt, flags)...))
		})
	}
}

// orPanic returns the response of a request, and panics if that has failed.
func orPanic[T any](response T, err error) T {
	if err != nil {
		panic(err)
	}
	return response
}

// putAll writes pairs of keys and values in small transactions.
func putAll(t *testing.T, client *clientv3.Client, pairs ...string) {
	t.Helper()
	for batch := range slices.Chunk(pairs, 200) {
		var puts []clientv3.Op
		for pair := range slices.Chunk(batch, 2) {
			puts = append(puts, clientv3.OpPut(pair[0], pair[1]))
		}
		orPanic(client.Txn(t.Context()).Then(puts...).Commit())
	}
}

// exploreEntry has the fields of the entries that ls, du and find print.
type exploreEntry struct {
	Key                  []byte
	IsDirectory          bool `json:"is_directory"`
	Keys, Bytes, Version int64
	LiveBytes            int64 `json:"live_bytes"`
	ModRevision          int64 `json:"mod_revision"`
}

type exploreOutput struct {
	Entries, Matches []exploreEntry
	Total            exploreEntry
}

// levelModel computes the entries of ls and of du from rows that all have the prefix.
func levelModel(rows []*mvccpb.KeyValue, prefix, separator string) (ls, du []exploreEntry) {
	for _, row := range rows {
		name, _, isDirectory := strings.Cut(string(row.Key[len(prefix):]), separator)
		size := int64(proto.Size(row))
		if !isDirectory {
			ls = append(ls, exploreEntry{Key: row.Key, Keys: 1, Bytes: size, Version: row.Version, ModRevision: row.ModRevision})
			du = append(du, exploreEntry{Key: row.Key, Keys: 1, LiveBytes: size})
			continue
		}
		if directory := prefix + name + separator; len(ls) == 0 || string(ls[len(ls)-1].Key) != directory {
			entry := exploreEntry{Key: []byte(directory), IsDirectory: true}
			ls, du = append(ls, entry), append(du, entry)
		}
		ls[len(ls)-1].Keys++
		du[len(du)-1].Keys++
		du[len(du)-1].LiveBytes += size
	}
	return ls, du
}

// checkLevel compares ls, du and find below a prefix with the model of the readable rows.
func (e explorer) checkLevel(readable []*mvccpb.KeyValue, prefix, separator, pattern string, findFlags ...string) {
	e.t.Helper()
	rows := slices.DeleteFunc(slices.Clone(readable), func(row *mvccpb.KeyValue) bool {
		return !strings.HasPrefix(string(row.Key), prefix)
	})
	compare := func(command string, got, want []exploreEntry) {
		e.t.Helper()
		if len(got)+len(want) > 0 && !reflect.DeepEqual(got, want) {
			e.t.Errorf("%s of %q, separator %q, pattern %q %q, %q:\n got %.1500s\nwant %.1500s",
				command, prefix, separator, pattern, findFlags, e.Tool[4:], fmt.Sprint(got), fmt.Sprint(want))
		}
	}
	var ls, du, find exploreOutput
	wantLs, wantDu := levelModel(rows, prefix, separator)
	level := []string{strconv.Quote(prefix), "--exact", "--separator=" + strconv.Quote(separator), "--limit=0"}
	e.decode(&ls, append([]string{"ls"}, level...)...)
	compare("ls", ls.Entries, wantLs)
	e.decode(&du, append([]string{"du"}, level...)...)
	// Quorate also lists the entries that have only history.
	du.Entries = slices.DeleteFunc(du.Entries, func(entry exploreEntry) bool { return entry.Keys == 0 })
	slices.SortFunc(du.Entries, func(a, b exploreEntry) int { return slices.Compare(a.Key, b.Key) })
	compare("du", du.Entries, wantDu)
	if du.Total.Keys != int64(len(rows)) {
		e.t.Errorf("du of %q counts %d keys, not %d", prefix, du.Total.Keys, len(rows))
	}

	has := func(flag string) bool { return slices.Contains(findFlags, flag) }
	matches := func(text []byte) bool {
		switch {
		case has("--regex"):
			return regexp.MustCompile(pattern).Match(text)
		case has("-i"):
			return strings.Contains(strings.ToLower(string(text)), strings.ToLower(pattern))
		}
		return strings.Contains(string(text), pattern)
	}
	var wantFind []exploreEntry
	for _, row := range rows {
		if has("--values") && matches(row.Value) || (has("--keys") || !has("--values")) && matches(row.Key) {
			wantFind = append(wantFind, exploreEntry{Key: row.Key, Bytes: int64(proto.Size(row)), ModRevision: row.ModRevision})
		}
	}
	e.decode(&find, append([]string{"find", strconv.Quote(pattern), "--prefix=" + strconv.Quote(prefix)}, findFlags...)...)
	compare("find", find.Matches, wantFind)
}

func allRows(t *testing.T, client *clientv3.Client, prefix string) []*mvccpb.KeyValue {
	return orPanic(client.Get(t.Context(), prefix, clientv3.WithPrefix())).Kvs
}

// oddText joins between one and n random pieces, which include separators and bytes that are not text.
func oddText(random *rand.Rand, n int) string {
	pieces := []string{"/", "/", "/", "a", "a", "b", "B", ":", "::", "\x00", "\xff", "\x1b", "é", " "}
	text := ""
	for range 1 + random.Intn(n) {
		text += pieces[random.Intn(len(pieces))]
	}
	return text
}

// grantRandomly creates a user with random permissions in two roles, and returns the rows that the user may read.
func grantRandomly(t *testing.T, client *clientv3.Client, random *rand.Rand, user string) []*mvccpb.KeyValue {
	ctx, rows := t.Context(), allRows(t, client, "")
	orPanic(client.UserAdd(ctx, user, "secret"))
	var ranges [][2]string
	for i := range 2 {
		role, granted := fmt.Sprint(user, i), map[string]bool{}
		orPanic(client.RoleAdd(ctx, role))
		orPanic(client.UserGrantRole(ctx, user, role))
		for range 4 {
			key, kind := oddText(random, 2), random.Intn(3)
			end := []string{"", clientv3.GetPrefixRangeEnd(key), key + oddText(random, 2), oddText(random, 2)}[random.Intn(4)]
			if granted[key] || end != "" && end != "\x00" && end <= key {
				continue
			}
			granted[key] = true
			orPanic(client.RoleGrantPermission(ctx, role, key, end, clientv3.PermissionType(kind)))
			if clientv3.PermissionType(kind) != clientv3.PermissionType(clientv3.PermWrite) {
				ranges = append(ranges, [2]string{key, cmp.Or(end, key+"\x00")})
			}
		}
	}
	return slices.DeleteFunc(rows, func(row *mvccpb.KeyValue) bool {
		return !slices.ContainsFunc(ranges, func(r [2]string) bool {
			return r[0] <= string(row.Key) && (r[1] == "\x00" || string(row.Key) < r[1])
		})
	})
}

// TestExploreMatchesModel compares ls, du and find with a naive model, on a random store and with random permissions.
func TestExploreMatchesModel(t *testing.T) {
	onBothProducts(t, func(t *testing.T, m *harness.Member) {
		random, client, ctx := rand.New(rand.NewSource(harness.Seed(t))), m.Client(), t.Context()
		for range 6 {
			var pairs []string
			for len(pairs) < 200 {
				if key := oddText(random, 5); !slices.Contains(pairs, key) {
					pairs = append(pairs, key, oddText(random, 12))
				}
			}
			putAll(t, client, pairs...)
			orPanic(client.Delete(ctx, oddText(random, 2)+"a", clientv3.WithPrefix()))
		}
		users := map[string][]*mvccpb.KeyValue{"root": allRows(t, client, "")}
		for _, user := range []string{"ann", "bob"} {
			users[user] = grantRandomly(t, client, random, user)
		}
		orPanic(client.UserAdd(ctx, "root", "secret"))
		orPanic(client.UserGrantRole(ctx, "root", "root"))
		orPanic(client.AuthEnable(ctx))

		searches := [][]string{{"a/"}, {"\xff"}, {"b", "-i"}, {"^/+[ab]", "--regex"}, {"a/", "--values"}, {"B", "--values", "--keys"}}
		rounds := 4
		if harness.Full() {
			rounds = 100
		}
		for _, user := range []string{"root", "ann", "bob"} {
			e := newExplorer(t, m.Endpoint()).with("--user=" + user + ":secret")
			for round := range rounds {
				prefix, search := "", searches[random.Intn(len(searches))]
				if rows := users[user]; round > 0 && len(rows) > 0 {
					key := rows[random.Intn(len(rows))].Key
					prefix = string(key[:min(len(key), 1+random.Intn(2))])
				}
				e.checkLevel(users[user], prefix, []string{"/", "/", "::", "\xff"}[random.Intn(4)], search[0], search[1:]...)
			}
		}
	})
}

// TestExplorePagination reads more keys and bytes than fit into a page, from a mixed cluster whose members take turns.
func TestExplorePagination(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, []harness.Kind{harness.Real, harness.Ours})
	client, members := c.Client(), c.Running()
	var pairs []string
	// The largest page has 10,000 entries, and those of ls and find have 2,000.
	count := 5000
	if harness.Full() {
		count = 11000
	}
	for i := range count {
		pairs = append(pairs, fmt.Sprintf("/many/%05d", i), "v")
	}
	putAll(t, client, pairs...)
	for i := range 3 {
		putAll(t, client, fmt.Sprintf("/many/large%d", i), strings.Repeat("x", 1_400_000))
	}
	rows := allRows(t, client, "")
	mixed := newExplorer(t, harness.Endpoints(members)...)
	mixed.checkLevel(rows, "/many/", "/", "0")
	etcd := newExplorer(t, members[0].Endpoint()).with("--max-recv-bytes=3000000")
	etcd.checkLevel(rows, "/", "/", "xx", "--values")

	// A closed pipe ends the command without a message.
	pipe := cli.Utl{Tool: slices.Concat([]string{"sh", "-c", `"$@" | head -n 2`, "sh"}, mixed.Tool)}
	if stdout, stderr, _ := pipe.Run("ls", "/many"); !strings.HasSuffix(stdout, " /many/00000\n") || stderr != "" {
		t.Errorf("ls into a closed pipe prints %q and %q", stdout, stderr)
	}
}

// TestExploreArgumentsAndKeyQuoting checks what a newcomer types, and that odd keys are shown safely and can be typed
// again.
func TestExploreArgumentsAndKeyQuoting(t *testing.T) {
	onBothProducts(t, func(t *testing.T, m *harness.Member) {
		client, e, words := m.Client(), newExplorer(t, m.Endpoint()), strings.Fields
		e.expect(0, words("ls"), "There are no keys")
		putAll(t, client, "/registry/pods/a", "1", "/registry/nodes/b", "2", "/registry-old", "3")
		e.expect(0, words("ls"), " /registry/\n", " /registry-old\n")
		e.expect(0, words("ls /registry"), " /registry/pods/\n", "--exact for the 1 key outside")
		e.expect(0, words("ls /registry --exact"), " /registry-old\n")
		e.expect(0, words("du /registry --limit 1"), "(1 more; see --limit)", "Largest keys")
		e.expect(1, words("ls /nothing"), "No key starts with /nothing.")
		e.expect(1, words("find 3"), "No match in 3 keys", "--values")
		e.expect(2, words("find --regex ("), "invalid regular expression")
		e.expect(2, words("ls --rev 100"), "future revision")

		odd := "/odd/\x1b[2J\u202e\u200b\r\xff"
		putAll(t, client, odd, "\x1b]0;title\a\u009b text")
		e.expect(1, words("ls /odd/ --rev 2"))
		shown := `"/odd/\x1b[2J\u202e\u200b\r\xff"`
		for _, line := range []string{"ls /odd", "du /odd", "find title --values", "history --quoted " + shown, "export /odd/",
			"ls /odd -w json"} {
			out := e.expect(0, words(line))
			if strings.ContainsFunc(out, func(c rune) bool { return c != '\n' && (c < ' ' || c > '~') }) {
				t.Errorf("%s prints %q", line, out)
			}
		}
		e.expect(0, words("ls /odd"), " "+shown+"\n")
		e.expect(1, words("history "+shown), "add --quoted")
	})
}

type exploreChange struct {
	Type        string
	ModRevision int64 `json:"mod_revision"`
	Value       []byte
}

// TestExploreHistory checks deletions, earlier generations, pages and compaction, also through etcd's gRPC proxy.
func TestExploreHistory(t *testing.T) {
	onBothProducts(t, func(t *testing.T, m *harness.Member) {
		client, ctx, e, words := m.Client(), t.Context(), newExplorer(t, m.Endpoint()), strings.Fields
		var want []exploreChange
		put := func(value string) {
			revision := orPanic(client.Put(ctx, "k", value)).Header.Revision
			want = slices.Insert(want, 0, exploreChange{"PUT", revision, []byte(value)})
		}
		del := func() {
			want = slices.Insert(want, 0, exploreChange{"DELETE", orPanic(client.Delete(ctx, "k")).Header.Revision, []byte{}})
		}
		check := func(e explorer, want []exploreChange, flags ...string) {
			t.Helper()
			var got struct{ Changes []exploreChange }
			if e.decode(&got, append(words("history k"), flags...)...); !reflect.DeepEqual(got.Changes, want) {
				t.Errorf("history %q: got %.600s, want %.600s", flags, fmt.Sprint(got.Changes), fmt.Sprint(want))
			}
		}
		e.expect(1, words("history k"), "has no history")
		put("removed by the compaction")
		put("a\nb\n")
		compacted := orPanic(client.Put(ctx, "other", "")).Header.Revision
		put("a\nc\n")
		del()
		for _, letter := range "\x00\x01" {
			put(string(letter))
		}
		del()
		// These changes fill more than one page.
		for i := range 201 {
			put(fmt.Sprint(i))
		}
		check(e, want)
		check(e, want[200:203], "--limit=3", fmt.Sprint("--rev=", want[200].ModRevision))
		del()
		check(e, want)

		orPanic(client.Compact(ctx, compacted, clientv3.WithCompactPhysical()))
		want = want[:len(want)-1]
		check(e, want)
		e.expect(0, words("history k"), "revision 6: deleted\n", "  a\n- b\n+ c\n", "binary value of 1 byte",
			"version 2, the oldest that is stored", fmt.Sprintf("history before revision %d.", compacted))
		if m.Kind == harness.Real {
			// The proxy ignores progress requests, so the command has to wait for silence.
			proxy := fixture.StartProxy(t, fixture.OwnTools(t).Etcd, []string{m.Endpoint()})
			check(newExplorer(t, proxy.Address), want[:2], "--limit=2")
		}
	})
}

func TestFindHidesSecrets(t *testing.T) {
	onBothProducts(t, func(t *testing.T, m *harness.Member) {
		e := newExplorer(t, m.Endpoint())
		e.expect(0, []string{"put", "/registry/secrets/shop/db", "password=hunter2"})
		e.expect(0, []string{"put", "/no-secrets/secrets", "password=public"})
		find := []string{"find", "--values", "password"}
		if out := e.expect(0, find, "/registry/secrets/shop/db", "--show-secrets", "public"); strings.Contains(out, "hunter2") {
			t.Errorf("find prints a secret:\n%s", out)
		}
		e.expect(0, append(find, "--show-secrets"), "hunter2")
		e.expect(0, append(find, "-w=json"), `"excerpt":""`)
		e.expect(0, append(find, "-w=json", "--show-secrets"), "cGFzc3dvcmQ9aHVudGVyMg==")
	})
}
