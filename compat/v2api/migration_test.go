package v2api

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.etcd.io/bbolt"
	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/datadir"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/httpcall"
	"quorate/compat/internal/workload"
)

// v2Directories is the nesting depth of the deepest v2 key.
const v2Directories = 60

// v2SendRandom sends random v2 API requests.
func v2SendRandom(t *testing.T, m *harness.Member, r *rand.Rand, calls int) {
	t.Helper()
	for range calls {
		if _, err := httpcall.SendV2(m, randomV2Call(r)); err != nil {
			t.Fatal(err)
		}
	}
}

// v2Fill gives a member that serves the v2 API keys of every kind.
func v2Fill(t *testing.T, m *harness.Member) {
	t.Helper()
	put := func(key, form string) {
		t.Helper()
		call := httpcall.V2Call{Method: "PUT", Path: "/v2/keys" + key, Form: form}
		if code, err := httpcall.SendV2(m, call); err != nil || code/100 != 2 {
			t.Fatalf("%s: %d, %v", call, code, err)
		}
	}
	for i := range 200 {
		put(fmt.Sprintf("/many/%d/k%d", i%7, i), fmt.Sprintf("value=v%d", i))
	}
	put("/deep"+strings.Repeat("/d", v2Directories), "value=bottom")
	put("/many/_hidden/key", "value=seen+by+name")
	put("/bytes", "value=%ff%00%fe")
	put("/ends", "value=soon&ttl=10000")
	put("/all/end", "dir=true&ttl=20000")
	put("/all/end/with", "value=it")
	put("/empty", "dir=true")
	for path, body := range map[string]string{
		"users/root": `{"user":"root","password":"pw"}`,
		"roles/r":    `{"role":"r","permissions":{"kv":{"read":["/many/*"],"write":[]}}}`,
	} {
		call := httpcall.V2Call{Method: "PUT", Path: "/v2/auth/" + path, Form: body,
			Header: http.Header{"Content-Type": {"application/json"}}}
		if code, err := httpcall.SendV2(m, call); err != nil || code/100 != 2 {
			t.Fatalf("%s: %d, %v", call, code, err)
		}
	}
}

// v2TTL matches the remaining TTL of a key, which changes from one read to the next.
var v2TTL = regexp.MustCompile(`"ttl":\d+,`)

// v2State describes everything that a client can read through the v2 API, including indexes and expiry times.
func v2State(t *testing.T, m *harness.Member) string {
	t.Helper()
	var all []string
	index := ""
	ask := func(path string) {
		t.Helper()
		response, err := httpcall.V2Call{Method: "GET", Path: path}.Send(m.ClientURL())
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		if err != nil {
			t.Fatal(err)
		}
		index = response.Header.Get("X-Etcd-Index")
		// As in etcd, invalid UTF-8 becomes a literal replacement character after a restart.
		text := strings.ReplaceAll(v2TTL.ReplaceAllString(string(body), ""), `\ufffd`, "\ufffd")
		all = append(all, fmt.Sprintf("%s: %s %s", path, response.Status, text))
	}
	ask("/v2/keys/?recursive=true&sorted=true&quorum=true")
	all = append(all, "index "+index)
	last, err := strconv.Atoi(index)
	if err != nil {
		t.Fatal(err)
	}
	ask("/v2/keys/many/_hidden?recursive=true&sorted=true")
	ask("/v2/keys/_h")
	ask("/v2/auth/users")
	ask("/v2/auth/roles")
	// Watches from a past index must replay the recent events.
	for _, since := range []int{1, last - 150, last - 40, last - 5} {
		ask(fmt.Sprintf("/v2/keys/?wait=true&recursive=true&waitIndex=%d", max(since, 1)))
	}
	return strings.Join(all, "\n")
}

