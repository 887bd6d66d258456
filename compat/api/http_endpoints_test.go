package api

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/httpcall"
	"quorate/compat/internal/observe"
)

// TestHTTPPathsMatchEtcd compares every HTTP path with profiling enabled: which paths exist, for which methods, and
// with which headers.
func TestHTTPPathsMatchEtcd(t *testing.T) {
	harness.Parallel(t)
	httpPorts := [2]int{harness.FreePort(), harness.FreePort()}
	kinds := []harness.Kind{harness.Real, harness.Ours}
	plain := [2]*harness.Member{}
	for _, kind := range kinds {
		plain[kind] = harness.Prepare(t, kind, "--enable-pprof",
			fmt.Sprintf("--listen-client-http-urls=http://127.0.0.1:%d", httpPorts[kind]))
	}
	debug := [2]*harness.Member{}
	for _, kind := range kinds {
		debug[kind] = harness.Prepare(t, kind, "--log-level=debug")
	}
	bodies := []string{"/", "/debug/pprof", "/debug/pprof/nonsense", "/config/local/log", "/config", "/v2/keys",
		"/health", "/health?serializable=true", "/livez?verbose", "/readyz?verbose", "/readyz/non_learner", "/version"}
	heads := []string{"/metrics", "/debug/vars", "/debug", "/debug/", "/debug/pprof/", "/debug/pprof/cmdline",
		"/debug/pprof/symbol", "/debug/pprof/profile?seconds=1", "/readyz/disk/x", "/v2/stats/self", "/members",
		"/raft", "/debug/pprofx", "/favicon.ico"}
	out := fixture.Both(func(kind harness.Kind) string {
		var lines []string
		say := func(format string, args ...any) { lines = append(lines, fmt.Sprintf(format, args...)) }
		for at, m := range []*harness.Member{plain[kind], debug[kind]} {
			if err := m.Start(); err != nil {
				return err.Error()
			}
			base := m.ClientURL()
			if at == 0 {
				base = fmt.Sprintf("http://127.0.0.1:%d", httpPorts[kind])
			}
			for range 1000 { // etcd reports storage version 3.5 until it has recorded its own
				version := string(httpcall.Ask("GET", base+"/version").Body)
				if strings.Contains(version, `"storage":"3`) && !strings.Contains(version, `"storage":"3.5`) {
					break
				}
				time.Sleep(10 * time.Millisecond)
			}
			for _, path := range bodies {
				one := httpcall.Ask("GET", base+path)
				say("%d GET %s: %s %q", at, path, one.Head(), apicase.WithoutV2Hint(one.Sorted()))
			}
			for _, path := range heads {
				say("%d GET %s: %s", at, path, httpcall.Ask("GET", base+path).Head())
			}
			for _, method := range []string{"POST", "PUT", "DELETE", "OPTIONS"} {
				for _, path := range []string{"/debug/vars", "/debug/pprof/cmdline", "/debug/pprof/nonsense",
					"/health", "/nonsense", "/metrics"} {
					say("%d %s %s: %s", at, method, path, httpcall.Ask(method, base+path).Head())
				}
			}
			words := strings.Split(string(httpcall.Ask("GET", base+"/debug/pprof/cmdline").Body), "\x00")
			say("%d words of the command line: %d, as the flags: %v", at, len(words),
				slices.Equal(words[1:], m.Args()))
		}
		return expect.JoinLines(lines)
	})
	if out[0] != out[1] {
		t.Errorf("answers differ\n%s", expect.SideBySide(out[0], out[1]))
	}
	// Profiles that only a Go process has must return 501 with an explanation.
	for _, name := range []string{"block", "mutex", "trace"} {
		one := httpcall.Ask("GET", debug[harness.Ours].ClientURL()+"/debug/pprof/"+name)
		if !strings.HasPrefix(one.Status, "501") || len(one.Body) == 0 {
			t.Errorf("%s: %s %q", name, one.Head(), one.Body)
		}
	}
	threads := string(httpcall.Ask("GET", debug[harness.Ours].ClientURL()+"/debug/pprof/goroutine?debug=1").Body)
	for _, name := range []string{": pump-0\n", ": log\n", ": apply\n", ": executor-0\n"} {
		if !strings.Contains(threads, name) {
			t.Errorf("no thread %q in\n%s", name, threads)
		}
	}
}

