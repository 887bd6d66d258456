package v2api

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/cli"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fakedns"
	"quorate/compat/internal/fixture"
)

// api2Advice matches the remedies that Quorate appends to etcdctl's errors.
var api2Advice = regexp.MustCompile(`; (write http://\S*( before it)?|write https:// where the port has TLS|this is API 2, for that command set ETCDCTL_API=3` +
	`|this server has no v2 API: start it with --enable-v2, or set ETCDCTL_API=3|write exec-watch KEY -- COMMAND)` +
	`|User \w+ did not exist, and was created with this password`)

// api2Moment matches the expiration time of a key.
var api2Moment = regexp.MustCompile(`"expiration":"[^"]*"`)

// api2Malformed matches the bytes of a non-HTTP response, which only etcdctl prints.
var api2Malformed = regexp.MustCompile(`(malformed HTTP response) "[^"]*"`)

// api2LocalAddress matches the client's address in a read error, which only etcdctl prints.
var api2LocalAddress = regexp.MustCompile(`(read tcp )[0-9.:]+->`)

// api2Reset is the error of a connection that a member has reset. When etcd 3.4 gets a TLS handshake on a port without
// TLS, it reads up to the first newline byte and closes. If the client's random bytes contain one, data remains unread,
// and the client sees a reset instead of EOF.
const api2Reset = "read tcp ENDPOINT: read: connection reset by peer"

// api2Shell runs v2 commands against its own server.
type api2Shell struct{ *cli.Shell }

// newAPI2Shell starts a server of the given kind with the v2 API enabled.
func newAPI2Shell(t *testing.T, kind harness.Kind, tool ...string) api2Shell {
	t.Helper()
	s := api2Shell{cli.CtlShell(t, kind, map[string]bool{"v2": true, "tls": true}, tool...)}
	s.settle(t)
	return s
}

// settle waits until the cluster version is set, because setting it advances the store's index.
func (s api2Shell) settle(t *testing.T) {
	t.Helper()
	for range 1000 {
		var versions struct{ EtcdCluster string }
		if answer, err := http.Get(s.M.ClientURL() + "/version"); err == nil {
			err = json.NewDecoder(answer.Body).Decode(&versions)
			answer.Body.Close()
			if err == nil && strings.HasPrefix(versions.EtcdCluster, "3.") && versions.EtcdCluster != "3.0.0" {
				return
			}
		}
		time.Sleep(50 * time.Millisecond)
	}
	t.Fatal("the cluster has no version")
}

// before returns the store's index before its last change.
func (s api2Shell) before() (string, error) {
	answer, err := http.Get(s.M.ClientURL() + "/v2/keys/")
	if err != nil {
		return "", err
	}
	answer.Body.Close()
	index, err := strconv.Atoi(answer.Header.Get("X-Etcd-Index"))
	return strconv.Itoa(index - 1), err
}

// see runs a command and returns its masked stdout, stderr and exit code.
func (s api2Shell) see(ctx context.Context, c cli.Command) string {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	variables := []string{"$ENDPOINT", s.M.Endpoint(), "$DIR", s.Dir}
	for name, value := range s.Names {
		variables = append(variables, name, value)
	}
	if strings.Contains(c.Text, "$BEFORE") {
		index, err := s.before()
		if err != nil {
			return err.Error()
		}
		variables = append(variables, "$BEFORE", index)
	}
	names := strings.NewReplacer(variables...)
	args := slices.Clone(s.Tool[1:])
	if !strings.Contains(c.Text, "timeout") {
		args = append(args, "--timeout=15s", "--total-timeout=15s") // bcrypt is slow in unoptimized builds
	}
	for _, arg := range c.Args {
		if arg = names.Replace(arg); arg != "" || len(c.Args) > 1 {
			args = append(args, arg)
		}
	}
	cmd := exec.CommandContext(ctx, s.Tool[0], args...)
	cmd.Dir = s.Dir
	cmd.Env = append(harness.CleanEnv(), "ETCDCTL_API=2", "ETCDCTL_ENDPOINTS="+s.M.ClientURL())
	for _, setting := range c.Env {
		cmd.Env = append(cmd.Env, names.Replace(setting))
	}
	if c.Stdin != "" {
		cmd.Stdin = strings.NewReader(c.Stdin)
	}
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	var err error
	if c.Lines == 0 {
		_ = cmd.Run() // its exit code is compared
	} else {
		cmd.Stdout = nil
		err = cli.RunLines(cmd, &stdout, c.Lines)
	}
	if ctx.Err() != nil || err != nil {
		return fmt.Sprintf("did not end: %v\n%s%s", err, stdout.String(), stderr.String())
	}
	out, errs := s.mask(stdout.String()), s.mask(stderr.String())
	if c.Mixed {
		pieces := strings.Split(cli.PieceEnds.ReplaceAllString(out, "\n"), "\n")
		slices.Sort(pieces)
		out = expect.JoinLines(pieces)
	}
	return fmt.Sprintf("%s2> %s\nexit %d\n", out, strings.TrimRight(errs, "\n"), cmd.ProcessState.ExitCode())
}

