package monitoring

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/observe"
	"quorate/compat/internal/testcert"
)

// recalls waits until a command shows recent trouble of this kind that contains all parts.
func (d *doctorCase) recalls(command, kind string, parts ...string) (report doctorReport) {
	d.t.Helper()
	expect.Eventually(d.t, fmt.Sprint(command, " recalls ", kind, parts), func() bool {
		report = d.report(strings.Fields(command)...)
		return slices.ContainsFunc(report.recent, func(f finding[string]) bool {
			return f.Kind == kind && expect.ContainsAll(fmt.Sprint(f), parts)
		})
	})
	return report
}

// TestANewClusterHasNoRecentTrouble starts the last founder only after the others have begun to wait for it.
func TestANewClusterHasNoRecentTrouble(t *testing.T) {
	harness.Parallel(t)
	for flag, waiting := range map[string]string{"--auto-join": "waiting to found", "--auto-join=false": "prober detected"} {
		t.Run(flag, func(t *testing.T) {
			harness.Parallel(t)
			d := &doctorCase{t: t, kind: harness.Ours}
			d.prepareQuietly(3, flag, "--election-timeout=1000")
			for _, m := range d.Members[:2] {
				d.must(m.Spawn())
			}
			expect.Eventually(t, "m1 warns that it waits", func() bool {
				return slices.ContainsFunc(strings.Split(d.Members[0].LastLog(), "\n"), func(line string) bool {
					return expect.ContainsAll(line, []string{`"warn"`, waiting})
				})
			})
			d.Start(d.Members[2])
			d.awaitHealth()
			d.hasNoRecentTrouble()
		})
	}
}

// prepareQuietly leaves out the variable for etcd, about which a Quorate member warns.
func (d *doctorCase) prepareQuietly(size int, flags ...string) {
	d.prepare(size, flags...)
	for _, m := range d.Members {
		fixture.RunAfter(d.t, m, "unset ETCD_VERIFY")
	}
}

// hasNoRecentTrouble requires that doctor has read all records, and gives no advice about them.
func (d *doctorCase) hasNoRecentTrouble() {
	d.t.Helper()
	var report doctorReport
	expect.Eventually(d.t, "doctor sees all records", func() bool {
		report = d.report("doctor")
		return report.hasPassed("recent-trouble") || len(report.recent) > 0
	})
	for _, f := range report.recent {
		// A busy machine does delay processes, heartbeats and probes.
		isSlow := f.Kind == "recent-slowness" || strings.Contains(f.Summary, "or stalls") || strings.Contains(f.Summary, "CPU time")
		harness.TimingIf(d.t, isSlow).Errorf("a healthy cluster has recent trouble: %v", f)
	}
}

// TestDoctorRecallsAWatcherLeak opens watchers on one stream, and cancels none.
func TestDoctorRecallsAWatcherLeak(t *testing.T) {
	harness.Parallel(t)
	d := &doctorCase{t: t, kind: harness.Ours}
	d.prepareQuietly(1)
	d.start()
	d.hasNoRecentTrouble()
	stream := expect.ResultOf(pb.NewWatchClient(d.Client().ActiveConnection()).Watch(t.Context()))(t)
	create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("key")}}
	for range 100 {
		for range 100 {
			d.must(stream.Send(&pb.WatchRequest{RequestUnion: create}))
		}
		for range 100 {
			expect.Succeeds(t)(stream.Recv())
		}
	}
	d.recalls("doctor", "recent-rejection", "very many watchers", "watchers=10000", "remote-addr=127.")
}

