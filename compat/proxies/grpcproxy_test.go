package proxies

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fakedns"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/observe"
	"quorate/compat/internal/testcert"
)

// TestGrpcProxyFlagsMatchEtcd compares the flags and startup errors of `etcd grpc-proxy` with ours.
func TestGrpcProxyFlagsMatchEtcd(t *testing.T) {
	harness.Parallel(t)
	bins := fixture.ServerBinaries(t)
	s := testcert.NewDir(t)
	taken := harness.FreePort()
	free := "--listen-addr=" + fixture.LocalAddress(harness.FreePort())
	for _, line := range []string{
		"", "--help", "start --help", "start --nosuch", "start --max-concurrent-streams=x",
		"start --max-concurrent-streams=4294967296", "start --resolver-prefix=a", "start --resolver-ttl=5",
		"start --resolver-prefix=a --resolver-ttl=5 --advertise-client-url=", "start --auto-tls --self-signed-cert-validity=0",
		"start --tls-min-version=TLS1.1", "start --tls-max-version=x", "start --tls-min-version=TLS1.3 --tls-max-version=TLS1.2",
		"start --tls-min-version=TLS1.3 --listen-cipher-suites=x", "start --listen-addr=x", "start --listen-addr=127.0.0.1:99999",
		"start --endpoints= FREE", "start --cacert=/nosuch FREE", "start --cert=/nosuch FREE", "start --cert=/nosuch --key=/nosuch FREE",
		"start --cert=GOOD --key=GOODKEY FREE", "start --metrics-addr=:::: FREE", "start --metrics-addr=http://127.0.0.1:99999 FREE",
		"start --metrics-addr=https://127.0.0.1:TAKEN FREE", "start --cert-file=/nosuch --key-file=/nosuch FREE",
		"start --trusted-ca-file=/nosuch FREE", "start --cert-file=/nosuch FREE",
	} {
		words := strings.NewReplacer("FREE", free, "TAKEN", fmt.Sprint(taken), "GOODKEY", s.Path("good-key.pem"), "GOOD", s.Path("good.pem"))
		compareWords(t, bins, append([]string{"grpc-proxy"}, strings.Fields(words.Replace(line))...)...)
	}
}

// checkSequence checks that a watcher received every numbered value exactly once and in order.
func checkSequence(values []int64, last int64) error {
	for i, value := range values {
		if value != int64(i) {
			return fmt.Errorf("event %d has the number %d", i, value)
		}
	}
	if int64(len(values)) != last+1 {
		return fmt.Errorf("%d events of %d", len(values), last+1)
	}
	return nil
}

// TestGrpcProxyManyWatches checks that many watches of the same keys become a single watch at the member.
func TestGrpcProxyManyWatches(t *testing.T) {
	harness.Parallel(t)
	streams, each := harness.Size(10, 50), 100
	for _, kind := range []harness.Kind{harness.Ours, harness.Real} {
		m := harness.Launch(t, kind, fixture.CheapBcrypt...)
		p := fixture.StartProxy(t, fixture.ServerBinaries(t)[1], []string{m.Endpoint()})
		// The proxy's leader check accounts for one watcher.
		const before = 1
		for deadline := time.Now().Add(30 * time.Second); observe.WatchersOf(t, m) != before; time.Sleep(20 * time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatalf("%s: the proxy has %d watchers of its own", kind, observe.WatchersOf(t, m))
			}
		}
		var told atomic.Int64
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
		defer cancel()
		var ready sync.WaitGroup
		for range streams {
			client, err := clientv3.New(clientv3.Config{Endpoints: []string{p.Address}, DialTimeout: 10 * time.Second})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { client.Close() })
			for range each {
				ready.Add(1)
				events := client.Watch(ctx, "k", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
				go func() {
					for response := range events {
						if response.Created {
							ready.Done()
						}
						told.Add(int64(len(response.Events)))
					}
				}()
			}
		}
		ready.Wait()
		if now := observe.WatchersOf(t, m); now != before+1 {
			t.Errorf("%s: %d client watchers became %d watchers at the member, expected one",
				kind, streams*each, now-before)
		}
		client := m.Client()
		defer client.Close()
		for n := range 3 {
			if _, err := client.Put(ctx, fmt.Sprint("k", n), "v"); err != nil {
				t.Fatal(err)
			}
		}
		for told.Load() < int64(3*streams*each) {
			select {
			case <-ctx.Done():
				t.Fatalf("%s: %d events of %d", kind, told.Load(), 3*streams*each)
			case <-time.After(10 * time.Millisecond):
			}
		}
		cancel()
		for deadline := time.Now().Add(30 * time.Second); observe.WatchersOf(t, m) != before; time.Sleep(20 * time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatalf("%s: %d watchers remain after all clients have cancelled", kind, observe.WatchersOf(t, m)-before)
			}
		}
	}
}