func (s api2Shell) mask(text string) string {
	text = api2Malformed.ReplaceAllString(api2Advice.ReplaceAllString(text, ""), "$1")
	text = s.Shell.Mask(api2LocalAddress.ReplaceAllString(text, "$1"))
	return api2Moment.ReplaceAllString(strings.ReplaceAll(text, api2Reset, "EOF"), `"expiration":"MOMENT"`)
}

// api2Corpus runs every command in each shell and compares the outputs.
func api2Corpus(t testing.TB, commands []cli.Command, names []string, shells []api2Shell) {
	t.Helper()
	for _, c := range commands {
		if c.ExitCode != 0 {
			for _, s := range shells {
				if len(s.Tool) > 1 {
					c.CheckRefusal(t, s.see(t.Context(), c))
				}
			}
			continue
		}
		out := cli.CompareShells(t, fmt.Sprintf("%d: %s", c.Line, c.Text), names, func(i int) string {
			return shells[i].see(t.Context(), c)
		})
		if testing.Verbose() {
			// The CI report omits messages with this prefix, so that a failure stands out.
			t.Logf("transcript of line %d: %s\n%s", c.Line, c.Text, out)
		}
	}
}

// TestCtlAPI2 compares the v2 commands of etcdctl 3.4 and `quorate ctl`.
func TestCtlAPI2(t *testing.T) {
	harness.Parallel(t)
	for _, kind := range harness.Draw(t, 1, harness.Real34, harness.Ours) {
		t.Run(kind.String(), func(t *testing.T) {
			harness.Parallel(t)
			compareAPI2(t, kind)
		})
	}
}

// compareAPI2 runs the v2 corpus with both tools, each against its own server of the given kind.
func compareAPI2(t *testing.T, kind harness.Kind) {
	t.Helper()
	tools := fixture.OwnTools(t)
	shells := []api2Shell{newAPI2Shell(t, kind, fixture.Etcdctl34(t)), newAPI2Shell(t, kind, tools.Ours, "ctl")}
	// etcdctl sometimes prefers a fast response to a timeout that has expired, so timeouts need a silent server.
	silent := expect.ResultOf(net.Listen("tcp", "127.0.0.1:0"))(t)
	defer silent.Close()
	resetting := resettingServer(t)
	for _, s := range shells {
		s.Names["$SILENT"], s.Names["$RESETTING"] = silent.Addr().String(), resetting
	}
	commands := cli.ParseCorpus(t, filepath.Join("testdata", "api2.txt"))
	api2Corpus(t, commands, []string{"etcdctl 3.4", "quorate ctl"}, shells)
	if !t.Failed() {
		t.Logf("evidence: %d commands of API 2 print the same by etcdctl 3.4 and by quorate ctl, on %s", len(commands), kind)
	}
}

// resettingServer returns the address of a server that resets each connection after its first byte.
func resettingServer(t *testing.T) string {
	t.Helper()
	listener := expect.ResultOf(net.Listen("tcp", "127.0.0.1:0"))(t)
	t.Cleanup(func() { listener.Close() })
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			_, _ = conn.Read(make([]byte, 1)) // closing with unread data sends a reset
			conn.Close()
		}
	}()
	return listener.Addr().String()
}

// TestCtlAPI2Advice checks the remedies that Quorate adds to the errors for common mistakes with the v2 commands.
func TestCtlAPI2Advice(t *testing.T) {
	harness.Parallel(t)
	tools := fixture.OwnTools(t)
	m := harness.Launch(t, harness.Real34) // without --enable-v2
	for _, test := range []struct{ line, want string }{
		{"put a b", "No help topic for 'put'; this is API 2, for that command set ETCDCTL_API=3"},
		{"--endpoints 127.0.0.1:2379 ls", "; write http://127.0.0.1:2379"},
		{"--endpoints localhost:2379 --no-sync ls", "; write http:// before it"},
		{"ls", "; this server has no v2 API: start it with --enable-v2, or set ETCDCTL_API=3"},
		{"user list", "; this server has no v2 API: start it with --enable-v2, or set ETCDCTL_API=3"},
		{"member list", "; this server has no v2 API: start it with --enable-v2, or set ETCDCTL_API=3"},
		{"backup", "; name the data directory with --data-dir"},
	} {
		cmd := exec.Command(tools.Ours, append([]string{"ctl"}, strings.Fields(test.line)...)...)
		cmd.Dir = t.TempDir()
		cmd.Env = append(harness.CleanEnv(), "ETCDCTL_API=2", "ETCDCTL_ENDPOINTS="+m.ClientURL())
		var stderr strings.Builder
		cmd.Stderr = &stderr
		if err := cmd.Run(); err == nil || !strings.Contains(stderr.String(), test.want) {
			t.Errorf("%s: %v, %q", test.line, err, stderr.String())
		}
	}
}