// TestPprofReadsProfiles takes profiles of a member under load, and reads them with `go tool pprof`.
func TestPprofReadsProfiles(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours, "--enable-pprof")
	client := m.Client()
	t.Cleanup(func() { client.Close() })
	ctx, stop := context.WithCancel(context.Background())
	var load sync.WaitGroup
	t.Cleanup(func() { stop(); load.Wait() })
	for i := range 16 {
		load.Go(func() {
			// Write new keys, so that a sampling heap profile sees allocations of the index.
			for n := 0; ctx.Err() == nil; n++ {
				var puts []clientv3.Op
				for k := range 100 {
					puts = append(puts, clientv3.OpPut(fmt.Sprintf("k%d-%d-%d", i, n, k), "v"))
				}
				_, _ = client.Txn(ctx).Then(puts...).Commit()
			}
		})
	}
	// A thread does not appear in the samples until it has used enough CPU time.
	sees := func(profile []byte, file string, all ...string) (top string, missing []string) {
		if err := os.WriteFile(file, profile, 0o600); err != nil {
			t.Fatal(err)
		}
		for _, show := range [][]string{{"-top", "-nodecount=100000"}, {"-tags"}} {
			out, err := exec.Command("go", append(append([]string{"tool", "pprof"}, show...), file)...).CombinedOutput()
			if err != nil {
				t.Fatalf("%v\n%s\n%.2000s", err, out, profile)
			}
			top += string(out)
		}
		return top, slices.DeleteFunc(all, func(want string) bool { return strings.Contains(top, want) })
	}
	var first, second httpcall.Result
	var both sync.WaitGroup
	both.Go(func() { first = httpcall.Ask("GET", m.ClientURL()+"/debug/pprof/profile?seconds=3") })
	time.Sleep(500 * time.Millisecond)
	both.Go(func() { second = httpcall.Ask("GET", m.ClientURL()+"/debug/pprof/profile?seconds=3") })
	both.Wait()
	if !strings.HasPrefix(second.Status, "500") ||
		string(second.Body) != "Could not enable CPU profiling: cpu profiling already in use\n" {
		harness.Timing(t).Errorf("a second profile meanwhile: %s %q", second.Head(), second.Body)
	}
	file := filepath.Join(t.TempDir(), "cpu.pb.gz")
	for seconds := 5; ; seconds *= 2 {
		top, missing := sees(first.Body, file, "Type: cpu", "member::threads::pump", "store::", "node::", " pump", " executor-")
		if len(missing) == 0 {
			break
		}
		if seconds > 20 {
			t.Errorf("%q are not in\n%.2000s", missing, top)
			break
		}
		first = httpcall.Ask("GET", fmt.Sprintf("%s/debug/pprof/profile?seconds=%d", m.ClientURL(), seconds))
	}
	threads := httpcall.Ask("GET", m.ClientURL()+"/debug/pprof/goroutine")
	if top, missing := sees(threads.Body, file, "Type: goroutine", " apply\n"); len(missing) > 0 {
		t.Errorf("%q are not in\n%.2000s", missing, top)
	}
	for name, shown := range map[string]string{"heap": "inuse_space", "allocs": "alloc_space"} {
		heap := httpcall.Ask("GET", m.ClientURL()+"/debug/pprof/"+name)
		if os.Getenv("COMPAT_DIST") == "" {
			// Only the published binary has an allocator that supports heap profiles. Other builds say how to get it.
			if !strings.HasPrefix(heap.Status, "501") || !strings.Contains(string(heap.Body), "cargo xtask dist") {
				t.Errorf("%s without that allocator: %s %s", name, heap.Head(), heap.Body)
			}
			continue
		}
		if err := os.WriteFile(file, heap.Body, 0o600); err != nil {
			t.Fatal(err)
		}
		top, err := exec.Command("go", "tool", "pprof", "-top", "-cum", "-nodecount=100000", file).CombinedOutput()
		if err != nil {
			t.Fatalf("%v\n%s\n%s", err, top, heap.Head())
		}
		for _, want := range []string{"Type: " + shown, "store::", "storage::"} {
			if !strings.Contains(string(top), want) {
				t.Errorf("%s: %q is not in\n%s", name, want, top)
			}
		}
		if strings.Contains(string(top), "_rjem_") || strings.Contains(string(top), "do_rallocx") {
			t.Errorf("%s: the profile contains the allocator's own functions\n%.2000s", name, top)
		}
	}
	var picture httpcall.Result
	for seconds := 1; seconds < 20 && !strings.Contains(string(picture.Body), "pump"); seconds *= 4 {
		picture = httpcall.Ask("GET", fmt.Sprintf("%s/debug/pprof/flamegraph?seconds=%d", m.ClientURL(), seconds))
	}
	if picture.Header.Get("Content-Type") != "image/svg+xml" || !strings.Contains(string(picture.Body), "pump") {
		t.Errorf("flame graph: %s %.300s", picture.Head(), picture.Body)
	}
}