// TestGrpcProxyKilledMembers kills and restarts the members behind the proxy under load. Every watcher must receive
// each event once and in order, including a slow reader and late watchers that start at old revisions.
func TestGrpcProxyKilledMembers(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, clusters.Mix("QEQ").Kinds())
	p := fixture.StartProxy(t, fixture.ServerBinaries(t)[1], harness.Endpoints(c.Members))
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	const last = 1500
	var watchers sync.WaitGroup
	watch := func(name string, slowly bool, options ...clientv3.OpOption) {
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{p.Address}, DialTimeout: 10 * time.Second})
		if err != nil {
			t.Fatal(err)
		}
		events := client.Watch(ctx, "n", append(options, clientv3.WithCreatedNotify())...)
		if response, ok := <-events; !ok || !response.Created {
			t.Fatalf("%s: no watch: %v", name, response.Err())
		}
		watchers.Add(1)
		go func() {
			defer watchers.Done()
			defer client.Close()
			var values []int64
			for response := range events {
				if err := response.Err(); err != nil {
					t.Errorf("%s: %v", name, err)
					return
				}
				for _, event := range response.Events {
					// The values are padded so that they fill the buffers of a slow reader.
					number, _, _ := strings.Cut(string(event.Kv.Value), " ")
					value, err := strconv.ParseInt(number, 10, 64)
					if err != nil {
						t.Errorf("%s: %v", name, err)
						return
					}
					values = append(values, value)
				}
				if len(values) > 0 && values[len(values)-1] == last {
					break
				}
				if slowly {
					time.Sleep(20 * time.Millisecond)
				}
			}
			if err := checkSequence(values, last); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}()
	}
	client := c.Client()
	defer client.Close()
	for i := range 5 {
		watch(fmt.Sprint("watcher ", i), i == 0)
	}
	filler := strings.Repeat("x", 10_000)
	first := int64(0)
	for n := range last + 1 {
		switch {
		case n%500 == 100:
			c.Members[n/500].Kill()
		case n%500 == 300:
			c.Start(c.Members[n/500])
			watch(fmt.Sprint("history from ", n), false, clientv3.WithRev(first))
		}
		// Retry conditionally, so that a write with an unknown outcome is applied exactly once.
		for {
			q, done := context.WithTimeout(ctx, 10*time.Second)
			answer, err := client.Txn(q).If(clientv3.Compare(clientv3.Version("n"), "=", n)).Then(clientv3.OpPut("n", fmt.Sprint(n, " ", filler))).Commit()
			done()
			if err == nil {
				if first == 0 {
					first = answer.Header.Revision
				}
				break
			}
			if ctx.Err() != nil {
				t.Fatalf("write %d: %v", n, err)
			}
		}
	}
	watchers.Wait()
	p.Until("switching to another member")
}

// hexIDs matches lease and member IDs, which differ between clusters.
var hexIDs = regexp.MustCompile(`\b[0-9a-f]{9,20}\b`)