// TestCtlAPI2SRV compares how both tools find their endpoints in SRV records.
func TestCtlAPI2SRV(t *testing.T) {
	harness.Parallel(t)
	tools := fixture.OwnTools(t)
	dns := fakedns.Start(t)
	m := harness.Launch(t, harness.Real34, "--enable-v2")
	record := fakedns.SRVRecord("m1"+fakedns.Domain, fixture.PortOf(m.ClientURL()))
	dns.Set("_etcd-client._tcp.plain.test.", record)
	dns.Set("_etcd-client-some._tcp.some.test.", record)
	conf := filepath.Join(t.TempDir(), "resolv.conf")
	if err := os.WriteFile(conf, []byte("nameserver "+dns.Address+"\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	see := func(line string, tool ...string) string {
		s := api2Shell{cli.NewShell(t, m, append([]string{fakedns.Wrapper}, tool[1:]...)...)}
		words := strings.Fields(line)
		env := []string{"RESOLV_CONF=" + conf, "MEMBER=" + tool[0]}
		for cli.Environment.MatchString(words[0]) {
			env, words = append(env, words[0]), words[1:]
		}
		return s.see(t.Context(), cli.Command{Text: line, Args: words, Env: env})
	}
	lines := []string{
		"--debug -D plain.test --insecure-discovery ls", "--debug --no-sync -D plain.test --insecure-discovery ls",
		"ETCDCTL_DISCOVERY_SRV=plain.test ETCDCTL_INSECURE_DISCOVERY=1 --debug --no-sync ls",
		"--debug --no-sync -D plain.test ls", "--debug -D nothing.test ls",
		"ETCDCTL_DISCOVERY_SRV_NAME=some --debug --no-sync --discovery-srv some.test --insecure-discovery ls",
	}
	for _, line := range lines {
		theirs, ours := see(line, fixture.Etcdctl34(t)), see(line, tools.Ours, "ctl")
		if theirs != ours {
			t.Errorf("%s\netcdctl 3.4:\n%s\nquorate ctl:\n%s", line, theirs, ours)
		}
		if testing.Verbose() {
			t.Logf("%s\n%s", line, theirs)
		}
	}
}

// TestCtlAPI2Cluster compares the health and membership commands of both tools on a three-member cluster.
func TestCtlAPI2Cluster(t *testing.T) {
	harness.Parallel(t)
	tools := fixture.OwnTools(t)
	kinds := []harness.Kind{harness.Real34, harness.Real34, harness.Real34}
	var shells []api2Shell
	var clusters []*harness.Cluster
	for _, tool := range [][]string{{fixture.Etcdctl34(t)}, {tools.Ours, "ctl"}} {
		c := harness.LaunchCluster(t, false, kinds, "--enable-v2", "--strict-reconfig-check=false")
		c.WaitLeader(c.Members...)
		s := api2Shell{cli.NewShell(t, c.Members[0], tool...)}
		for i, m := range c.Members {
			s.Names[fmt.Sprintf("$ID%d", i+1)] = fmt.Sprintf("%x", c.MustID(m))
			s.Names[fmt.Sprintf("$HOST%d", i+1)] = m.Endpoint()
			s.Names[fmt.Sprintf("$PEER%d", i+1)] = strings.TrimPrefix(m.PeerURL(), "http://")
		}
		s.settle(t)
		shells, clusters = append(shells, s), append(clusters, c)
	}
	run := func(lines ...string) {
		t.Helper()
		for _, line := range lines {
			// Each tool asks any member, so all must have applied the last change.
			for _, c := range clusters {
				if len(c.Running()) > 1 {
					c.Settle()
				}
			}
			command := cli.Command{Text: line, Args: strings.Fields(line), Mixed: true} // members are listed in ID order
			api2Corpus(t, []cli.Command{command}, []string{"etcdctl 3.4", "quorate ctl"}, shells)
		}
	}
	run("cluster-health", "set /a 1", "member remove m3", "member update $ID1 http://$PEER1")
	for _, c := range clusters {
		c.Members[2].Kill()
		c.WaitLeader(c.Members[:2]...) // the killed member may have been the leader
	}
	run("cluster-health", "get -q /a", "member remove $ID3", "member remove $ID3", "cluster-health", "set /a 2",
		"member add m4 http://127.0.0.1:1")
	// A new member's id is made of its URL and the current second. Within the same second etcd reports a duplicate id
	// instead of a duplicate URL.
	time.Sleep(time.Second)
	run("member add m5 http://127.0.0.1:1")
	for _, c := range clusters {
		c.Members[1].Kill()
	}
	run("--endpoints http://$HOST2 cluster-health", "--endpoints http://$HOST2,http://$HOST2 --no-sync ls /")
}

// TestCtlAPI2Backup backs up one data directory with both tools, and starts a member on each copy.
func TestCtlAPI2Backup(t *testing.T) {
	harness.Parallel(t)
	tools := fixture.OwnTools(t)
	m := harness.Launch(t, harness.Real34, "--enable-v2", "--snapshot-count=10")
	s := api2Shell{cli.NewShell(t, m, fixture.Etcdctl34(t))}
	client := m.Client()
	for i := range 40 {
		s.see(t.Context(), cli.Command{Args: []string{"set", fmt.Sprintf("/k%02d", i%25), strconv.Itoa(i)}})
		if _, err := client.Put(t.Context(), fmt.Sprintf("three%02d", i%7), strconv.Itoa(i)); err != nil {
			t.Fatal(err)
		}
	}
	client.Close()
	harness.MustStop(t, m)
	refuseOwnBackup(t, tools)
	for _, flags := range [][]string{nil, {"--with-v3"}} {
		var found []string
		for _, tool := range [][]string{{fixture.Etcdctl34(t)}, {tools.Ours, "ctl"}} {
			dir := filepath.Join(t.TempDir(), "backup")
			args := append(slices.Clone(tool[1:]), "backup", "--data-dir", m.Dir, "--backup-dir", dir)
			cmd := exec.Command(tool[0], append(args, flags...)...)
			cmd.Env = append(harness.CleanEnv(), "ETCDCTL_API=2")
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Fatalf("%v: %v\n%s", tool, err, out)
			}
			copied := m.Clone(harness.Real34, dir)
			copied.Flags = []string{"--enable-v2", "--force-new-cluster"}
			harness.MustStart(t, copied)
			s := api2Shell{cli.NewShell(t, copied, fixture.Etcdctl34(t))}
			keys := s.see(t.Context(), cli.Command{Args: []string{"-o", "json", "ls", "--sort", "-r"}})
			client := copied.Client()
			rows, err := client.Get(t.Context(), "three", clientv3.WithPrefix())
			client.Close()
			harness.MustStop(t, copied)
			if err != nil {
				t.Fatal(err)
			}
			if want := 7 * len(flags); len(rows.Kvs) != want || strings.Count(keys, `"value":"`) < 25 {
				t.Errorf("%v: %d rows of the v3 API, not %d, and of the v2 API\n%s", tool, len(rows.Kvs), want, keys)
			}
			found = append(found, fmt.Sprint(keys, rows.Kvs))
		}
		// With --with-v3, etcdctl renumbers log entries and thereby loses v3 writes, so the copies may differ.
		if flags == nil && found[0] != found[1] {
			t.Errorf("backup %v\netcdctl 3.4: %s\nquorate ctl: %s", flags, found[0], found[1])
		}
	}
}

// refuseOwnBackup checks that backup rejects a Quorate data directory, whose v2 keys are in the database.
func refuseOwnBackup(t *testing.T, tools *harness.Tools) {
	t.Helper()
	m := harness.Launch(t, harness.Ours, "--enable-v2")
	s := api2Shell{cli.NewShell(t, m, tools.Ours, "ctl")}
	if out := s.see(t.Context(), cli.Command{Args: []string{"set", "/k", "v"}}); !strings.Contains(out, "exit 0") {
		t.Fatal(out)
	}
	for _, running := range []bool{true, false} {
		if !running {
			harness.MustStop(t, m)
		}
		dir := filepath.Join(t.TempDir(), "backup")
		out := s.see(t.Context(), cli.Command{Args: []string{"backup", "--data-dir", m.Dir, "--backup-dir", dir}})
		_, err := os.Stat(dir)
		if !strings.Contains(out, "use etcdctl snapshot save") || !os.IsNotExist(err) {
			t.Errorf("running %v: %s, %v", running, out, err)
		}
	}
}