// probe queries all health endpoints of one member.
func probe(m *harness.Member) string {
	var lines []string
	for _, path := range []string{"/health", "/health?serializable=true", "/health?exclude=NOSPACE",
		"/health?exclude=CORRUPT", "/health?exclude=NOSPACE&exclude=CORRUPT", "/livez", "/livez?verbose", "/readyz",
		"/readyz?verbose", "/readyz?exclude=data_corruption", "/readyz?exclude=linearizable_read&verbose",
		"/readyz/data_corruption", "/readyz/serializable_read", "/readyz/non_learner"} {
		one := httpcall.Ask("GET", m.ClientURL()+path)
		lines = append(lines, fmt.Sprintf("%s: %s %q", path, one.Head(), one.Sorted()))
	}
	return expect.JoinLines(lines)
}

func init() {
	register("health",
		apicase.Case{Name: "alarms", Run: func(c *apicase.C) {
			for _, alarms := range [][]pb.AlarmType{{pb.AlarmType_NOSPACE}, {pb.AlarmType_CORRUPT},
				{pb.AlarmType_NOSPACE, pb.AlarmType_CORRUPT}} {
				for _, action := range []pb.AlarmRequest_AlarmAction{pb.AlarmRequest_ACTIVATE, pb.AlarmRequest_DEACTIVATE} {
					for _, alarm := range alarms {
						_, err := c.Maint.Alarm(c.Ctx, &pb.AlarmRequest{Action: action, MemberID: c.Self, Alarm: alarm})
						c.Must(err)
					}
					text := probe(c.M)
					if len(alarms) == 2 { // the order of two alarms is unspecified
						text = strings.NewReplacer("ALARM NOSPACE", "ALARM", "ALARM CORRUPT", "ALARM").Replace(text)
					}
					c.Log("%v %v\n%s", action, alarms, text)
				}
			}
		}},
		apicase.Case{Name: "another member's alarm", Run: func(c *apicase.C) {
			_, err := c.Maint.Alarm(c.Ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: 5,
				Alarm: pb.AlarmType_CORRUPT})
			c.Must(err)
			c.Log("%s", probe(c.M))
		}},
	)
}

// TestHealthByRoleAndQuorum compares the health responses of a follower, of a learner, and of the member that remains
// when the others are down.
func TestHealthByRoleAndQuorum(t *testing.T) {
	harness.Parallel(t)
	clusters := [2]*harness.Cluster{}
	for _, kind := range []harness.Kind{harness.Real, harness.Ours} {
		clusters[kind] = harness.NewCluster(t, false, []harness.Kind{kind, kind})
	}
	out := fixture.Both(func(kind harness.Kind) string {
		c := clusters[kind]
		for _, err := range startAll(c.Members) {
			if err != nil {
				return err.Error()
			}
		}
		learner := c.Join(kind, true)
		var lines []string
		say := func(what string, m *harness.Member) { lines = append(lines, what+"\n"+probe(m)) }
		leader := c.WaitLeader(c.Members[:2]...)
		follower := c.Members[0]
		if follower == leader {
			follower = c.Members[1]
		}
		say("a follower", follower)
		say("a learner", learner)
		lines = append(lines, raftVariables(leader), raftVariables(follower))
		follower.Kill()
		for deadline := time.Now().Add(10 * time.Second); time.Now().Before(deadline); {
			if status, err := leader.Status(); err == nil && status.Leader == 0 {
				break
			}
			time.Sleep(10 * time.Millisecond)
		}
		one := httpcall.Ask("GET", leader.ClientURL()+"/health")
		lines = append(lines, fmt.Sprintf("alone: %s %q", one.Head(), one.Body))
		for _, path := range []string{"/health?serializable=true", "/livez?verbose",
			"/readyz?exclude=linearizable_read", "/readyz"} {
			one := httpcall.Ask("GET", leader.ClientURL()+path)
			lines = append(lines, fmt.Sprintf("alone %s: %s %q", path, one.Head(), one.Sorted()))
		}
		return expect.JoinLines(lines)
	})
	if out[0] != out[1] {
		t.Errorf("answers differ\n%s", expect.SideBySide(out[0], out[1]))
	} else if testing.Verbose() {
		t.Logf("\n%s", out[0])
	}
}

