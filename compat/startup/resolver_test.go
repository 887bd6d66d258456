//go:build linux

package startup

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fakedns"
	"quorate/compat/internal/fixture"
)

// The name servers of TestResolverMatchesGo. Nothing listens on any other address.
const (
	nsGood     = "127.0.0.1"
	nsSilent   = "127.0.0.2"
	nsRefusing = "127.0.0.3"
	nsPublic   = "127.0.0.4" // knows no name, and says so at once
	nsSlow     = "127.0.0.5"
	nsNoAAAA   = "127.0.0.6"
	nsTCPOnly  = "127.0.0.7"
)

var resolverZone = map[string][]string{
	"m1.kv.test.":         {"127.0.1.1"},
	"m1.kv.test.kv.test.": {"127.0.1.2"},
	"m1.own.test.":        {"127.0.1.3"},
	"app_m1_1.kv.test.":   {"127.0.1.4"},
	"m1.cluster.local.":   {"127.0.1.5"},
	"alias.kv.test.":      {"127.0.1.6"},
	"large.kv.test.":      {"127.0.1.7"},
	"six.kv.test.":        {"::1"},
	"both.kv.test.":       {"127.0.1.8", "::1"},
}

// resolverCase names the address that a connection to host must reach, or "" if host has no address.
type resolverCase struct{ name, conf, hosts, host, want string }

func resolverCases() []resolverCase {
	servers := func(all ...string) string { return "nameserver " + strings.Join(all, "\nnameserver ") + "\n" }
	const m1, address, quick = "m1.kv.test", "127.0.1.1", "options timeout:1 attempts:1\n"
	return []resolverCase{
		{"empty files", "", "", m1, address},
		{"unknown name", "", "", "none.kv.test", ""},
		{"comments and junk", "# caf\xe9\n;x\nlookup file\nnameserver x\nnameserver\t::1 # y\r\n", "", m1, address},
		{"systemd", servers(nsGood) + "options edns0 trust-ad\nsearch .\n", "", m1, address},
		{"Docker", "search kv.test\noptions ndots:0\n", "", "app_m1_1", "127.0.1.4"},
		{"Kubernetes", "search svc.cluster.local cluster.local\noptions ndots:5\n", "", "m1", "127.0.1.5"},
		{"ndots", "search kv.test\noptions ndots:5\n", "", m1, "127.0.1.2"},
		{"absolute name", "search kv.test\noptions ndots:5\n", "", m1 + ".", address},
		{"domain after search", "search own.test\ndomain kv.test\n", "", "m1", address},
		{"long search list", "search a b c d e f g kv.test.\n", "", "m1", address},
		{"failing search domain", "search broken.test kv.test\n", "", "m1", address},
		{"domain of the machine", "", "", "m1", "127.0.1.3"},
		{"alias", "", "", "alias.kv.test", "127.0.1.6"},
		{"truncated response", "", "", "large.kv.test", "127.0.1.7"},
		{"IPv6 only", "", "", "six.kv.test", "::1"},
		{"both families", "", "", "both.kv.test", "::1"},
		{"server with a zone", servers("fe80::53%lo"), "", m1, address},
		{"unspecified server", servers("0.0.0.0"), "", m1, address},
		{"use-vc", servers(nsTCPOnly) + "options use-vc\n", "", m1, address},
		{"first server down", servers("127.0.0.99", nsGood), "", m1, address},
		{"first server refuses", servers(nsRefusing, nsGood), "", m1, address},
		{"first server silent", servers(nsSilent, nsGood) + quick, "", m1, address},
		{"first server slow", servers(nsSlow, nsPublic), "", m1, address},
		{"first server denies", servers(nsPublic, nsGood), "", m1, ""},
		{"AAAA dropped", servers(nsNoAAAA) + quick, "", m1, address},
		{"hosts before DNS", "", "127.0.2.1 other M1.KV.test # x\n", m1, "127.0.2.1"},
		{"hosts with junk", "", "# caf\xe9\nx a_b\n#127.0.2.9 a_b\n 127.0.2.1\ta_b\r\n", "a_b", "127.0.2.1"},
		{"hosts with a final dot", "", "127.0.2.1 m1.kv.test.", m1, "127.0.2.1"},
		{"hosts and an absolute name", "", "127.0.2.1 m1.kv.test\n", m1 + ".", "127.0.2.1"},
		{"hosts without DNS", servers(nsSilent), "127.0.0.1 localhost\n::1 localhost\n", "localhost", "::1"},
	}
}