// TestGrpcProxyEtcdctlOutputMatchesEtcd runs the same etcdctl commands through etcd's proxy and ours and compares the
// output. It covers both etcd and Quorate members, with and without a namespace.
func TestGrpcProxyEtcdctlOutputMatchesEtcd(t *testing.T) {
	harness.Parallel(t)
	bins := fixture.ServerBinaries(t)
	etcdctl := fixture.OwnTools(t).Etcdctl
	lines := []string{
		"put a 1", "put b 2 --prev-kv", "put b 3 --prev-kv", "get a b c", "get --prefix --from-key=false a", "get a --consistency=s", "get a --consistency=s -w fields",
		"get  --from-key a --keys-only", "get nothing", "put a", "watch --rev=1 a", "watch --rev=2 --prefix b --prev-kv", "watch --rev=2 a z",
		"del a --prev-kv", "del --prefix z", "lease grant 60", "lease list", "lease revoke 1234", "lease timetolive 1234 --keys",
		"member list", "endpoint health", "compaction 3", "get a --rev=2", "get a --rev=2 --consistency=s", "get a --rev=99", "watch --rev=1 a", "alarm list",
		"user list", "role add r", "role list", "role grant-permission r read a z", "role get r", "user add u:p", "user get u", "auth status",
		"elect -l nobody --command-timeout=1s", "lock l echo held", "check datascale --load=x", "endpoint hashkv --rev=99",
	}
	for _, namespace := range []string{"", "ns/"} {
		var said [4][]string
		var running sync.WaitGroup
		for i := range said {
			m := harness.Launch(t, harness.Kind(i%2), fixture.CheapBcrypt...)
			p := fixture.StartProxy(t, bins[i/2], []string{m.Endpoint()}, "--namespace="+namespace)
			running.Add(1)
			go func() {
				defer running.Done()
				for _, line := range lines {
					patience := 30 * time.Second
					if strings.HasPrefix(line, "elect") {
						patience = time.Second // this command never exits
					}
					ctx, cancel := context.WithTimeout(t.Context(), patience)
					cmd := exec.CommandContext(ctx, etcdctl, append([]string{"--endpoints=" + p.Address}, strings.Fields(line)...)...)
					cmd.Env = harness.CleanEnv()
					var stderr strings.Builder
					stdout := &begun{then: func() {
						if strings.HasPrefix(line, "watch") {
							time.AfterFunc(time.Second, cancel) // this never exits either, but prints everything at once
						}
					}}
					cmd.Stdout, cmd.Stderr = stdout, &stderr
					_ = cmd.Run()
					cancel()
					text := stdout.text.String()
					for part := range strings.Lines(stderr.String()) {
						if !strings.HasPrefix(part, "{") {
							text += part
						}
					}
					text = strings.ReplaceAll(text, p.Address, "PROXY")
					said[i] = append(said[i], hexIDs.ReplaceAllString(tookTimes.ReplaceAllString(text, "took TIME"), "ID"))
				}
			}()
		}
		running.Wait()
		for at, line := range lines {
			for i, name := range []string{"etcd's before etcd", "etcd's before quorate", "ours before etcd", "ours before quorate"} {
				// Unlike etcd's proxy, ours gives no hash of the keys outside a namespace.
				if i >= 2 && namespace != "" && strings.HasPrefix(line, "endpoint hashkv") {
					if !strings.Contains(said[i][at], "not available through a proxy with --namespace") {
						t.Errorf("%q, namespace %q, %s: %s", line, namespace, name, said[i][at])
					}
				} else if said[i][at] != said[0][at] {
					t.Errorf("%q, namespace %q, %s\n%s", line, namespace, name, expect.SideBySide(said[0][at], said[i][at]))
				}
			}
		}
	}
}

// begun is a writer that collects output and calls a function on the first write.
type begun struct {
	text strings.Builder
	then func()
}

func (b *begun) Write(p []byte) (int, error) {
	if b.text.Len() == 0 {
		b.then()
	}
	return b.text.Write(p)
}

