package v2api

import (
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"math/rand"
	"net/http"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/httpcall"
)

// v2JSON returns a request with a JSON body. Unless user is empty, it is sent as basic auth, in the form
// "name:password".
func v2JSON(method, path, body, user string) httpcall.V2Call {
	header := http.Header{"Content-Type": {"application/json"}}
	if user != "" {
		header.Set("Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(user)))
	}
	return httpcall.V2Call{Method: method, Path: "/v2" + path, Form: body, Header: header}
}

// sameAnswers sends each request to both servers, and compares the responses after masking the patterns in `but`.
func sameAnswers(t *testing.T, pair [2]*harness.Member, calls []httpcall.V2Call, but ...string) {
	t.Helper()
	mask := func(text string) string {
		for _, pattern := range but {
			text = regexp.MustCompile(pattern).ReplaceAllString(text, "MASKED")
		}
		return text
	}
	for _, c := range calls {
		theirs, ours := mask(c.Answer(pair[0].ClientURL())), mask(c.Answer(pair[1].ClientURL()))
		if !v2Same(theirs, ours) {
			t.Errorf("%s\netcd 3.4:\n%s\nquorate:\n%s", c, theirs, ours)
		}
	}
}

// TestV2Auth compares users, roles and permissions in the v2 API.
func TestV2Auth(t *testing.T) {
	harness.Parallel(t)
	pair := v2Pair(t)
	user := func(body string) httpcall.V2Call { return v2JSON("PUT", "/auth/users/u", body, "") }
	role := func(body string) httpcall.V2Call { return v2JSON("PUT", "/auth/roles/r", body, "") }
	get := func(path string) httpcall.V2Call { return v2JSON("GET", path, "", "") }
	sameAnswers(t, pair, []httpcall.V2Call{
		get("/auth/enable"), get("/auth/users"), get("/auth/roles"), get("/auth/users/u"), get("/auth/roles/r"),
		get("/auth"), get("/auth/users/a/b"), v2JSON("POST", "/auth/users", "{}", ""), v2JSON("POST", "/auth/enable", "", ""),
		v2JSON("PUT", "/auth/enable", "", ""), v2JSON("DELETE", "/auth/enable", "", ""),
		user(`{"user":"v","password":"pw"}`), user(`{"user":"u"}`), user(`{`), user(``), user(`{"user":"u","password":"pw"}`),
		user(`{"user":"u","password":"pw2"}`), user(`{"user":"u"}`), user(`{"user":"u","password":"pw","roles":["r"]}`),
		user(`{"user":"u","roles":["r"],"grant":["r"]}`),
		role(`{"role":"q"}`), role(`{"role":"r","permissions":{"kv":{"read":["/fleet/*","/one"],"write":["/fleet/*"]}}}`),
		role(`{"role":"r"}`), role(`{"role":"r","grant":{"kv":{"read":["/rk/*"],"write":[]}}}`),
		role(`{"role":"r","grant":{"kv":{"read":["/rk/*"]}}}`), role(`{"role":"r","revoke":{"kv":{"read":["/rk/*","/none"]}}}`),
		role(`{"role":"r","revoke":{"kv":{"read":["/none"]}}}`),
		role(`{"role":"r","permissions":{"kv":{"read":["/x"]}},"grant":{"kv":{"read":["/x"]}}}`),
		v2JSON("PUT", "/auth/roles/none", `{"role":"none","grant":{"kv":{"read":["/x"]}}}`, ""),
		v2JSON("PUT", "/auth/roles/root", `{"role":"root"}`, ""), v2JSON("DELETE", "/auth/roles/root", "", ""),
		v2JSON("DELETE", "/auth/roles/none", "", ""), v2JSON("DELETE", "/auth/users/none", "", ""),
		user(`{"user":"u","grant":["r"]}`), user(`{"user":"u","grant":["r"]}`), user(`{"user":"u","revoke":["zz"]}`),
		user(`{"user":"u","grant":["gone"]}`), get("/auth/users/u"), user(`{"user":"u","revoke":["gone"]}`),
		get("/auth/users/u"), get("/auth/users"), get("/auth/roles"), get("/auth/roles/r"), get("/auth/roles/root"),
		v2JSON("PUT", "/auth/users/root", `{"user":"root","password":"secret"}`, ""), get("/auth/users/root"),
		v2JSON("PUT", "/auth/enable", "", ""), v2JSON("PUT", "/auth/enable", "", ""), v2JSON("PUT", "/auth/enable", "", "root:secret"),
		get("/auth/enable"), get("/auth/users"), v2JSON("GET", "/auth/users", "", "root:wrong"),
		v2JSON("GET", "/auth/users", "", "root:secret"), v2JSON("DELETE", "/auth/users/root", "", "root:secret"),
		v2JSON("GET", "/auth/users", "", "u:pw2"),
	})
	form := func(method, path, body, user string) httpcall.V2Call {
		c := v2JSON(method, "/keys"+path, body, user)
		c.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		return c
	}
	guest := v2JSON("PUT", "/auth/roles/guest", `{"role":"guest","revoke":{"kv":{"read":["/*"],"write":["/*"]}}}`, "root:secret")
	var calls []httpcall.V2Call
	for _, who := range []string{"", "u:pw2", "u:wrong", "nobody:x", "root:secret"} {
		for _, path := range []string{"/fleet/a", "/one", "/other", "/fleet?recursive=true&sorted=true", "/fleet/?recursive=true&sorted=true", "/fleet/x?recursive=true"} {
			calls = append(calls, form("PUT", strings.Split(path, "?")[0], "value=1", who), form("GET", path, "", who))
		}
		calls = append(calls, v2JSON("GET", "/members", "", who), v2JSON("POST", "/members", "{}", who), v2JSON("GET", "/stats/store", "", who))
	}
	calls = append(append(calls, guest), calls...)
	calls = append(calls, v2JSON("DELETE", "/auth/enable", "", "root:secret"), v2JSON("DELETE", "/auth/roles/r", "", ""), form("PUT", "/other", "value=1", ""))
	sameAnswers(t, pair, calls, v2Counts...)
}

// v2Counts matches the statistics that also count a member's internal requests.
var v2Counts = []string{`(Success|Fail)":\d+`, `Content-Length: \d+`}

// v2Counted returns by how much the given requests increase each of the store's statistics.
func v2Counted(m *harness.Member, calls []httpcall.V2Call) string {
	read := func() map[string]int {
		answer := httpcall.V2Call{Method: "GET", Path: "/v2/stats/store"}.Answer(m.ClientURL())
		counts := map[string]int{}
		for _, pair := range regexp.MustCompile(`"(\w+)":(\d+)`).FindAllStringSubmatch(answer, -1) {
			counts[pair[1]], _ = strconv.Atoi(pair[2])
		}
		return counts
	}
	before := read()
	for _, c := range calls {
		c.Answer(m.ClientURL())
	}
	after := read()
	for name := range after {
		after[name] -= before[name]
	}
	return fmt.Sprint(after)
}

// TestV2Members compares listing and changing members through the v2 API.
func TestV2Members(t *testing.T) {
	harness.Parallel(t)
	pair := v2Pair(t)
	json := func(method, path, body string) httpcall.V2Call { return v2JSON(method, "/members"+path, body, "") }
	form := httpcall.V2Call{Method: "POST", Path: "/v2/members", Form: "peerURLs=x"}
	sameAnswers(t, pair, []httpcall.V2Call{
		json("GET", "", ""), json("GET", "/", ""), json("GET", "/leader", ""), json("GET", "/x", ""), json("PATCH", "", ""), form,
		json("POST", "", `{"peerURLs":[]}`), json("POST", "", `{}`), json("POST", "", `{"peerURLs":["foo"]}`),
		json("POST", "", `{"peerURLs":["http://127.0.0.1"]}`), json("DELETE", "", ""), json("DELETE", "/zz", ""), json("DELETE", "/123", ""),
		json("PUT", "/123", `{"peerURLs":["http://127.0.0.1:1"]}`), json("PUT", "/zz", `{}`), json("PUT", "", `{}`),
		{Method: "GET", Path: "/v2/machines"}, {Method: "HEAD", Path: "/v2/machines"}, {Method: "PUT", Path: "/v2/machines"},
		{Method: "GET", Path: "/v2/stats"}, {Method: "GET", Path: "/v2/stats/none"}, {Method: "PUT", Path: "/v2/stats/self"},
		{Method: "GET", Path: "/v2/stats/self"}, {Method: "GET", Path: "/v2/stats/leader"}, {Method: "GET", Path: "/v2/stats/store"},
		{Method: "GET", Path: "/v2"}, {Method: "GET", Path: "/v2/"}, {Method: "GET", Path: "/v2/nothing"}, {Method: "OPTIONS", Path: "/v2/keys/a"},
	}, append(v2Counts, `"uptime":"[^"]*"`)...)
	r := rand.New(rand.NewSource(2))
	var calls []httpcall.V2Call
	for range 300 {
		calls = append(calls, randomV2Call(r))
	}
	if theirs, ours := v2Counted(pair[0], calls), v2Counted(pair[1], calls); theirs != ours {
		t.Errorf("etcd 3.4 has counted %s, quorate %s", theirs, ours)
	}
}

// TestV2Watch compares the events that long polls and streaming watches receive, and their order.
func TestV2Watch(t *testing.T) {
	harness.Parallel(t)
	pair := v2Pair(t)
	put := func(path, form string) httpcall.V2Call {
		return httpcall.V2Call{Method: "PUT", Path: "/v2/keys" + path, Form: form}
	}
	remove := func(path string) httpcall.V2Call { return httpcall.V2Call{Method: "DELETE", Path: "/v2/keys" + path} }
	changes := []httpcall.V2Call{
		put("/d/a", "value=1"), put("/d/_hidden", "value=1"), put("/d/_h/x", "value=1"), put("/d/a", "value=2&prevValue=1"),
		put("/d/a", "ttl=100&refresh=true&prevExist=true"), put("/other", "value=1"), remove("/d/a?prevValue=2"),
		put("/d/e/f", "value=1"), remove("/d/e?recursive=true"), remove("/d?recursive=true"), put("/end", "value=1"),
	}
	watches := []struct {
		path   string
		events int
	}{
		{"/d?wait=true", 1}, {"/d?wait=true&recursive=true", 1}, {"/d/a?wait=true", 1}, {"/d/a?wait=true&stream=true", 3},
		{"/?wait=true&recursive=true&stream=true", 8}, {"/d/e/f?wait=true", 1}, {"/d/_h?wait=true&recursive=true", 1},
		{"/end?wait=true&waitIndex=1", 1}, {"/d?wait=true&recursive=true&waitIndex=9", 1},
	}
	told := [2][]string{}
	for side, m := range pair {
		lines := make([]string, len(watches))
		ctx, cancel := context.WithTimeout(context.Background(), 15*time.Second)
		var waiting sync.WaitGroup
		for i, watch := range watches {
			waiting.Go(func() {
				events, err := v2Events(ctx, m.ClientURL(), "/v2/keys"+watch.path, watch.events)
				lines[i] = fmt.Sprintf("%s\n%s\n%v", watch.path, strings.Join(events, "\n"), err)
			})
		}
		expect.Eventually(t, "all watchers are registered", func() bool {
			stats := httpcall.V2Call{Method: "GET", Path: "/v2/stats/store"}.Answer(m.ClientURL())
			return strings.Contains(stats, fmt.Sprintf(`"watchers":%d`, len(watches)))
		})
		for _, c := range changes {
			c.Answer(m.ClientURL())
		}
		waiting.Wait()
		cancel()
		told[side] = lines
	}
	for i := range watches {
		if told[0][i] != told[1][i] {
			t.Errorf("etcd 3.4:\n%s\nquorate:\n%s", told[0][i], told[1][i])
		}
	}
	// Past events are replayed from the history. An index that has left the history is rejected.
	get := func(path string) httpcall.V2Call { return httpcall.V2Call{Method: "GET", Path: "/v2/keys" + path} }
	sameAnswers(t, pair, []httpcall.V2Call{get("/d/a?wait=true&waitIndex=4"), get("/?wait=true&recursive=true&waitIndex=6"),
		get("/end?wait=true&waitIndex=5")})
	var filling sync.WaitGroup
	for _, m := range pair {
		for range 32 {
			filling.Go(func() {
				for range 35 {
					put("/many", "value=1").Answer(m.ClientURL())
				}
			})
		}
	}
	filling.Wait()
	sameAnswers(t, pair, []httpcall.V2Call{get("/many?wait=true&waitIndex=5"), get("/many?wait=true&waitIndex=200")})
}

// TestV2Expiry compares the order in which keys expire, and the events for those expiries.
func TestV2Expiry(t *testing.T) {
	harness.Parallel(t)
	for _, kind := range v2Kinds {
		m := harness.Launch(t, kind, "--enable-v2")
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		defer cancel()
		told := make(chan []string, 1)
		go func() {
			events, err := v2Events(ctx, m.ClientURL(), "/v2/keys/?wait=true&recursive=true&stream=true", 7)
			if err != nil {
				t.Error(err)
			}
			told <- events
		}()
		expect.Eventually(t, "the watcher is registered", func() bool {
			return strings.Contains(httpcall.V2Call{Method: "GET", Path: "/v2/stats/store"}.Answer(m.ClientURL()), `"watchers":1`)
		})
		for _, key := range []string{"/c?ttl=3", "/b?ttl=1", "/dir?dir=true&ttl=2", "/dir/x?prevExist=false"} {
			httpcall.V2Call{Method: "PUT", Path: "/v2/keys" + key}.Answer(m.ClientURL())
		}
		var order []string
		for _, event := range <-told {
			if _, rest, found := strings.Cut(event, `"action":"expire","node":{"key":"`); found {
				order = append(order, rest[:strings.Index(rest, `"`)])
			}
		}
		if got := strings.Join(order, " "); got != "/b /dir /c" {
			t.Errorf("%s: expired %s", kind, got)
		}
	}
}

// TestV2ConcurrentCompareAndSwap lets 32 clients increment one key by compare-and-swap. No increment may be lost or
// applied twice.
func TestV2ConcurrentCompareAndSwap(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, []harness.Kind{harness.Ours, harness.Ours, harness.Ours}, "--enable-v2")
	members := c.Running()
	first := httpcall.V2Call{Method: "PUT", Path: "/v2/keys/count", Form: "value=0"}
	if answer := first.Answer(members[0].ClientURL()); !strings.HasPrefix(answer, "201") {
		t.Fatal(answer)
	}
	const clients, steps = 32, 10
	var working sync.WaitGroup
	for i := range clients {
		base := members[i%len(members)].ClientURL()
		working.Go(func() {
			for done := 0; done < steps; {
				response, err := httpcall.V2Call{Method: "GET", Path: "/v2/keys/count?quorum=true"}.Send(base)
				if err != nil {
					t.Error(err)
					return
				}
				body, _ := io.ReadAll(response.Body)
				response.Body.Close()
				var value, next int
				_, rest, _ := strings.Cut(string(body), `"value":"`)
				if _, err := fmt.Sscanf(rest, "%d", &value); err != nil {
					t.Errorf("%s: %v", body, err)
					return
				}
				next = value + 1
				swap := httpcall.V2Call{Method: "PUT", Path: "/v2/keys/count", Form: fmt.Sprintf("value=%d&prevValue=%d", next, value)}
				if answer := swap.Answer(base); strings.HasPrefix(answer, "200") {
					done++
				} else if !strings.HasPrefix(answer, "412") {
					t.Error(answer)
					return
				}
			}
		})
	}
	working.Wait()
	for _, m := range members {
		got := httpcall.V2Call{Method: "GET", Path: "/v2/keys/count?quorum=true"}.Answer(m.ClientURL())
		if !strings.Contains(got, fmt.Sprintf(`"value":"%d"`, clients*steps)) {
			t.Errorf("%s: %s", m.Name, got)
		}
	}
}