// TestResolverMatchesGo checks that Quorate connects to the same address as Go's resolver, for common forms of
// resolv.conf and hosts. The test runs itself again in new namespaces, and from there once for each of Go's lookups.
func TestResolverMatchesGo(t *testing.T) {
	harness.Need(t, "ip")
	if address := os.Getenv("RESOLVER_DIAL"); address != "" {
		fmt.Println(reachedAddress(address))
	} else if binary := os.Getenv("RESOLVER_BINARY"); binary != "" {
		compareResolvers(t, binary)
	} else {
		harness.NeedRoot(t)
		harness.Parallel(t)
		command := resolverProcess(t.Context(), "RESOLVER_BINARY="+fixture.BinaryOf(t, harness.Ours))
		command.SysProcAttr = &syscall.SysProcAttr{
			Cloneflags:   syscall.CLONE_NEWNET | syscall.CLONE_NEWUTS | syscall.CLONE_NEWPID,
			Unshareflags: syscall.CLONE_NEWNS,
		}
		if out, err := command.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
	}
}

func resolverProcess(ctx context.Context, variable string) *exec.Cmd {
	command := exec.CommandContext(ctx, "/proc/self/exe", "-test.run=^TestResolverMatchesGo$", "-test.timeout=3m")
	command.Env = append(os.Environ(), variable, "GODEBUG=netdns=go")
	return command
}

// reachedAddress connects to a server of serveOwnAddress, and returns its response.
func reachedAddress(address string) (reached string) {
	if conn, err := net.Dial("tcp", address); err == nil {
		defer conn.Close()
		_, _ = fmt.Fscan(conn, &reached)
	}
	return reached
}

// serveOwnAddress tells each client which address it has connected to.
func serveOwnAddress(listener net.Listener) {
	for {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		fmt.Fprintln(conn, conn.LocalAddr().(*net.TCPAddr).IP)
		conn.Close()
	}
}