// tookTimes matches the durations in etcdctl's output.
var tookTimes = regexp.MustCompile(`took = [0-9.µm]+s`)

// TestGrpcProxyIsolatesUsers checks that neither the cache nor a merged watch leaks one user's keys to another user.
func TestGrpcProxyIsolatesUsers(t *testing.T) {
	harness.Parallel(t)
	for _, kind := range []harness.Kind{harness.Ours, harness.Real} {
		m := harness.Launch(t, kind, fixture.CheapBcrypt...)
		p := fixture.StartProxy(t, fixture.ServerBinaries(t)[1], []string{m.Endpoint()})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		login := func(user string) *clientv3.Client {
			password := user
			client, err := clientv3.New(clientv3.Config{Endpoints: []string{p.Address}, DialTimeout: 10 * time.Second, Username: user, Password: password})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { client.Close() })
			return client
		}
		must := func(_ any, err error) {
			t.Helper()
			if err != nil {
				t.Fatalf("%s: %v", kind, err)
			}
		}
		refused := func(what string, err error, reason error) {
			t.Helper()
			if err == nil || !strings.Contains(err.Error(), reason.Error()) {
				t.Errorf("%s: %s: %v, not %v", kind, what, err, reason)
			}
		}
		nobody := login("")
		must(nobody.Put(ctx, "a", "1"))
		must(nobody.Put(ctx, "b", "1"))
		serializable := clientv3.WithSerializable()
		must(nobody.Get(ctx, "a", serializable))
		before := nobody.Watch(ctx, "a", clientv3.WithCreatedNotify())
		<-before
		for _, user := range []string{"root", "ann", "bob"} {
			must(nobody.UserAdd(ctx, user, user))
		}
		must(nobody.UserGrantRole(ctx, "root", "root"))
		for user, key := range map[string]string{"ann": "a", "bob": "b"} {
			must(nobody.RoleAdd(ctx, user))
			must(nobody.RoleGrantPermission(ctx, user, key, "", clientv3.PermissionType(clientv3.PermReadWrite)))
			must(nobody.UserGrantRole(ctx, user, user))
		}
		must(nobody.AuthEnable(ctx))
		_, err := nobody.Get(ctx, "a", serializable)
		refused("a read without a name after one before", err, rpctypes.ErrUserEmpty)
		ann, bob := login("ann"), login("bob")
		for range 3 {
			must(ann.Get(ctx, "a", serializable))
			_, err = bob.Get(ctx, "a", serializable)
			refused("bob reads a", err, rpctypes.ErrPermissionDenied)
		}
		watched := ann.Watch(ctx, "a", clientv3.WithCreatedNotify())
		<-watched
		for name, client := range map[string]*clientv3.Client{"bob": bob, "nobody": nobody} {
			if answer := <-client.Watch(ctx, "a"); answer.Err() == nil {
				t.Errorf("%s: %s may watch a: %v", kind, name, answer)
			}
		}
		must(ann.Put(ctx, "a", "2"))
		if answer := <-watched; answer.Err() != nil || len(answer.Events) != 1 || string(answer.Events[0].Kv.Value) != "2" {
			t.Errorf("%s: ann's watch received %v, %v", kind, answer, answer.Err())
		}
		_, err = bob.Put(ctx, "a", "3")
		refused("bob writes a", err, rpctypes.ErrPermissionDenied)
	}
}