// TestV2IsRejectedInMixedCluster checks that a cluster with an etcd member rejects the v2 API with an error that names
// the member, and serves the API once that member is replaced.
func TestV2IsRejectedInMixedCluster(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, []harness.Kind{harness.Ours, harness.Real, harness.Ours})
	members := c.Running()
	ours, theirs := members[0], members[1]
	harness.MustStop(t, ours)
	ours.Flags = append(ours.Flags, "--enable-v2")
	harness.MustStart(t, ours)
	put := httpcall.V2Call{Method: "PUT", Path: "/v2/keys/a", Form: "value=1"}
	refused := put.Answer(ours.ClientURL())
	if !strings.HasPrefix(refused, "500") || !strings.Contains(refused, "is an etcd 3.7") {
		t.Errorf("a v2 write must be rejected while an etcd member exists, got: %s", refused)
	}
	if log := ours.Log(); !strings.Contains(log, "the v2 API is not served") {
		t.Errorf("the log does not say why:\n%s", ours.LogTail(20))
	}
	harness.MustStop(t, theirs)
	theirs.Kind = harness.Ours
	harness.MustStart(t, theirs)
	expect.Eventually(t, "the v2 API accepts a write", func() bool {
		return strings.HasPrefix(put.Answer(ours.ClientURL()), "20")
	})
	// etcd must refuse to start on a WAL that contains Quorate's v2 entries.
	harness.MustStop(t, theirs)
	theirs.Kind = harness.Real
	if err := theirs.Start(); err == nil {
		t.Error("etcd has opened a directory with requests that it does not know")
	} else if !strings.Contains(theirs.Log(), "changing major storage version is not supported") &&
		!strings.Contains(theirs.Log(), "Changing major storage version is not supported") {
		t.Errorf("etcd failed with an unexpected error: %s", theirs.LogTail(5))
	}
}