// TestDoctorNamesAClientThatLeaksConnections fills the client port of a member, so that doctor cannot ask there.
func TestDoctorNamesAClientThatLeaksConnections(t *testing.T) {
	harness.Parallel(t)
	const limit = 400
	d := &doctorCase{t: t, kind: harness.Ours}
	d.prepare(3, "--election-timeout=1000")
	fixture.RunAfter(t, d.Members[2], fmt.Sprint("ulimit -n ", limit))
	m := d.start()
	leaker := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 9)}}
	for range limit {
		conn := expect.ResultOf(leaker.Dial("tcp", m.Endpoint()))(t)
		defer conn.Close()
		expect.Succeeds(t)(conn.Write([]byte("GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n")))
	}
	d.flags = append(d.flags, "--command-timeout=3s")
	d.finds("unreachable", "m3", "Possible cause")
	d.recalls("doctor", "recent-warning", "m3 logged: connection limit reached", "busiest-client=127.0.0.9")
}

// TestDoctorRecallsAPause takes the CPU away from a member, and runs doctor afterwards.
func TestDoctorRecallsAPause(t *testing.T) {
	harness.Parallel(t)
	d := &doctorCase{t: t, kind: harness.Ours}
	d.prepare(1)
	m := d.start()
	// A pause in the middle of the member's work is not noticed, so there may have to be another.
	expect.Eventually(t, "the member notices a pause", func() bool {
		d.must(syscall.Kill(m.Pid(), syscall.SIGSTOP))
		time.Sleep(time.Second)
		d.must(syscall.Kill(m.Pid(), syscall.SIGCONT))
		fixture.MustPut(t, d.Client(), "key", "value")
		return strings.Contains(m.LastLog(), "no CPU time")
	})
	d.recalls("doctor", "recent-warning", "m1 logged: the process was paused or got no CPU time", "delay=", "CPU limit")
}

// TestDoctorRecallsADiskStall runs doctor only after the stall has ended.
func TestDoctorRecallsADiskStall(t *testing.T) {
	harness.Parallel(t)
	for kind, evidence := range map[harness.Kind]string{harness.Ours: "of the log took", harness.Real: "log syncs took over"} {
		t.Run(kind.String(), func(t *testing.T) {
			harness.Parallel(t)
			d := &doctorCase{t: t, kind: kind}
			d.prepare(1)
			disk := d.attachDisk(d.Members[0])
			d.start()
			d.must(disk.SetSyncTime(1200 * time.Millisecond))
			fixture.MustPut(t, d.Client(), "key", "value")
			d.must(disk.SetSyncTime(0))
			d.awaitHealth()
			d.recalls("cluster status", "recent-disk", "disk of m1 has had stalls", evidence)
			if text := d.printed("has had stalls", "doctor"); strings.Contains(text, "Nothing needs action") {
				t.Errorf("doctor calls the cluster healthy:\n%s", text)
			}
		})
	}
}

// TestDoctorShowsWhyPeersRejectAMember restarts a member with a certificate of another CA, and asks both sides.
func TestDoctorShowsWhyPeersRejectAMember(t *testing.T) {
	harness.Parallel(t)
	d := &doctorCase{t: t, kind: harness.Ours}
	s := testcert.NewDir(t)
	s.Issue("foreign", s.Authority("another CA", nil), nil)
	d.prepare(3, "--election-timeout=1000", "--log-level=error")
	testcert.Secure(d.Cluster, "--peer-cert-file="+s.Path("good.pem"), "--peer-key-file="+s.Path("good-key.pem"),
		"--peer-trusted-ca-file="+s.Path("ca.pem"), "--peer-client-cert-auth")
	m := d.start()
	harness.MustStop(t, m)
	m.Flags = append(m.Flags, "--peer-cert-file="+s.Path("foreign.pem"), "--peer-key-file="+s.Path("foreign-key.pem"))
	d.must(m.Spawn())
	d.flags = append(d.flags, "--command-timeout=3s")
	d.finds("unreachable", "Possible cause", "certificate")
	d.recalls("doctor", "recent-link", "to m3 have failed: the TLS handshake failed")

	socket := m.Dir + "/member/local.sock"
	d.flags[0] = "--endpoints=unix:" + socket
	d.recalls("doctor", "recent-link", "from m3", "the TLS handshake failed")
	if mode := expect.ResultOf(os.Stat(socket))(t).Mode().Perm(); mode != 0o600 {
		t.Errorf("the socket has the mode %o", mode)
	}
}