// TestGrpcProxyTLS uses mutual TLS on both sides of the proxy, and replaces a certificate while the proxy runs.
func TestGrpcProxyTLS(t *testing.T) {
	harness.Parallel(t)
	s := testcert.NewDir(t)
	s.Issue("nameless", nil, func(c *x509.Certificate) { c.Subject = pkix.Name{} })
	s.Issue("proxy", nil, nil)
	for _, kind := range []harness.Kind{harness.Ours, harness.Real} {
		port := harness.FreePort()
		m := harness.Prepare(t, kind, "--cert-file="+s.Path("good.pem"), "--key-file="+s.Path("good-key.pem"),
			"--trusted-ca-file="+s.Path("ca.pem"), "--client-cert-auth")
		m.Flags = append(m.Flags, "--listen-client-urls="+m.ClientURL()+","+fixture.LocalURL("https", port))
		harness.MustStart(t, m)
		p := fixture.StartProxy(t, fixture.ServerBinaries(t)[1], []string{fixture.LocalURL("https", port)}, "--cert="+s.Path("nameless.pem"), "--key="+s.Path("nameless-key.pem"),
			"--cacert="+s.Path("ca.pem"), "--cert-file="+s.Path("proxy.pem"), "--key-file="+s.Path("proxy-key.pem"), "--trusted-ca-file="+s.Path("ca.pem"))
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM(s.Root.Pem)
		own, err := tls.LoadX509KeyPair(s.Path("good.pem"), s.Path("good-key.pem"))
		s.Must(err)
		secure := &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{own}}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{"https://" + p.Address}, DialTimeout: 10 * time.Second, TLS: secure})
		s.Must(err)
		defer client.Close()
		events := client.Watch(ctx, "k", clientv3.WithCreatedNotify())
		<-events
		if _, err := client.Put(ctx, "k", "v"); err != nil {
			t.Fatal(err)
		}
		if answer := <-events; len(answer.Events) != 1 {
			t.Errorf("%s: the watch received %v, %v", kind, answer, answer.Err())
		}
		if conn, err := tls.Dial("tcp", p.Address, &tls.Config{RootCAs: roots}); err == nil {
			// With TLS 1.3, the client sees the rejection only on its first read.
			conn.SetDeadline(time.Now().Add(10 * time.Second))
			if _, err := conn.Read(make([]byte, 1)); err == nil {
				t.Errorf("%s: a client without a certificate is served", kind)
			}
			conn.Close()
		}
		web := &http.Client{Transport: &http.Transport{TLSClientConfig: secure}}
		for path, what := range map[string]string{"/health": `"health":"true"`, "/proxy/health": `"health":"true"`, "/metrics": "etcd_server_has_leader 1", "/proxy/metrics": "etcd_grpc_proxy_cache_hits_total"} {
			answer, err := web.Get("https://" + p.Address + path)
			s.Must(err)
			text, err := io.ReadAll(answer.Body)
			answer.Body.Close()
			s.Must(err)
			if !strings.Contains(string(text), what) {
				t.Errorf("%s: %s does not say %s\n%.500s", kind, path, what, text)
			}
		}
		number := func() string {
			conn, err := tls.Dial("tcp", p.Address, secure)
			s.Must(err)
			defer conn.Close()
			return conn.ConnectionState().PeerCertificates[0].SerialNumber.String()
		}
		before := number()
		s.Issue("proxy", nil, nil)
		for deadline := time.Now().Add(30 * time.Second); number() == before; time.Sleep(50 * time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatalf("%s: the new certificate is not shown", kind)
			}
		}
	}
}

// TestGrpcProxySilentMember suspends a member, whose connections stay open, and expects a failover to the next member.
func TestGrpcProxySilentMember(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, clusters.Mix("QQQ").Kinds())
	p := fixture.StartProxy(t, fixture.ServerBinaries(t)[1], harness.Endpoints(c.Members))
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{p.Address}, DialTimeout: 10 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	events := client.Watch(ctx, "k", clientv3.WithCreatedNotify())
	<-events
	for i, m := range c.Members {
		fixture.SignalMember(t, m, syscall.SIGSTOP)
		for {
			q, done := context.WithTimeout(ctx, time.Second)
			_, err := client.Put(q, "k", fmt.Sprint(i))
			done()
			if err == nil {
				break
			}
			if ctx.Err() != nil {
				t.Fatalf("member %d is suspended, and the proxy did not fail over: %v", i, err)
			}
		}
		for told := ""; told != fmt.Sprint(i); {
			answer, ok := <-events
			if !ok || answer.Err() != nil {
				t.Fatalf("the watch has ended: %v", answer.Err())
			}
			for _, event := range answer.Events {
				told = string(event.Kv.Value)
			}
		}
		if err := syscall.Kill(m.Pid(), syscall.SIGCONT); err != nil {
			t.Fatal(err)
		}
	}
	p.Until("switching to another member")
}