// TestV2UnusedKeepsTheWayBack enables the v2 API, and sends only reads and writes that cannot succeed. etcd must still
// be able to open the directory.
func TestV2UnusedKeepsTheWayBack(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours, "--enable-v2")
	if got := (httpcall.V2Call{Method: "GET", Path: "/v2/keys/"}).Answer(m.ClientURL()); !strings.HasPrefix(got, "200") {
		t.Errorf("a read: %s", got)
	}
	for _, write := range []httpcall.V2Call{
		{Method: "DELETE", Path: "/v2/keys/missing"},
		{Method: "PUT", Path: "/v2/keys/missing", Form: "value=1&prevExist=true"},
		{Method: "PUT", Path: "/v2/keys/missing", Form: "value=1&prevValue=0"},
		{Method: "DELETE", Path: "/v2/auth/users/missing"},
		{Method: "DELETE", Path: "/v2/auth/roles/missing"},
		{Method: "DELETE", Path: "/v2/keys/?recursive=true"},
		{Method: "PUT", Path: "/v2/keys/", Form: "value=1"},
	} {
		if got := write.Answer(m.ClientURL()); !strings.HasPrefix(got, "40") {
			t.Errorf("%v: %s", write, got)
		}
	}
	httpcall.ExpectStatus(t, m.ClientURL(), httpcall.V2Call{Method: "PUT", Path: "/v2/keys/large", Form: "value=" + strings.Repeat("x", 2<<20)}, "500")
	harness.MustStop(t, m)
	m.Kind, m.Flags = harness.Real, nil
	harness.MustStart(t, m)
}