// old34 returns a stopped etcd 3.4 member with keys of both APIs, and the v2 state that its clients saw.
func old34(t *testing.T, isKilled bool, count int) (*harness.Member, string) {
	t.Helper()
	m := harness.Launch(t, harness.Real34, "--enable-v2", fmt.Sprintf("--snapshot-count=%d", count))
	r := rand.New(rand.NewSource(int64(count)))
	v2SendRandom(t, m, r, 100)
	v2Fill(t, m)
	workload.Run(t, m, r, 40)
	// Quorate accepts no writes through either API while a NOSPACE alarm is active.
	workload.DisarmAlarms(t, m)
	v2SendRandom(t, m, r, 200)
	before := v2State(t, m)
	harness.MustEnd(t, m, isKilled)
	m.Kind = harness.Ours
	return m, before
}

// TestOldV2KeysDropped deletes the v2 keys of an etcd 3.4 by --v2-deprecation, and keeps the v3 keys.
func TestOldV2KeysDropped(t *testing.T) {
	harness.Parallel(t)
	m, _ := old34(t, false, 60)
	m.Flags = []string{"--v2-deprecation=write-only-drop-data"}
	harness.MustStart(t, m)
	fixture.WaitLogged(t, m, "deleting the v2 keys")
	if answer := (httpcall.V2Call{Method: "GET", Path: "/v2/keys/"}).Answer(m.ClientURL()); !strings.Contains(answer, "--enable-v2") {
		t.Errorf("/v2/ does not name the missing flag: %s", answer)
	}
	harness.MustStop(t, m)
	const ignored = "The default value is enforced, ignoring user input."
	if strings.Contains(m.Log(), ignored) {
		t.Error("the log says that the flag is ignored, although it deleted keys")
	}
	harness.MustStart(t, m)
	fixture.WaitLogged(t, m, ignored)
	fixture.WaitLogged(t, harness.Launch(t, harness.Ours, m.Flags...), ignored)
	harness.MustStop(t, m)
	m.Flags = []string{"--enable-v2"}
	harness.MustStart(t, m)
	if answer := (httpcall.V2Call{Method: "GET", Path: "/v2/keys/"}).Answer(m.ClientURL()); !strings.Contains(answer, `"node":{"dir":true}`) {
		t.Errorf("v2 keys are left: %s", answer)
	}
	client := m.Client()
	defer client.Close()
	if keys := fixture.CountKeys(client, ""); keys <= 0 {
		t.Errorf("%d keys of the v3 API", keys)
	}
}

// TestOldV2Directories starts Quorate on the directory of an etcd 3.4 with v2 keys, after a stop or a kill, with and
// without snapshots on disk. Every key, index, expiry time, user and event must be present, also after a restart.
// Without --enable-v2, Quorate must refuse the directory and leave it unchanged.
func TestOldV2Directories(t *testing.T) {
	harness.Parallel(t)
	for _, isKilled := range []bool{false, true} {
		for _, count := range []int{100000, 60} {
			t.Run(fmt.Sprintf("killed=%v/snapshot-count=%d", isKilled, count), func(t *testing.T) {
				harness.Parallel(t)
				m, before := old34(t, isKilled, count)
				flags := m.Flags
				m.Flags = nil
				old := datadir.Digests(t, m.Dir)
				if err := m.Spawn(); err != nil {
					t.Fatal(err)
				}
				fixture.ExpectRefusal(t, m, "--enable-v2", "utl v2-to-v3 --data-dir "+m.Dir)
				if now := datadir.Digests(t, m.Dir); now != old {
					t.Errorf("a refused directory has changed\n%s", expect.Differences(old, now))
				}
				m.Flags = flags
				for _, how := range []string{"the first start", "a stop", "a kill"} {
					harness.MustStart(t, m)
					if after := v2State(t, m); after != before {
						t.Fatalf("after %s the v2 keys differ\n%s", how, expect.Differences(before, after))
					}
					if how == "the first start" {
						harness.MustStop(t, m)
					} else {
						m.Kill()
					}
				}
				harness.MustStart(t, m)
				form := url.Values{"value": {"new"}}.Encode()
				if code, err := httpcall.SendV2(m, httpcall.V2Call{Method: "PUT", Path: "/v2/keys/new", Form: form}); code != 201 {
					t.Errorf("a new key: %d, %v", code, err)
				}
				t.Logf("evidence: %d bytes of answers are the same", len(before))
			})
		}
	}
}