// TestProxiesBySRV checks that the gRPC proxy and the gateway find members through DNS SRV records.
func TestProxiesBySRV(t *testing.T) {
	harness.Parallel(t)
	dns := fakedns.Start(t)
	m := harness.Launch(t, harness.Ours, fixture.CheapBcrypt...)
	record := fakedns.SRVRecord("m1"+fakedns.Domain, fixture.PortOf(m.ClientURL()))
	dns.Set("_etcd-client._tcp.plain.test.", record)
	dns.Set("_etcd-client-some._tcp.plain.test.", record)
	conf := filepath.Join(t.TempDir(), "resolv.conf")
	if err := os.WriteFile(conf, []byte("nameserver "+dns.Address+"\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	for _, line := range []string{"gateway start", "gateway start --discovery-srv-name=some", "grpc-proxy start", "grpc-proxy start --discovery-srv-name=some"} {
		address := fixture.LocalAddress(harness.FreePort())
		words := append(strings.Fields(line), "--listen-addr="+address, "--discovery-srv=plain.test", "--insecure-discovery", "--endpoints=127.0.0.1:1")
		cmd := exec.Command(fakedns.Wrapper, words...)
		cmd.Env = append(harness.CleanEnv(), "RESOLV_CONF="+conf, "MEMBER="+fixture.ServerBinaries(t)[1])
		cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		var log bytes.Buffer
		cmd.Stderr = &log
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		stop := func() { _ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL); _ = cmd.Wait() }
		t.Cleanup(stop)
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{address}, DialTimeout: 10 * time.Second})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		if _, err := client.Put(ctx, "k", line, clientv3.WithPrevKV()); err != nil {
			stop()
			t.Errorf("%s: %v\n%s", line, err, log.String())
		}
		cancel()
		client.Close()
	}
}

// TestGrpcProxySlowClient sends 30 MB of events while one client does not read. That client must not delay the others,
// must get its own watch at the member, and must receive every event once it reads.
func TestGrpcProxySlowClient(t *testing.T) {
	harness.Parallel(t)
	const writes = 3000
	m := harness.Launch(t, harness.Ours, fixture.CheapBcrypt...)
	p := fixture.StartProxy(t, fixture.ServerBinaries(t)[1], []string{m.Endpoint()})
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	watch := func() pb.Watch_WatchClient {
		// Raise the size limit, because one message carries up to a thousand revisions.
		long := grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<31 - 1))
		conn, err := grpc.NewClient("passthrough:///"+p.Address, grpc.WithTransportCredentials(insecure.NewCredentials()), long)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		stream, err := pb.NewWatchClient(conn).Watch(ctx)
		if err != nil {
			t.Fatal(err)
		}
		create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("n")}}
		if err := stream.Send(&pb.WatchRequest{RequestUnion: create}); err != nil {
			t.Fatal(err)
		}
		if answer, err := stream.Recv(); err != nil || !answer.Created {
			t.Fatal(answer, err)
		}
		return stream
	}
	read := func(stream pb.Watch_WatchClient) error {
		var values []int64
		for len(values) < writes {
			answer, err := stream.Recv()
			if err != nil {
				return err
			}
			for _, event := range answer.Events {
				values = append(values, event.Kv.Version-1)
			}
		}
		return checkSequence(values, writes-1)
	}
	slow, quick := watch(), watch()
	done := make(chan error, 1)
	go func() { done <- read(quick) }()
	client := m.Client()
	defer client.Close()
	filler := strings.Repeat("x", 10_000)
	for range writes {
		if _, err := client.Put(ctx, "n", filler); err != nil {
			t.Fatal(err)
		}
	}
	if err := <-done; err != nil {
		t.Errorf("the quick client: %v", err)
	}
	const alone = 3 // the watches of the leader check, the group and the slow client
	if now := observe.WatchersOf(t, m); now != alone {
		t.Errorf("the member has %d watchers, not %d", now, alone)
	}
	if err := read(slow); err != nil {
		t.Errorf("the slow client: %v", err)
	}
	for deadline := time.Now().Add(30 * time.Second); observe.WatchersOf(t, m) != alone-1; time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("the slow client did not rejoin the shared watch: %d watchers", observe.WatchersOf(t, m))
		}
	}
}