// TestV2HistoryIsOutsideTheQuota overwrites one key until its history is larger than the quota.
func TestV2HistoryIsOutsideTheQuota(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours, "--enable-v2", "--quota-backend-bytes=2000000")
	var put httpcall.V2Call
	// The small values leave much of their pages unused.
	for size, count := range map[int]int{100_000: 40, 4_200: 700} {
		put = httpcall.V2Call{Method: "PUT", Path: "/v2/keys/k?noValueOnSuccess=true", Form: "value=" + strings.Repeat("x", size)}
		for range count {
			httpcall.ExpectStatus(t, m.ClientURL(), put, "20")
		}
	}
	harness.MustStop(t, m)
	harness.MustStart(t, m)
	httpcall.ExpectStatus(t, m.ClientURL(), put, "20")
	fixture.MustPut(t, m.Client(), "v3", "still accepts writes")
}

// TestV2MemberReturnsToEtcd switches one member back to etcd in a cluster that has served v2 writes. The very next v2
// write must be rejected.
func TestV2MemberReturnsToEtcd(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, clusters.Mix("QQQ").Kinds(), "--enable-v2")
	stays, leaves := c.Members[0], c.Members[2]
	c.MoveLeader(stays)
	put := httpcall.V2Call{Method: "PUT", Path: "/v2/keys/a", Form: "value=1"}
	expect.Eventually(t, "the first v2 write succeeds", func() bool {
		return strings.HasPrefix(put.Answer(stays.ClientURL()), "20")
	})
	if !strings.Contains(stays.Log(), "native-exit") {
		t.Errorf("the log does not warn that returning to etcd needs native-exit:\n%s", stays.LogTail(10))
	}
	if got := (httpcall.V2Call{Method: "GET", Path: "/v2/keys/a?quorum=true"}).Answer(leaves.ClientURL()); !strings.HasPrefix(got, "200") {
		t.Fatalf("a read at the third member: %s", got)
	}
	harness.MustStop(t, leaves)
	oursUtl(t, true, exitArgs(leaves.Dir)...)
	leaves.Kind, leaves.Flags = harness.Real, nil
	harness.MustStart(t, leaves)
	if got := put.Answer(stays.ClientURL()); !strings.Contains(got, "is an etcd 3.7") {
		t.Errorf("a v2 write must be rejected after a member returned to etcd, got: %s", got)
	}
	if _, err := leaves.Etcdctl("put", "k", "v"); err != nil {
		t.Errorf("etcd does not serve: %v", err)
	}
	// Running Quorate again, the member lacks the v2 keys, and must not serve an empty tree.
	harness.MustStop(t, leaves)
	leaves.Kind, leaves.Flags = harness.Ours, []string{"--enable-v2"}
	harness.MustStart(t, leaves)
	expect.Eventually(t, "the member rejects v2 reads", func() bool {
		return strings.Contains(httpcall.V2Call{Method: "GET", Path: "/v2/keys/a"}.Answer(leaves.ClientURL()), "only some members")
	})
}