func startAll(members []*harness.Member) []error {
	errs := make([]error, len(members))
	var wg sync.WaitGroup
	for i, m := range members {
		wg.Go(func() { errs[i] = m.Start() })
	}
	wg.Wait()
	return errs
}

// raftVariables lists the variables in /debug/vars, with the raft status that they report.
func raftVariables(m *harness.Member) string {
	one := httpcall.Ask("GET", m.ClientURL()+"/debug/vars")
	var all map[string]any
	if err := json.Unmarshal(one.Body, &all); err != nil {
		return err.Error()
	}
	raft, ok := all["raft.status"].(map[string]any)
	if !ok {
		return "no raft.status"
	}
	status, err := m.Status()
	if err != nil {
		return err.Error()
	}
	id, lead := fmt.Sprintf("%x", status.Header.MemberId), fmt.Sprintf("%x", status.Leader)
	text := fmt.Sprint(sortedKeys(all), sortedKeys(raft), raft["raftState"], " id ", raft["id"] == id, " lead ",
		raft["lead"] == lead, " vote ", raft["vote"] != "0", " transferee ", raft["leadtransferee"])
	progress, _ := raft["progress"].(map[string]any)
	for _, one := range progress {
		text += fmt.Sprint(" ", sortedKeys(one.(map[string]any)), one.(map[string]any)["state"])
	}
	return text
}

func sortedKeys(m map[string]any) []string {
	var names []string
	for name := range m {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

// TestLockServesManyWaitersInOrder lets many clients wait for one lock. Every client must get the lock, in order.
func TestLockServesManyWaitersInOrder(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours)
	client := m.Client()
	t.Cleanup(func() { client.Close() })
	crowd(t, m, client, 300)
}

func crowd(t *testing.T, m *harness.Member, client *clientv3.Client, count int) {
	conn, err := m.Dial()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	c := &apicase.C{M: m, Ctx: context.Background(), Conn: conn, KV: pb.NewKVClient(conn), Lease: pb.NewLeaseClient(conn)}
	var outs []chan apicase.CallResult
	for i := range int64(count) {
		c.Grants(i + 1)
		outs = append(outs, c.Lock(c.Ctx, "l", i+1))
	}
	for deadline := time.Now().Add(30 * time.Second); ; time.Sleep(10 * time.Millisecond) {
		p, err := client.Get(c.Ctx, "l/", clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err == nil && p.Count == int64(count) {
			break
		}
		if time.Now().After(deadline) {
			t.Fatalf("not all clients are waiting for the lock: %v %v", p, err)
		}
	}
	told := observe.Scrape(m)["etcd_debugging_mvcc_events_total"]
	line, err := client.Get(c.Ctx, "l/", clientv3.WithPrefix(),
		clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortAscend))
	if err != nil {
		t.Fatal(err)
	}
	for _, kv := range line.Kvs {
		s := <-outs[kv.Lease-1]
		if s.Err != nil {
			t.Fatal(s.Err)
		}
		if _, err := client.Delete(c.Ctx, string(kv.Key)); err != nil {
			t.Fatal(err)
		}
	}
	// Each release must wake only the next waiter. Waking all waiters would send about count times as many events.
	if told = observe.Scrape(m)["etcd_debugging_mvcc_events_total"] - told; told != float64(count-1) {
		t.Errorf("%d waiters were woken %.0f times", count, told)
	}
}
