package monitoring

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	lockpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/observe"
)

// expectOperations compares the writes, reads and watch events of a table.
func expectOperations(t *testing.T, what string, rows map[string]observe.TopRow, want map[string][3]int64) {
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
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours)
	c, client := apicase.NewCaller(t, m), m.Client()
	defer client.Close()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	const large = 400_000
	for i := range 30 {
		fixture.MustPut(t, client, fmt.Sprint("/large/", i), strings.Repeat("v", large/30))
	}
	watch := client.Watch(c.Ctx, "/put/", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	<-watch
	all, below := observe.ViewTop(t, m, "", `,"depth":1`), observe.ViewTop(t, m, "", `,"depth":1,"prefix":"L3B1dC8="`)

	for i := range 5 {
		fixture.MustPut(t, client, fmt.Sprint("/put/a/", i), "12")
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
	chunks, err := c.KV.RangeStream(c.Ctx, &pb.RangeRequest{Key: []byte("/large/"), RangeEnd: []byte("/large0")})
	for err == nil {
		_, err = chunks.Recv()
	}
	locks := lockpb.NewLockClient(c.Conn)
	held, err := locks.Lock(c.Ctx, &lockpb.LockRequest{Name: []byte("/lock")})
	must(nil, err)
	must(locks.Unlock(c.Ctx, &lockpb.UnlockRequest{Key: held.Key}))
	must(client.Get(c.Ctx, "/put/end"))

	expectOperations(t, "below a prefix", below.Until("/put/end").Prefixes,
		map[string][3]int64{"/put/a/": {6, 2, 6}, "/put/end": {0, 1, 0}})
	fixture.MustPut(t, client, "end", "")
	sums := all.Until("end")
	expectOperations(t, "prefixes", sums.Prefixes, map[string][3]int64{"": {0, 1, 0}, "/put/": {6, 3, 6},
		"/txn/": {2, 0, 0}, "/missing/": {0, 3, 0}, "/large/": {0, 3, 0}, "/lock/": {2, 0, 0}, "end": {1, 0, 0}})
	expectOperations(t, "users", sums.Users, map[string][3]int64{"127.0.0.1": {11, 10, 6}})
	if sums.Total != sums.Users["127.0.0.1"] {
		t.Errorf("the total %v differs from the only user", sums.Total)
	}
	put, read := sums.Prefixes["/put/"], sums.Prefixes["/large/"].ReadBytes
	if put.WriteBytes != 6*8+5*2 || put.WatchBytes <= put.WriteBytes || read < 3*large || read > 3*large*101/100 ||
		sums.Prefixes["/missing/"].ReadBytes != 0 {
		t.Errorf("wrong bytes: %v", sums.Prefixes)
	}
	var slow []string
	for _, request := range sums.Slowest {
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
	fixture.MustPut(t, client, "end", strings.Repeat("v", 100))
	if sums = all.Until("end"); sums.Total.Reads != 10_100 || sums.Prefixes["/busy/"].Reads < 90 {
		t.Errorf("after a flood: total %v, busy group %v", sums.Total, sums.Prefixes["/busy/"])
	}

	stopped := make(chan error)
	go func() { stopped <- m.Stop() }()
	if ended := all.End(); ended != "etcdserver: server stopped" {
		t.Errorf("the stream ended with %q", ended)
	}
	must(nil, <-stopped)
}

// TestTopPermissions compares what root and a restricted user see, while permissions change.
func TestTopPermissions(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours, fixture.CheapBcrypt...)
	c := apicase.NewCaller(t, m)
	early := observe.ViewTop(t, m, "", "")
	c.Guarded("role grant r rw a/ a0", "role grant r r b/ b0", "role grant r w c/ c0")
	for _, anonymous := range []*observe.TopViewer{early, observe.ViewTop(t, m, "", "")} {
		if ended := anonymous.End(); ended != "etcdserver: user name is empty" {
			t.Errorf("a stream without a user ended with %q", ended)
		}
	}
	rootToken, annToken := c.Login("root", "root!"), c.Login("ann", "ann!")
	asAnn := fixture.WithToken(c.Ctx, annToken)
	c.Ctx = fixture.WithToken(c.Ctx, rootToken)
	put := func(ctx context.Context, keys ...string) {
		t.Helper()
		for _, key := range keys {
			if _, err := c.KV.Put(ctx, &pb.PutRequest{Key: []byte(key)}); err != nil {
				t.Fatal(err)
			}
		}
	}
	root, ann := observe.ViewTop(t, m, rootToken, ""), observe.ViewTop(t, m, annToken, "")
	put(asAnn, "a/1", "c/1")
	put(c.Ctx, "b/1", "secret")
	if _, err := c.KV.Range(c.Ctx, &pb.RangeRequest{Key: []byte("a/"), RangeEnd: []byte("z")}); err != nil {
		t.Fatal(err)
	}
	put(c.Ctx, "a/end")
	expectOperations(t, "root's users", root.Until("a/end").Users, map[string][3]int64{"ann": {2}, "root": {3, 1}})
	seen := ann.Until("a/end")
	expectOperations(t, "ann's prefixes", seen.Prefixes, map[string][3]int64{"a/1": {1}, "b/1": {1}, "a/end": {1}})
	expectOperations(t, "ann's users", seen.Users, map[string][3]int64{"ann": {1}, "(others)": {2}})
	var slow []string
	for _, request := range seen.Slowest {
		if key := string(request.Key); key != "a/end" {
			slow = append(slow, fmt.Sprint(key, " ", request.User, " ", request.Client != ""))
		}
	}
	slices.Sort(slow)
	if want := []string{"a/1 ann true", "b/1 (others) false"}; !slices.Equal(slow, want) ||
		seen.Total.Writes != 3 || seen.Total.Reads != 0 {
		t.Errorf("ann sees the total %v and the slow requests %q", seen.Total, slow)
	}

	// A change of permissions starts a new interval, so the marker is repeated until it is counted.
	c.Prepare("role revoke r b/ b0", "role grant r r secret")
	expect.Eventually(t, "ann sees the key that she may read now", func() bool {
		put(c.Ctx, "b/2", "secret")
		rows := ann.Next().Result.Prefixes
		if len(rows) > 0 && (len(rows) > 1 || string(rows[0].Name) != "secret") {
			t.Fatalf("ann sees %v", rows)
		}
		return len(rows) > 0
	})

	// Restricted users cannot take root's place, and a closed stream frees its own.
	for range 14 {
		if line := observe.ViewTop(t, m, annToken, "").First; line.Error.Code != 0 {
			t.Fatal(line.Error)
		}
	}
	if line := observe.ViewTop(t, m, annToken, "").First; !strings.Contains(line.Error.Message, "too many viewers") {
		t.Errorf("viewer 17 got %v", line)
	}
	late := observe.ViewTop(t, m, rootToken, "")
	if late.First.Error.Code != 0 {
		t.Errorf("root got %v", late.First.Error)
	}
	late.Body.Close()
	root.Body.Close()
	expect.Eventually(t, "there is room again", func() bool { return observe.ViewTop(t, m, annToken, "").First.Error.Code == 0 })

	c.Prepare("user delete ann")
	if ended := ann.End(); ended != "etcdserver: permission denied" {
		t.Errorf("the stream of a deleted user ended with %q", ended)
	}
}

// A learner serves serializable reads, so it reports its traffic too.
func TestTopOnLearner(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, []harness.Kind{harness.Ours}, "--strict-reconfig-check=false")
	if first := observe.ViewTop(t, c.Join(harness.Ours, true), "", "").First; first.Error.Message != "" {
		t.Errorf("the learner refuses: %s", first.Error.Message)
	}
}