func compareResolvers(t *testing.T, binary string) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	check(exec.Command("ip", "link", "set", "lo", "up").Run())
	check(exec.Command("ip", "address", "add", "fe80::53/64", "dev", "lo", "nodad").Run())
	check(syscall.Sethostname([]byte("machine.own.test")))
	directory := t.TempDir()
	write := func(name, text string) { check(os.WriteFile(filepath.Join(directory, name), []byte(text), 0o644)) }
	for _, name := range []string{"resolv.conf", "hosts", "nsswitch.conf"} {
		write(name, "")
		check(syscall.Mount(filepath.Join(directory, name), "/etc/"+name, "", syscall.MS_BIND, ""))
	}
	for _, server := range []string{nsGood, nsSilent, nsRefusing, nsPublic, nsSlow, nsNoAAAA, "::1", "fe80::53%lo"} {
		go fakedns.ServeUDP(expect.ResultOf(net.ListenPacket("udp", net.JoinHostPort(server, "53")))(t), zoneAt(server))
	}
	for _, server := range []string{nsGood, nsTCPOnly} {
		go fakedns.ServeTCP(expect.ResultOf(net.Listen("tcp", server+":53"))(t), zoneAt(server))
	}
	go serveOwnAddress(expect.ResultOf(net.Listen("tcp", ":2379"))(t))

	// Cases with the same host share a gateway, which must therefore notice the changed files.
	gateways, port := map[string]string{}, 3000
	throughGateway := func(host, hosts string) string {
		if gateways[host] == "" {
			write("hosts", "127.0.3.1 "+host) // A gateway starts only if its endpoint resolves.
			port++
			gateways[host] = fmt.Sprintf("127.0.0.1:%d", port)
			// The gateway ends with the PID namespace.
			check(exec.Command(binary, "gateway", "start", "--endpoints="+host+":2379",
				"--listen-addr="+gateways[host]).Start())
			expect.Eventually(t, "the gateway listens", func() bool {
				sockets := expect.ResultOf(os.ReadFile("/proc/net/tcp"))(t)
				return strings.Contains(string(sockets), fmt.Sprintf(":%04X ", port))
			})
		}
		write("hosts", hosts)
		reached := reachedAddress(gateways[host])
		if reached == "" {
			delete(gateways, host) // It has deactivated its endpoint.
		}
		return reached
	}
	compare := func(c resolverCase, order string) {
		write("resolv.conf", c.conf)
		write("hosts", c.hosts)
		write("nsswitch.conf", "hosts: "+order+"\n")
		out := expect.ResultOf(resolverProcess(t.Context(), "RESOLVER_DIAL="+c.host+":2379").Output())(t)
		theirs, _, _ := strings.Cut(string(out), "\n")
		// Disable the system's resolver, so that it cannot hide a failure of Quorate's.
		write("nsswitch.conf", "hosts: absent [UNAVAIL=return] "+order+"\n")
		if ours := throughGateway(c.host, c.hosts); ours != c.want || theirs != c.want {
			t.Errorf("%s: Quorate reached %q and Go %q, want %q", c.name, ours, theirs, c.want)
		}
	}
	for _, c := range resolverCases() {
		compare(c, "files dns")
	}
	const listed = "127.0.2.1 m1.kv.test none.kv.test\n"
	for _, order := range []string{"dns files", "other files"} {
		compare(resolverCase{order + ": stale hosts", "", listed, "m1.kv.test", "127.0.1.1"}, order)
		compare(resolverCase{order + ": only in hosts", "", listed, "none.kv.test", "127.0.2.1"}, order)
		compare(resolverCase{order + ": server refuses", "nameserver " + nsRefusing, listed, "m1.kv.test", "127.0.2.1"}, order)
	}
	// Only the system's resolver knows this short form of an address.
	for _, server := range []string{nsGood, nsSilent} {
		write("resolv.conf", "nameserver "+server+"\n")
		if reached := throughGateway("127.9", ""); reached != "127.0.0.9" {
			t.Errorf("a name of the system's resolver, with the server %s: reached %q", server, reached)
		}
	}
}

// zoneAt serves resolverZone with the faults of the given server.
func zoneAt(server string) fakedns.Handler {
	return func(asked []byte, datagram bool) []byte {
		var m dnsmessage.Message
		if m.Unpack(asked) != nil || len(m.Questions) != 1 {
			return nil
		}
		question := m.Questions[0]
		name := strings.ToLower(question.Name.String())
		m.Response, m.RecursionAvailable = true, true
		header := dnsmessage.ResourceHeader{Name: question.Name, Class: dnsmessage.ClassINET, TTL: 3600}
		add := func(body dnsmessage.ResourceBody) {
			m.Answers = append(m.Answers, dnsmessage.Resource{Header: header, Body: body})
		}
		switch {
		case server == nsSilent, server == nsNoAAAA && question.Type == dnsmessage.TypeAAAA:
			return nil
		case server == nsRefusing:
			m.RCode = dnsmessage.RCodeRefused
		case strings.HasSuffix(name, ".broken.test."):
			m.RCode = dnsmessage.RCodeServerFailure
		case server == nsPublic, resolverZone[name] == nil:
			m.RCode = dnsmessage.RCodeNameError
		case server == nsSlow:
			time.Sleep(500 * time.Millisecond)
		case name == "large.kv.test.":
			m.Truncated = datagram
		case name == "alias.kv.test.":
			target := dnsmessage.MustNewName("target.other.test.")
			add(&dnsmessage.CNAMEResource{CNAME: target})
			header.Name = target
		}
		for _, address := range resolverZone[name] {
			switch ip := net.ParseIP(address); {
			case m.RCode != dnsmessage.RCodeSuccess || m.Truncated:
			case ip.To4() != nil && question.Type == dnsmessage.TypeA:
				add(&dnsmessage.AResource{A: [4]byte(ip.To4())})
			case ip.To4() == nil && question.Type == dnsmessage.TypeAAAA:
				add(&dnsmessage.AAAAResource{AAAA: [16]byte(ip)})
			}
		}
		packed, _ := m.Pack()
		return packed
	}
}