// TestDoctorRecallsLateClients uses a compacted revision, a lease that does not exist, and a path of etcd 3.2.
func TestDoctorRecallsLateClients(t *testing.T) {
	harness.Parallel(t)
	d := &doctorCase{t: t, kind: harness.Ours}
	d.prepare(1)
	d.start()
	client := d.Client()
	fixture.MustPut(t, client, "key", "old")
	revision := expect.ResultOf(client.Put(t.Context(), "key", "new"))(t).Header.Revision
	expect.Succeeds(t)(client.Compact(t.Context(), revision))
	if response := <-client.Watch(t.Context(), "key", clientv3.WithRev(revision-1)); response.CompactRevision != revision {
		t.Fatalf("the watch is not cancelled: %v", response)
	}
	if _, err := client.Put(t.Context(), "leased", "", clientv3.WithLease(1)); err == nil {
		t.Fatal("the put succeeds")
	}
	if _, err := client.KeepAliveOnce(t.Context(), 0xabc); err == nil {
		t.Fatal("the renewal succeeds")
	}
	expect.ResultOf(http.Post(d.Members[0].ClientURL()+"/v3alpha/kv/range", "", nil))(t).Body.Close()
	d.recalls("doctor", "recent-rejection", "renewal of a lease", "lease-id=0000000000000abc")
	d.recalls("doctor", "recent-rejection", "/v3alpha", "remote-addr")
	d.recalls("doctor", "recent-rejection", "compacted revision", "remote-addr")
	d.recalls("doctor", "recent-rejection", "lease that has ended", "key=leased")
}

// TestDoctorRecallsABlockedLock lets each kind of contender wait behind a key without a lease.
func TestDoctorRecallsABlockedLock(t *testing.T) {
	harness.Parallel(t)
	for name, contend := range map[string]func(context.Context, *concurrency.Session) error{
		"mutex": func(ctx context.Context, s *concurrency.Session) error {
			return concurrency.NewMutex(s, "lock").Lock(ctx)
		},
		"service": func(ctx context.Context, s *concurrency.Session) error {
			request := &v3lockpb.LockRequest{Name: []byte("lock"), Lease: int64(s.Lease())}
			_, err := v3lockpb.NewLockClient(s.Client().ActiveConnection()).Lock(ctx, request)
			return err
		},
		"list": func(ctx context.Context, s *concurrency.Session) error {
			own := clientv3.OpPut(fmt.Sprintf("lock/%x", s.Lease()), "", clientv3.WithLease(s.Lease()))
			_, put := s.Client().Do(ctx, own)
			byAge := clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortAscend)
			_, get := s.Client().Get(ctx, "lock/", clientv3.WithPrefix(), clientv3.WithKeysOnly(), byAge)
			return errors.Join(put, get)
		},
	} {
		t.Run(name, func(t *testing.T) {
			harness.Parallel(t)
			d := &doctorCase{t: t, kind: harness.Ours}
			d.prepareQuietly(1)
			d.start()
			session := func() *concurrency.Session { return expect.ResultOf(concurrency.NewSession(d.Client()))(t) }

			// Waiting for a real holder is no trouble.
			holder, waiter, acquired := session(), session(), make(chan error)
			d.must(contend(t.Context(), holder))
			go func() { acquired <- contend(t.Context(), waiter) }()
			expect.Eventually(t, "both contend", func() bool {
				return expect.ResultOf(d.Client().Get(t.Context(), "lock/", clientv3.WithPrefix()))(t).Count == 2
			})
			d.must(errors.Join(holder.Close(), <-acquired, waiter.Close()))
			d.hasNoRecentTrouble()

			fixture.MustPut(t, d.Client(), "lock/config", "")
			blocked := session()
			go contend(t.Context(), blocked)
			d.recalls("doctor", "recent-rejection", "key that has no lease", "key=lock/config", "remote-addr=127.")
		})
	}
}

