package compat

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	lockpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"

	"quorate/compat/harness"
)

// topRow is a quorate.v1.Traffic without its name.
type topRow struct {
	Writes      int64 `json:"writes,string"`
	WriteBytes  int64 `json:"write_bytes,string"`
	Reads       int64 `json:"reads,string"`
	ReadBytes   int64 `json:"read_bytes,string"`
	WatchEvents int64 `json:"watch_events,string"`
	WatchBytes  int64 `json:"watch_bytes,string"`
}

func (r topRow) plus(o topRow) topRow {
	return topRow{r.Writes + o.Writes, r.WriteBytes + o.WriteBytes, r.Reads + o.Reads, r.ReadBytes + o.ReadBytes,
		r.WatchEvents + o.WatchEvents, r.WatchBytes + o.WatchBytes}
}

type topNamedRow struct {
	Name []byte
	topRow
}

type topSlowRequest struct {
	Method, User, Client string
	Key                  []byte
}

// topLine is a line of the JSON stream of Top.
type topLine struct {
	Result struct {
		Total           topRow
		Prefixes, Users []topNamedRow
		Slowest         []topSlowRequest
	}
	Error struct {
		Code    int
		Message string
	}
}

// topSums is the sum of several reports.
type topSums struct {
	total           topRow
	prefixes, users map[string]topRow
	slowest         []topSlowRequest
}

// topViewer reads the reports of one member.
type topViewer struct {
	t     *testing.T
	body  io.Closer
	lines *json.Decoder
	first topLine
}