// oursUtl runs a `quorate utl` command, and requires it to succeed if isFine is set and to fail otherwise.
func oursUtl(t *testing.T, isFine bool, args ...string) string {
	t.Helper()
	tools, err := harness.LoadTools()
	if err != nil {
		t.Fatal(err)
	}
	out, err := exec.Command(tools.Ours, append([]string{"utl"}, args...)...).CombinedOutput()
	if (err == nil) != isFine {
		t.Fatalf("quorate utl %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return string(out)
}

// v2Node is a key or a directory of the v2 API.
type v2Node struct {
	Key        string
	Value      *string
	Expiration string
	Nodes      []v2Node
}

// leaves collects the value of each key, and whether the key or one of its parent directories expires.
func (n v2Node) leaves(expires bool, found map[string]string) {
	expires = expires || n.Expiration != ""
	if n.Value != nil {
		found[n.Key] = fmt.Sprintf("%q expires=%v", *n.Value, expires)
	}
	for _, node := range n.Nodes {
		node.leaves(expires, found)
	}
}

// v2Leaves returns all v2 keys that have values, including hidden keys.
func v2Leaves(t *testing.T, m *harness.Member) map[string]string {
	t.Helper()
	found := map[string]string{}
	for _, path := range []string{"/", "/_h", "/d/_h", "/many/_hidden"} {
		response, err := httpcall.V2Call{Method: "GET", Path: "/v2/keys" + path + "?recursive=true"}.Send(m.ClientURL())
		if err != nil {
			t.Fatal(err)
		}
		var answer struct{ Node v2Node }
		err = json.NewDecoder(response.Body).Decode(&answer)
		response.Body.Close()
		if err != nil {
			t.Fatal(err)
		}
		answer.Node.leaves(false, found)
	}
	return found
}

// v3Leaves returns the v3 keys under a prefix, in the format of v2Leaves.
func v3Leaves(t *testing.T, m *harness.Member, prefix string) map[string]string {
	t.Helper()
	client := m.Client()
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	answer, err := client.Get(ctx, prefix, clientv3.WithPrefix())
	if err != nil {
		t.Fatal(err)
	}
	found := map[string]string{}
	for _, one := range answer.Kvs {
		if one.Lease != 0 {
			left, err := client.TimeToLive(ctx, clientv3.LeaseID(one.Lease))
			if err != nil || left.TTL < 1 {
				t.Errorf("lease of %q: %v, %v", one.Key, left, err)
			}
		}
		// Replace invalid UTF-8, as the JSON of the v2 API does.
		value := string([]rune(string(one.Value)))
		found[strings.TrimPrefix(string(one.Key), prefix)] = fmt.Sprintf("%q expires=%v", value, one.Lease != 0)
	}
	return found
}

func sameLeaves(t *testing.T, want, got map[string]string) {
	t.Helper()
	for key, value := range want {
		if got[key] != value {
			t.Errorf("%s: %s, not %s", key, got[key], value)
		}
	}
	if len(got) != len(want) {
		t.Errorf("%d keys, not %d", len(got), len(want))
	}
}

// TestV2ToV3 converts the v2 keys of etcd 3.4 and of Quorate to v3 keys. Quorate must then start without --enable-v2,
// and etcd 3.7 must start after it.
func TestV2ToV3(t *testing.T) {
	harness.Parallel(t)
	for _, kind := range v2Kinds {
		for _, count := range []int{100000, 60} {
			t.Run(fmt.Sprintf("%s/snapshot-count=%d", kind, count), func(t *testing.T) {
				harness.Parallel(t)
				m := harness.Launch(t, kind, "--enable-v2", fmt.Sprintf("--snapshot-count=%d", count))
				r := rand.New(rand.NewSource(int64(count)))
				workload.Run(t, m, r, 30)
				workload.DisarmAlarms(t, m)
				v2SendRandom(t, m, r, 150)
				v2Fill(t, m)
				client := m.Client()
				defer client.Close()
				if _, err := client.Put(context.Background(), "/taken/bytes", "v3"); err != nil {
					t.Fatal(err)
				}
				want := v2Leaves(t, m)
				fixture.Halt(t, m, count == 60)
				m.Kind, m.Flags = harness.Ours, nil
				old := datadir.Digests(t, m.Dir)
				told := oursUtl(t, false, "v2-to-v3", "--data-dir", m.Dir, "--prefix", "/taken")
				if !strings.Contains(told, `1 of the keys already exist in v3, such as "/taken/bytes"`) {
					t.Errorf("the error does not report the existing v3 key: %s", told)
				}
				if now := datadir.Digests(t, m.Dir); now != old {
					t.Errorf("a refused directory has changed\n%s", expect.Differences(old, now))
				}
				told = oursUtl(t, true, "v2-to-v3", "--data-dir", m.Dir, "--prefix", "/was-v2")
				if !strings.Contains(told, fmt.Sprintf("made %d keys of v3", len(want))) {
					t.Errorf("of %d keys: %s", len(want), told)
				}
				harness.MustStart(t, m)
				sameLeaves(t, want, v3Leaves(t, m, "/was-v2"))
				before := workload.State(t, m)
				fixture.Halt(t, m, false)
				m.Kind = harness.Real
				harness.MustStart(t, m)
				if after := workload.State(t, m); after != before {
					t.Errorf("on %s the data differ\n%s", m.Kind, expect.Differences(before, after))
				}
				t.Logf("evidence: %s", told)
			})
		}
	}
}

// exitArgs returns the arguments of a native-exit that discards the v2 keys.
func exitArgs(dir string) []string { return []string{"native-exit", "--data-dir", dir, "--drop-v2"} }

// TestNativeExitLetsEtcdOpenTheDataDir converts a Quorate directory that has served the v2 API back to a form that etcd
// 3.7 can open. etcd must find all v3 data, even if an earlier run of the command was killed at any moment.
func TestNativeExitLetsEtcdOpenTheDataDir(t *testing.T) {
	harness.Parallel(t)
	for _, isKilled := range []bool{false, true} {
		t.Run(fmt.Sprintf("killed=%v", isKilled), func(t *testing.T) {
			harness.Parallel(t)
			m := harness.Launch(t, harness.Ours, "--enable-v2", "--snapshot-count=150")
			r := rand.New(rand.NewSource(3))
			v2Fill(t, m)
			workload.Run(t, m, r, 100)
			workload.DisarmAlarms(t, m)
			v2SendRandom(t, m, r, 100)
			before := workload.State(t, m)
			harness.MustEnd(t, m, isKilled)
			m.Flags = nil
			m.Kind = harness.Real
			if err := m.Spawn(); err != nil {
				t.Fatal(err)
			}
			<-m.Exited()
			old := datadir.Digests(t, m.Dir)
			told := oursUtl(t, false, "native-exit", "--data-dir", m.Dir)
			if !strings.Contains(told, "--drop-v2") || !strings.Contains(told, "v2-to-v3 --data-dir "+m.Dir) {
				t.Errorf("the error does not suggest --drop-v2 and v2-to-v3: %s", told)
			}
			if now := datadir.Digests(t, m.Dir); now != old {
				t.Errorf("a refused directory has changed\n%s", expect.Differences(old, now))
			}
			tools, err := harness.LoadTools()
			if err != nil {
				t.Fatal(err)
			}
			// Time one complete run, so that the kills can be spread over all of its phases.
			timed := filepath.Join(t.TempDir(), "copy")
			harness.CopyDir(t, m.Dir, timed)
			begun := time.Now()
			oursUtl(t, true, exitArgs(timed)...)
			fullRun := time.Since(begun)
			killed, kills := 0, 12
			for i := range kills {
				dir := filepath.Join(t.TempDir(), "copy")
				harness.CopyDir(t, m.Dir, dir)
				command := exec.Command(tools.Ours, append([]string{"utl"}, exitArgs(dir)...)...)
				if err := command.Start(); err != nil {
					t.Fatal(err)
				}
				time.Sleep(fullRun * time.Duration(i) / time.Duration(kills))
				_ = command.Process.Kill()
				if command.Wait() != nil {
					killed++
				}
				oursUtl(t, true, exitArgs(dir)...)
				checkConvertedBack(t, m.Clone(harness.Real, dir), before)
			}
			t.Logf("evidence: killed before its end %d times", killed)
			oursUtl(t, true, exitArgs(m.Dir)...)
			checkConvertedBack(t, m, before)
		})
	}
}

// checkConvertedBack starts etcd on a converted directory, and requires all v3 data and no trace of the v2 API.
func checkConvertedBack(t *testing.T, m *harness.Member, before string) {
	t.Helper()
	if err := harness.CheckDir(m.Dir); err != nil {
		t.Error(err)
	}
	defer harness.Cleanup(t, m)
	harness.MustStart(t, m)
	if after := workload.State(t, m); after != before {
		t.Errorf("on %s the data differ\n%s", m.Kind, expect.Differences(before, after))
	}
	harness.MustStop(t, m)
	database, err := bbolt.Open(harness.DBFile(m.Dir), 0o600, &bbolt.Options{ReadOnly: true})
	if err != nil {
		t.Fatal(err)
	}
	defer database.Close()
	err = database.View(func(tx *bbolt.Tx) error {
		if tx.Bucket([]byte("v2")) != nil {
			t.Error("the database still has the v2 bucket")
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// TestEtcd2Directory starts Quorate on a directory of etcd 2.3, which has no database and an older WAL frame format.
// testdata/etcd-2.3.sh created the directory. etcd 3.7 must then start on the result.
func TestEtcd2Directory(t *testing.T) {
	harness.Parallel(t)
	m := harness.Prepare(t, harness.Ours)
	file := filepath.Join(harness.Root(), "v2api", "testdata", "etcd-2.3.tar.gz")
	if out, err := exec.Command("tar", "xzf", file, "-C", filepath.Dir(m.Dir)).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	want, err := os.ReadFile(filepath.Join(filepath.Dir(m.Dir), "keys.json"))
	if err != nil {
		t.Fatal(err)
	}
	old := datadir.Digests(t, m.Dir)
	if err := m.Spawn(); err != nil {
		t.Fatal(err)
	}
	fixture.ExpectRefusal(t, m, "--enable-v2", "51 keys", "1 user")
	if now := datadir.Digests(t, m.Dir); now != old {
		t.Errorf("a refused directory has changed\n%s", expect.Differences(old, now))
	}
	m.Flags = []string{"--enable-v2"}
	for range 2 {
		harness.MustStart(t, m)
		found := v2State(t, m)
		if !strings.Contains(found, strings.ReplaceAll(string(want), `\ufffd`, "\ufffd")) {
			t.Errorf("the keys are not\n%s\nbut\n%s", want, found)
		}
		if !strings.Contains(found, `/_h: 404`) || !strings.Contains(found, `"user":"root"`) {
			t.Errorf("the users or hidden keys are wrong:\n%s", found)
		}
		m.Kill()
	}
	told := oursUtl(t, true, "v2-to-v3", "--data-dir", m.Dir)
	m.Flags = nil
	harness.MustStart(t, m)
	if found := v3Leaves(t, m, ""); len(found) != 51 || found["/a/k1"] != `"changed" expires=false` {
		t.Errorf("%s: in v3 there are %v", told, found)
	}
	waitVersion(t, m)
	before := workload.State(t, m)
	fixture.Halt(t, m, false)
	m.Kind = harness.Real
	harness.MustStart(t, m)
	if after := workload.State(t, m); after != before {
		t.Errorf("on %s the data differ\n%s", m.Kind, expect.Differences(before, after))
	}
}

// waitVersion waits until the cluster version is 3.7.
func waitVersion(t *testing.T, m *harness.Member) {
	t.Helper()
	for deadline := time.Now().Add(harness.StartTimeout); ; time.Sleep(50 * time.Millisecond) {
		response, err := http.Get(m.ClientURL() + "/version")
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(response.Body)
		response.Body.Close()
		if err == nil && strings.Contains(string(body), `"etcdcluster":"3.7`) {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("the version stays %s", body)
		}
	}
}

// TestOldV2Cluster imports the v2 keys of a three-member cluster. Each member must refuse to import them independently.
// One member imports them with --force-new-cluster, and members added later receive the keys from it.
func TestOldV2Cluster(t *testing.T) {
	harness.Parallel(t)
	old := harness.Real34
	c := harness.LaunchCluster(t, false, []harness.Kind{old, old, old}, "--enable-v2", "--snapshot-count=100")
	m := c.Members[1]
	v2Fill(t, m)
	if code, err := httpcall.SendV2(m, httpcall.V2Call{Method: "PUT", Path: "/v2/keys/last", Form: "value=1"}); code != 201 {
		t.Fatal(code, err)
	}
	before := v2State(t, m)
	for _, one := range c.Members {
		harness.MustStop(t, one)
	}
	for _, one := range c.Members {
		one.Kind = harness.Ours
		if err := one.Spawn(); err != nil {
			t.Fatal(err)
		}
		fixture.ExpectRefusal(t, one, "--force-new-cluster", "several members")
	}
	flags := m.Flags
	m.Flags = append([]string{"--force-new-cluster"}, flags...)
	harness.MustStart(t, m)
	harness.MustStop(t, m)
	m.Flags, c.Members = flags, []*harness.Member{m}
	harness.MustStart(t, m)
	added := c.Join(harness.Ours, false)
	// Ignore the store's index. As in etcd, removing the other members has advanced it.
	before, _, _ = strings.Cut(before, "\nindex ")
	for _, one := range []*harness.Member{m, added} {
		if after, _, _ := strings.Cut(v2State(t, one), "\nindex "); after != before {
			t.Errorf("on %s the v2 keys differ\n%s", one.Name, expect.Differences(before, after))
		}
	}
}

// TestNativeExitCluster converts the directories of three members with native-exit, and checks that they still form a
// cluster on etcd 3.7.
func TestNativeExitCluster(t *testing.T) {
	harness.Parallel(t)
	ours := harness.Ours
	c := harness.LaunchCluster(t, false, []harness.Kind{ours, ours, ours}, "--enable-v2")
	v2Fill(t, c.Members[0])
	client := c.Client()
	defer client.Close()
	ctx := t.Context()
	for i := range 100 {
		if _, err := client.Put(ctx, fmt.Sprintf("k%d", i%30), fmt.Sprint(i)); err != nil {
			t.Fatal(err)
		}
	}
	c.Settle()
	before := v3Leaves(t, c.Members[0], "k")
	for _, m := range c.Members {
		harness.MustStop(t, m)
	}
	for _, m := range c.Members {
		oursUtl(t, true, exitArgs(m.Dir)...)
		m.Kind, m.Flags = harness.Real, nil
	}
	c.Start(c.Members...)
	for i, m := range c.Members {
		if _, err := client.Put(ctx, fmt.Sprintf("new%d", i), m.Name); err != nil {
			t.Fatal(err)
		}
	}
	c.Settle()
	for _, m := range c.Members {
		sameLeaves(t, before, v3Leaves(t, m, "k"))
		if found := v3Leaves(t, m, "new"); len(found) != 3 {
			t.Errorf("%s has %d new keys", m.Name, len(found))
		}
	}
}