// TestDoctorRecallsALargeList reads 33 MiB, first in pages and then at once.
func TestDoctorRecallsALargeList(t *testing.T) {
	harness.Parallel(t)
	d := &doctorCase{t: t, kind: harness.Ours}
	d.prepare(1)
	d.start()
	client := d.Client()
	for i := range 33 {
		fixture.MustPut(t, client, fmt.Sprint("data/", i), strings.Repeat("x", 1<<20))
	}
	expect.Succeeds(t)(client.Get(t.Context(), "data/", clientv3.WithPrefix(), clientv3.WithLimit(8)))
	if recent := fmt.Sprint(d.report("doctor").recent); strings.Contains(recent, "very much data") {
		t.Errorf("a page is reported: %s", recent)
	}
	expect.Succeeds(t)(client.Get(t.Context(), "data/", clientv3.WithPrefix()))
	d.recalls("doctor", "recent-rejection", "very much data", "key=data/", "smaller pages")
}

// TestDoctorNamesTheErrorOfAMemberThatHasExited fills the disk of one member.
func TestDoctorNamesTheErrorOfAMemberThatHasExited(t *testing.T) {
	harness.Parallel(t)
	d := &doctorCase{t: t, kind: harness.Ours}
	d.prepare(3, "--election-timeout=1000")
	disk := fixture.SmallDisk(t, 200)
	d.Members[2].Dir = filepath.Join(disk, "member.etcd")
	t.Cleanup(d.start().Kill)
	if err := os.WriteFile(filepath.Join(disk, "ballast"), make([]byte, 200<<20), 0o600); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("the disk is not full: %v", err)
	}
	client := d.ClientOf(d.Members[0])
	expect.Eventually(t, "a peer logs the exit", func() bool {
		// The put fails if the member that exits is the leader.
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		client.Put(ctx, "key", strings.Repeat("x", 1<<20))
		return strings.Contains(d.Members[0].LastLog(), "a peer has exited")
	})
	d.finds("unreachable", "m3", "Possible cause")
	d.recalls("doctor", "recent-warning", "a peer has exited", "(m3)", "No space left on device")
}

// TestDoctorRecallsADurationInRevisionMode has a setting that never compacts.
func TestDoctorRecallsADurationInRevisionMode(t *testing.T) {
	harness.Parallel(t)
	d := &doctorCase{t: t, kind: harness.Ours}
	d.prepareQuietly(1, "--auto-compaction-mode=revision", "--auto-compaction-retention=1h")
	d.start()
	expect.Eventually(t, "doctor shows the warning", func() bool {
		return expect.ContainsAll(fmt.Sprint(d.report("doctor").recent), []string{"each nanosecond", "mode periodic"})
	})
}

// TestDoctorRecallsAClientOfALearner also checks that doctor's own requests to the learner are no trouble.
func TestDoctorRecallsAClientOfALearner(t *testing.T) {
	harness.Parallel(t)
	d := &doctorCase{t: t, kind: harness.Ours}
	d.prepare(1)
	d.start()
	learner := d.Join(harness.Ours, true)
	d.awaitHealth()
	if recent := fmt.Sprint(d.report("doctor").recent); strings.Contains(recent, "is a learner") {
		t.Errorf("doctor reports itself: %s", recent)
	}
	kv := pb.NewKVClient(expect.ResultOf(learner.Dial())(t))
	if _, err := kv.Put(t.Context(), &pb.PutRequest{Key: []byte("key")}); err == nil {
		t.Fatal("the learner accepts a put")
	}
	d.recalls("doctor", "recent-rejection", "is a learner", "remote-addr", "member promote")
	d.Promote(learner)
	expect.Eventually(t, "the advice ends with the promotion", func() bool {
		return !strings.Contains(fmt.Sprint(d.report("doctor").recent), "is a learner")
	})
}