// TestGrpcProxyCache checks that reads hit the cache, but are never older than a write through the proxy or an earlier
// response for the same key.
func TestGrpcProxyCache(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours, fixture.CheapBcrypt...)
	p := fixture.StartProxy(t, fixture.ServerBinaries(t)[1], []string{m.Endpoint()})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{p.Address}, DialTimeout: 10 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	direct := m.Client()
	defer direct.Close()
	put := func(client *clientv3.Client, n int) {
		t.Helper()
		if _, err := client.Put(ctx, "k", fmt.Sprint(n)); err != nil {
			t.Fatal(err)
		}
	}
	read := func(what string, n int, options ...clientv3.OpOption) {
		t.Helper()
		answer, err := client.Get(ctx, "k", options...)
		if err != nil {
			t.Fatal(err)
		}
		if got := string(answer.Kvs[0].Value); got != fmt.Sprint(n) {
			t.Errorf("%s: %s and not %d", what, got, n)
		}
	}
	hits := func() float64 {
		return observe.MetricOf(t, "http://"+p.Address+"/proxy/metrics", "etcd_grpc_proxy_cache_hits_total")
	}
	serializable := clientv3.WithSerializable()
	for n := range 100 {
		put(client, 2*n)
		read("after a write here", 2*n, serializable)
		read("once more", 2*n, serializable)
		put(direct, 2*n+1)
		read("a linearizable read", 2*n+1)
		read("after that was told", 2*n+1, serializable)
	}
	if hits() < 50 { // allow for misses, because entries expire after a second
		t.Errorf("%v of 300 reads came from the cache", hits())
	}
	put(direct, 1000)
	for got := ""; got != "1000"; {
		answer, err := client.Get(ctx, "k", serializable)
		if err != nil {
			t.Fatalf("a write elsewhere is not seen: %v", err)
		}
		got = string(answer.Kvs[0].Value)
	}
}

// TestGrpcProxyLeaderLost checks that losing the leader ends the watches that require a leader, and no others.
func TestGrpcProxyLeaderLost(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, clusters.Mix("QEQ").Kinds())
	p := fixture.StartProxy(t, fixture.ServerBinaries(t)[1], harness.Endpoints(c.Members))
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{p.Address}, DialTimeout: 10 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	demanding := client.Watch(clientv3.WithRequireLeader(ctx), "k", clientv3.WithCreatedNotify())
	patient := client.Watch(ctx, "k", clientv3.WithCreatedNotify())
	<-demanding
	<-patient
	c.Members[0].Kill()
	c.Members[1].Kill()
	for answer := range demanding {
		if answer.Err() != nil && answer.Err() != rpctypes.ErrNoLeader {
			t.Errorf("the watch ends with %v", answer.Err())
		}
	}
	if ctx.Err() != nil {
		t.Fatal("the watch does not end without a leader")
	}
	c.Start(c.Members[0], c.Members[1])
	for {
		q, done := context.WithTimeout(ctx, 5*time.Second)
		_, err := client.Put(q, "k", "v")
		done()
		if err == nil {
			break
		}
		if ctx.Err() != nil {
			t.Fatal(err)
		}
	}
	if answer := <-patient; answer.Err() != nil || len(answer.Events) == 0 {
		t.Errorf("the watch that requires no leader received %v, %v", answer, answer.Err())
	}
}