// TestV2Snapshot restores a snapshot of a member with both kinds of keys.
func TestV2Snapshot(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours, "--enable-v2")
	for _, key := range []string{"/a/b", "/a/_c", "/d?dir=true&ttl=1000"} {
		httpcall.V2Call{Method: "PUT", Path: "/v2/keys" + key, Form: "value=1"}.Answer(m.ClientURL())
	}
	if _, err := m.Etcdctl("put", "k", "v"); err != nil {
		t.Fatal(err)
	}
	whole := httpcall.V2Call{Method: "GET", Path: "/v2/keys/?recursive=true"}
	before := whole.Answer(m.ClientURL())
	file := filepath.Join(t.TempDir(), "snapshot.db")
	if _, err := m.Etcdctl("snapshot", "save", file); err != nil {
		t.Fatal(err)
	}
	harness.MustStop(t, m)
	restored := m.Clone(harness.Ours, filepath.Join(t.TempDir(), "restored"))
	restore := exec.Command(fixture.OwnTools(t).Ours, "utl", "snapshot", "restore", file, "--data-dir", restored.Dir,
		"--name", m.Name, "--initial-cluster", m.Name+"="+m.PeerURL(), "--initial-advertise-peer-urls", m.PeerURL())
	if out, err := restore.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	t.Cleanup(func() { harness.Cleanup(t, restored) })
	harness.MustStart(t, restored)
	if after := whole.Answer(restored.ClientURL()); !v2Same(before, after) {
		t.Errorf("before:\n%s\nafter:\n%s", before, after)
	}
	if value, err := restored.Etcdctl("get", "k", "--print-value-only"); err != nil || value != "v\n" {
		t.Errorf("%q %v", value, err)
	}
}