// TestOnlyARefusedChangeIsTrouble sends what the console tries with any login, and then a compaction.
func TestOnlyARefusedChangeIsTrouble(t *testing.T) {
	harness.Parallel(t)
	d := &doctorCase{t: t, kind: harness.Ours}
	d.prepareQuietly(1)
	m := d.start()
	expect.Succeeds(t)(d.Client().UserAdd(t.Context(), "bob", "pw"))
	fixture.EnableRoot(t, d.Cluster, "pw")
	refuses := func(args ...string) {
		if d.command(fixture.OwnTools(t).Ours, append([]string{"ctl", "--endpoints", m.Endpoint()}, args...)...).Run() == nil {
			t.Errorf("%v succeeds", args)
		}
	}
	refuses("get", "key")
	refuses("--user=bob:pw", "user", "list")
	refuses("--user=bob:pw", "doctor")
	refuses("--user=bob:pw", "get", "health")
	d.flags = append(d.flags, "--user=root:pw")
	d.hasNoRecentTrouble()
	refuses("--user=bob:pw", "compaction", "1")
	d.printed("refused a compaction", "doctor")
}

// TestOnlyRootReadsRecentTrouble makes a member log a user name that would be a command for a shell or a terminal.
func TestOnlyRootReadsRecentTrouble(t *testing.T) {
	harness.Parallel(t)
	d := &doctorCase{t: t, kind: harness.Real}
	d.prepare(3, "--log-level=error")
	other := d.Members[1]
	d.Members[0].Kind, other.Kind = harness.Ours, harness.Ours
	d.start()
	client := d.ClientOf(other)
	expect.Succeeds(t)(client.UserAdd(t.Context(), "bob", "pw"))
	fixture.EnableRoot(t, d.Cluster, "pw")
	auth := pb.NewAuthClient(client.ActiveConnection())
	login := func(name string) (*pb.AuthenticateResponse, error) {
		return auth.Authenticate(t.Context(), &pb.AuthenticateRequest{Name: name, Password: "pw"})
	}
	if _, err := login("PRIVATE\ntouch ran $(touch ran) \x1b[2J"); err == nil {
		t.Fatal("an unknown user has logged in")
	}

	endpoints := d.flags[0]
	d.flags = []string{endpoints, "--user=root:pw"}
	report := d.recalls("doctor", "recent-rejection", "m2 logged: invalid authentication", "PRIVATE")
	if unchecked := fmt.Sprint(report.Unchecked); !strings.Contains(unchecked, "could not be seen: etcd keeps no record") {
		t.Errorf("doctor does not say what it could not see: %s", unchecked)
	}
	bundle := filepath.Join(t.TempDir(), "bundle.tar.gz")
	d.report("doctor", "--bundle="+bundle)
	text := d.printed("PRIVATE", "doctor", "--details") + d.printed("invalid authentication", "doctor")
	if d.paste(text); len(d.files("ran")) > 0 || strings.Contains(text, "\x1b") {
		t.Errorf("the user name is not only text:\n%s", text)
	}

	body := func(response *http.Response) string {
		defer response.Body.Close()
		return string(expect.ResultOf(io.ReadAll(response.Body))(t))
	}
	overview := func(m *harness.Member, user string) string {
		return body(observe.PostExplorer(t, m, "overview", expect.ResultOf(login(user))(t).Token, "{}"))
	}
	if !strings.Contains(overview(other, "root"), "PRIVATE") {
		t.Error("root's overview lacks the record")
	}
	d.flags = []string{endpoints, "--user=bob:pw"}
	if d.report("doctor").code == 0 {
		t.Error("bob's doctor succeeds, although it may not make every check")
	}
	for _, c := range []struct{ reader, text, reason string }{
		{"bob's overview", overview(other, "bob"), "needs the role root"},
		{"the peer port", body(expect.ResultOf(http.Get(other.PeerURL() + "/members/state"))(t)), "checks no certificates"},
		{"the bundle", string(expect.ResultOf(d.command("tar", "-xzOf", bundle).Output())(t)), "has no logs"},
		{"bob's doctor", d.printed("needs the role root", "doctor", "--details"), "could not be seen"},
	} {
		if strings.Contains(c.text, "PRIVATE") || !strings.Contains(c.text, c.reason) {
			t.Errorf("%s has the record, or lacks the reason %q:\n%s", c.reader, c.reason, c.text)
		}
	}
	if strings.Contains(other.LastLog(), `"needs":"read of`) {
		t.Error("bob's doctor has tried to read all keys, which root's doctor would advise to allow")
	}
}