// postExplorer calls a method of quorate.v1 through the JSON gateway.
func postExplorer(t *testing.T, m *harness.Member, method, token, body string) *http.Response {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*harness.StartTimeout)
	t.Cleanup(cancel)
	request, err := http.NewRequestWithContext(ctx, "POST", m.ClientURL()+"/quorate/v1/"+method, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	if token != "" {
		request.Header.Set("Authorization", token)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	return response
}

// viewTop returns after the first line, so the member counts everything that happens later.
func viewTop(t *testing.T, m *harness.Member, token, fields string) *topViewer {
	t.Helper()
	body := postExplorer(t, m, "top", token, `{"interval_ms":1`+fields+`}`).Body
	v := &topViewer{t: t, body: body, lines: json.NewDecoder(body)}
	v.first = v.next()
	return v
}

func (v *topViewer) next() (line topLine) {
	v.t.Helper()
	if err := v.lines.Decode(&line); err != nil {
		v.t.Fatal(err)
	}
	return line
}

// until sums the reports up to the one that counts the key marker. The marker's duration may be in the next report.
func (v *topViewer) until(marker string) topSums {
	v.t.Helper()
	sums := topSums{prefixes: map[string]topRow{}, users: map[string]topRow{}}
	for sums.prefixes[marker] == (topRow{}) {
		line := v.next()
		if line.Error.Code != 0 {
			v.t.Fatal(line.Error)
		}
		sums.total = sums.total.plus(line.Result.Total)
		sums.slowest = append(sums.slowest, line.Result.Slowest...)
		for _, row := range line.Result.Prefixes {
			sums.prefixes[string(row.Name)] = sums.prefixes[string(row.Name)].plus(row.topRow)
		}
		for _, row := range line.Result.Users {
			sums.users[string(row.Name)] = sums.users[string(row.Name)].plus(row.topRow)
		}
	}
	return sums
}

// end returns the error that ends the stream.
func (v *topViewer) end() string {
	v.t.Helper()
	line := v.first
	for line.Error.Code == 0 {
		line = v.next()
	}
	return line.Error.Message
}

// expectOperations compares the writes, reads and watch events of a table.
func expectOperations(t *testing.T, what string, rows map[string]topRow, want map[string][3]int64) {
	t.Helper()
	got := map[string][3]int64{}
	for name, row := range rows {
		got[name] = [3]int64{row.Writes, row.Reads, row.WatchEvents}
	}
	if !maps.Equal(got, want) {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

// TestTopCounts sends every kind of counted request, and expects the exact numbers.
func TestTopCounts(t *testing.T) {
	t.Parallel()
	m := harness.Launch(t, harness.Ours)
	c, client := caller(t, m), m.Client()
	defer client.Close()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	const large = 400_000
	for i := range 30 {
		mustPut(t, client, fmt.Sprint("/large/", i), strings.Repeat("v", large/30))
	}
	watch := client.Watch(c.Ctx, "/put/", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	<-watch
	all, below := viewTop(t, m, "", `,"depth":1`), viewTop(t, m, "", `,"depth":1,"prefix":"L3B1dC8="`)

	for i := range 5 {
		mustPut(t, client, fmt.Sprint("/put/a/", i), "12")
	}
	must(client.Delete(c.Ctx, "/put/a/0"))
	for events := 0; events < 6; {
		events += len((<-watch).Events)
	}
	must(client.Get(c.Ctx, "/put/a/1"))
	must(client.Get(c.Ctx, "", clientv3.WithPrefix(), clientv3.WithCountOnly()))
	if _, err := client.Put(c.Ctx, "/failed/", "", clientv3.WithLease(7)); err == nil {
		t.Fatal("a put with an unknown lease succeeded")
	}
	never, list := clientv3.Compare(clientv3.Version("/compared/"), ">", 0), clientv3.OpGet("/large/", clientv3.WithPrefix())
	skipped, missing := clientv3.OpGet("/skipped/"), clientv3.OpGet("/missing/")
	nested := clientv3.OpTxn(nil, []clientv3.Op{clientv3.OpPut("/txn/2", ""), list}, []clientv3.Op{skipped})
	must(client.Txn(c.Ctx).If(never).Then(skipped).Else(clientv3.OpDelete("/txn/1"), missing, nested).Commit())
	must(client.Txn(c.Ctx).If(never).Then(skipped).Else(missing, list).Commit())
	must(client.Txn(c.Ctx).Then(missing, clientv3.OpGet("/put/a/1")).Else(skipped).Commit())
	chunks, err := c.KV.RangeStream(c.Ctx, &pb.RangeRequest{Key: b("/large/"), RangeEnd: b("/large0")})
	for err == nil {
		_, err = chunks.Recv()
	}
	locks := lockpb.NewLockClient(c.Conn)
	held, err := locks.Lock(c.Ctx, &lockpb.LockRequest{Name: b("/lock")})
	must(nil, err)
	must(locks.Unlock(c.Ctx, &lockpb.UnlockRequest{Key: held.Key}))
	must(client.Get(c.Ctx, "/put/end"))

	expectOperations(t, "below a prefix", below.until("/put/end").prefixes,
		map[string][3]int64{"/put/a/": {6, 2, 6}, "/put/end": {0, 1, 0}})
	mustPut(t, client, "end", "")
	sums := all.until("end")
	expectOperations(t, "prefixes", sums.prefixes, map[string][3]int64{"": {0, 1, 0}, "/put/": {6, 3, 6},
		"/txn/": {2, 0, 0}, "/missing/": {0, 3, 0}, "/large/": {0, 3, 0}, "/lock/": {2, 0, 0}, "end": {1, 0, 0}})
	expectOperations(t, "users", sums.users, map[string][3]int64{"127.0.0.1": {11, 10, 6}})
	if sums.total != sums.users["127.0.0.1"] {
		t.Errorf("the total %v differs from the only user", sums.total)
	}
	put, read := sums.prefixes["/put/"], sums.prefixes["/large/"].ReadBytes
	if put.WriteBytes != 6*8+5*2 || put.WatchBytes <= put.WriteBytes || read < 3*large || read > 3*large*101/100 ||
		sums.prefixes["/missing/"].ReadBytes != 0 {
		t.Errorf("wrong bytes: %v", sums.prefixes)
	}
	var slow []string
	for _, request := range sums.slowest {
		slow = append(slow, request.Method+" "+string(request.Key))
	}
	for request, isListed := range map[string]bool{"Put /put/a/3": true, "Put /failed/": true, "Txn /compared/": true,
		"Unlock ": true, "Lock ": false} {
		if slices.Contains(slow, request) != isListed {
			t.Errorf("%q listed among the slowest: want %v in %q", request, isListed, slow)
		}
	}

	// A flood of groups leaves the total exact, and the busy group in the table.
	for round := range 100 {
		ops := []clientv3.Op{clientv3.OpGet("/busy/")}
		for i := range 100 {
			ops = append(ops, clientv3.OpGet(fmt.Sprint(round, "-", i)))
		}
		must(client.Txn(c.Ctx).Then(ops...).Commit())
	}
	mustPut(t, client, "end", strings.Repeat("v", 100))
	if sums = all.until("end"); sums.total.Reads != 10_100 || sums.prefixes["/busy/"].Reads < 90 {
		t.Errorf("after a flood: total %v, busy group %v", sums.total, sums.prefixes["/busy/"])
	}

	stopped := make(chan error)
	go func() { stopped <- m.Stop() }()
	if ended := all.end(); ended != "etcdserver: server stopped" {
		t.Errorf("the stream ended with %q", ended)
	}
	must(nil, <-stopped)
}

// TestTopPermissions compares what root and a restricted user see, while permissions change.
func TestTopPermissions(t *testing.T) {
	t.Parallel()
	m := harness.Launch(t, harness.Ours, cheap...)
	c := caller(t, m)
	early := viewTop(t, m, "", "")
	c.Guarded("role grant r rw a/ a0", "role grant r r b/ b0", "role grant r w c/ c0")
	for _, anonymous := range []*topViewer{early, viewTop(t, m, "", "")} {
		if ended := anonymous.end(); ended != "etcdserver: user name is empty" {
			t.Errorf("a stream without a user ended with %q", ended)
		}
	}
	rootToken, annToken := c.Login("root", "root!"), c.Login("ann", "ann!")
	asAnn := withToken(c.Ctx, annToken)
	c.Ctx = withToken(c.Ctx, rootToken)
	put := func(ctx context.Context, keys ...string) {
		t.Helper()
		for _, key := range keys {
			if _, err := c.KV.Put(ctx, &pb.PutRequest{Key: b(key)}); err != nil {
				t.Fatal(err)
			}
		}
	}
	root, ann := viewTop(t, m, rootToken, ""), viewTop(t, m, annToken, "")
	put(asAnn, "a/1", "c/1")
	put(c.Ctx, "b/1", "secret")
	if _, err := c.KV.Range(c.Ctx, &pb.RangeRequest{Key: b("a/"), RangeEnd: b("z")}); err != nil {
		t.Fatal(err)
	}
	put(c.Ctx, "a/end")
	expectOperations(t, "root's users", root.until("a/end").users, map[string][3]int64{"ann": {2}, "root": {3, 1}})
	seen := ann.until("a/end")
	expectOperations(t, "ann's prefixes", seen.prefixes, map[string][3]int64{"a/1": {1}, "b/1": {1}, "a/end": {1}})
	expectOperations(t, "ann's users", seen.users, map[string][3]int64{"ann": {1}, "(others)": {2}})
	var slow []string
	for _, request := range seen.slowest {
		if key := string(request.Key); key != "a/end" {
			slow = append(slow, fmt.Sprint(key, " ", request.User, " ", request.Client != ""))
		}
	}
	slices.Sort(slow)
	if want := []string{"a/1 ann true", "b/1 (others) false"}; !slices.Equal(slow, want) ||
		seen.total.Writes != 3 || seen.total.Reads != 0 {
		t.Errorf("ann sees the total %v and the slow requests %q", seen.total, slow)
	}

	// A change of permissions starts a new interval, so the marker is repeated until it is counted.
	c.Prepare("role revoke r b/ b0", "role grant r r secret")
	eventually(t, "ann sees the key that she may read now", func() bool {
		put(c.Ctx, "b/2", "secret")
		rows := ann.next().Result.Prefixes
		if len(rows) > 0 && (len(rows) > 1 || string(rows[0].Name) != "secret") {
			t.Fatalf("ann sees %v", rows)
		}
		return len(rows) > 0
	})

	// Restricted users cannot take root's place, and a closed stream frees its own.
	for range 14 {
		if line := viewTop(t, m, annToken, "").first; line.Error.Code != 0 {
			t.Fatal(line.Error)
		}
	}
	if line := viewTop(t, m, annToken, "").first; !strings.Contains(line.Error.Message, "too many viewers") {
		t.Errorf("viewer 17 got %v", line)
	}
	late := viewTop(t, m, rootToken, "")
	if late.first.Error.Code != 0 {
		t.Errorf("root got %v", late.first.Error)
	}
	late.body.Close()
	root.body.Close()
	eventually(t, "there is room again", func() bool { return viewTop(t, m, annToken, "").first.Error.Code == 0 })

	c.Prepare("user delete ann")
	if ended := ann.end(); ended != "etcdserver: permission denied" {
		t.Errorf("the stream of a deleted user ended with %q", ended)
	}
}

// A learner serves serializable reads, so it reports its traffic too.
func TestTopOnLearner(t *testing.T) {
	t.Parallel()
	c := harness.LaunchCluster(t, false, []harness.Kind{harness.Ours}, "--strict-reconfig-check=false")
	if first := viewTop(t, c.Join(harness.Ours, true), "", "").first; first.Error.Message != "" {
		t.Errorf("the learner refuses: %s", first.Error.Message)
	}
}