// balance forwards connections to the addresses in turn, and checks each address with empty TCP connections.
func balance(t *testing.T, addresses, checked []string) string {
	listener := expect.ResultOf(net.Listen("tcp", "127.0.0.1:0"))(t)
	var tasks sync.WaitGroup
	t.Cleanup(func() {
		listener.Close()
		tasks.Wait()
	})
	tasks.Go(func() {
		for i, ticks := 0, time.Tick(200*time.Millisecond); t.Context().Err() == nil; i++ {
			<-ticks
			for _, address := range checked {
				if conn, err := net.Dial("tcp", address); err == nil {
					// Some balancers end a check with a reset.
					_ = conn.(*net.TCPConn).SetLinger(i%2 - 1)
					conn.Close()
				}
			}
		}
	})
	forward := func(to, from net.Conn) {
		_, _ = io.Copy(to, from)
		to.Close()
	}
	tasks.Go(func() {
		for i := 0; ; i++ {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			if member, err := net.Dial("tcp", addresses[i%len(addresses)]); err == nil {
				go forward(member, client)
				go forward(client, member)
			} else {
				client.Close()
			}
		}
	})
	return listener.Addr().String()
}

// TestDoctorPassesAfterRollingRestarts runs doctor through a load balancer, on a busy cluster with TLS on all ports.
// Every tenth run directly follows a rolling restart and a stranger's requests.
func TestDoctorPassesAfterRollingRestarts(t *testing.T) {
	harness.Parallel(t)
	d := &doctorCase{t: t, kind: harness.Ours}
	s := d.prepareTLS(3)
	testcert.Secure(d.Cluster, "--peer-cert-file="+s.Path("peer.pem"), "--peer-key-file="+s.Path("peer-key.pem"),
		"--peer-trusted-ca-file="+s.Path("ca.pem"), "--peer-client-cert-auth")
	d.start()
	d.awaitHealth()
	var clientPorts, ports []string
	host := func(address string) string { return expect.ResultOf(url.Parse(address))(t).Host }
	for _, m := range expect.ResultOf(d.Client().MemberList(t.Context()))(t).Members {
		clientPorts = append(clientPorts, host(m.ClientURLs[0]))
		ports = append(ports, host(m.ClientURLs[0]), host(m.PeerURLs[0]))
	}
	d.flags[0] = "--endpoints=https://" + balance(t, clientPorts, ports)
	// A harness.Load would move to the advertised URLs, for which it has no certificate.
	var writes atomic.Int64
	var writers sync.WaitGroup
	ctx, stop := context.WithCancel(t.Context())
	defer writers.Wait()
	defer stop()
	for _, m := range d.Members {
		client := d.ClientOf(m)
		writers.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(5 * time.Millisecond) {
				if _, err := client.Put(ctx, "load/"+m.Name, "value"); err == nil {
					writes.Add(1)
				}
			}
		})
	}

	runs := harness.Scaled(t, "runs", 2, 100)
	for run := range runs {
		if run%10 == 0 {
			for _, m := range d.Members {
				d.restart(m)
			}
			for _, port := range ports {
				if response, err := http.Get("http://" + port); err == nil {
					response.Body.Close()
				}
			}
		}
		before := writes.Load()
		expect.Eventually(t, "the cluster is busy", func() bool { return writes.Load() > before })
		report := d.report("doctor")
		if !report.OK {
			isSlow := len(report.Findings) > 0 && slices.Contains([]string{"lag", "link-slow"}, report.Findings[0].Kind)
			harness.TimingIf(t, isSlow).Errorf("run %d exits with %d: %v", run, report.code, report.Findings)
		}
	}
	t.Logf("evidence: %d runs and %d rolling restarts during %d writes", runs, (runs+9)/10, writes.Load())
}
