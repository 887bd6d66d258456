package startup

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/httpcall"
)

// registry is the key prefix under which members register at a discovery service.
const registry = "/_etcd/registry/"

// foundBy configures the members to find each other through these flags instead of --initial-cluster.
func foundBy(c *harness.Cluster, flags ...string) {
	for _, m := range c.Members {
		m.Bare, m.Flags = true, append([]string{
			"--name=" + m.Name, "--data-dir=" + m.Dir,
			"--listen-client-urls=" + m.ClientURL(), "--advertise-client-urls=" + m.ClientURL(),
			"--listen-peer-urls=" + m.PeerURL(), "--initial-advertise-peer-urls=" + m.AdvertisedPeerURL(),
		}, flags...)
	}
}

// TestBootstrapDiscovery lets etcd and Quorate members find each other through a discovery service that runs on either
// server, with and without a password.
func TestBootstrapDiscovery(t *testing.T) {
	harness.Parallel(t)
	for _, one := range []struct {
		service harness.Kind
		members []harness.Kind
		auth    bool
	}{
		{harness.Real, []harness.Kind{harness.Ours, harness.Ours, harness.Real}, false},
		{harness.Ours, []harness.Kind{harness.Ours, harness.Real, harness.Ours}, false},
		{harness.Real, []harness.Kind{harness.Real, harness.Ours, harness.Ours}, true},
	} {
		t.Run(fmt.Sprintf("%v by %s, password %v", one.members, one.service, one.auth), func(t *testing.T) {
			harness.Parallel(t)
			service := harness.Launch(t, one.service, fixture.CheapBcrypt...)
			client := service.Client()
			defer client.Close()
			fixture.MustPut(t, client, registry+"some-token/_config/size", "3")
			flags := []string{"--discovery-token=some-token",
				// The first endpoint is down, so the members must try the next one.
				"--discovery-endpoints=127.0.0.1:1," + service.Endpoint()}
			if one.auth {
				fixture.EnableAuth(t, client)
				// etcd exits if its login takes longer than the dial timeout, which is 2 s by default.
				flags = append(flags, "--discovery-user=root", "--discovery-password=secret", "--discovery-dial-timeout=20s")
			}
			c := harness.NewCluster(t, false, one.members)
			foundBy(c, flags...)
			c.Start(c.Members...)
			clusters.Check(t, c)
			// A member that already has a WAL skips discovery, and logs a message about that.
			for _, m := range c.Members[:2] {
				harness.MustStop(t, m)
			}
			harness.MustStop(t, service)
			c.Start(c.Members[:2]...)
			for _, m := range c.Members[:2] {
				line := fixture.LogEntry(t, m, "discovery token is ignored since cluster already initialized; valid logs are found")
				if want := filepath.Join(m.Dir, "member", "wal"); line["wal-dir"] != want {
					t.Errorf("%s: %v is not in %s", m.Kind, line["wal-dir"], want)
				}
			}
		})
	}
}

// TestBootstrapInterrupted sends SIGTERM to an etcd and a Quorate member while they wait for their peers. Both must
// exit with the same status, and must still form the cluster after a restart.
func TestBootstrapInterrupted(t *testing.T) {
	harness.Parallel(t)
	service := harness.Launch(t, harness.Real)
	client := service.Client()
	defer client.Close()
	fixture.MustPut(t, client, registry+"t/_config/size", "3")
	c := harness.NewCluster(t, false, []harness.Kind{harness.Real, harness.Ours, harness.Ours})
	foundBy(c, "--discovery-token=t", "--discovery-endpoints="+service.Endpoint())
	ends := map[string]bool{}
	for _, m := range c.Members[:2] {
		if err := m.Spawn(); err != nil {
			t.Fatal(err)
		}
		fixture.WaitForMessage(t, m, "waiting for peers from discovery service")
		_ = syscall.Kill(m.Pid(), syscall.SIGTERM)
		select {
		case <-m.Exited():
		case <-time.After(harness.StopTimeout):
			t.Fatalf("%s is still running after SIGTERM", m.Kind)
		}
		ends[m.ExitText()] = true
	}
	if len(ends) != 1 {
		t.Errorf("the members exit with different statuses: %v", ends)
	}
	c.Start(c.Members...)
	clusters.Check(t, c)
	// The registration of a member that has lost its data does not let it return under its old ID.
	lost := c.Members[2]
	lost.Kill()
	if err := os.RemoveAll(lost.Dir); err != nil {
		t.Fatal(err)
	}
	if said := fixture.StartError(t, lost); !strings.Contains(said, "has already been bootstrapped") {
		t.Error(said)
	}
}

// TestBootstrapErrors compares the errors of members that cannot find each other.
func TestBootstrapErrors(t *testing.T) {
	harness.Parallel(t)
	service := harness.Launch(t, harness.Real)
	locked := harness.Launch(t, harness.Real)
	client := service.Client()
	defer client.Close()
	for key, value := range map[string]string{
		"zero/_config/size": "0", "word/_config/size": "three", "minus/_config/size": "-1",
		"full/_config/size": "1", "full/members/1": "other=http://127.0.0.1:1",
		"url/_config/size": "2", "url/members/1": "other=nonsense",
		"twice/_config/size": "2", "right/_config/size": "3",
	} {
		fixture.MustPut(t, client, registry+key, value)
	}
	port := harness.FreePort()
	peer := fmt.Sprintf("http://127.0.0.1:%d", port)
	fixture.MustPut(t, client, registry+"twice/members/1", "other="+peer)
	lockedClient := locked.Client()
	defer lockedClient.Close()
	fixture.EnableAuth(t, lockedClient)
	by := func(token string) []string {
		return []string{"--discovery-endpoints=" + service.Endpoint(), "--discovery-token=" + token}
	}
	cases := map[string][]string{
		"no size":         by("nothing"),
		"size zero":       by("zero"),
		"size a word":     by("word"),
		"size negative":   by("minus"),
		"full":            by("full"),
		"other URL bad":   by("url"),
		"other URL equal": by("twice"),
		"existing":        append(by("right"), "--initial-cluster-state=existing"),
		"wrong password": {"--discovery-endpoints=" + locked.Endpoint(), "--discovery-token=t",
			"--discovery-user=root", "--discovery-password=wrong"},
		"two ways":           append(by("right"), "--discovery-srv=example.com"),
		"and a list":         append(by("right"), "--initial-cluster=m1="+peer),
		"SRV and a list":     {"--discovery-srv=example.com", "--initial-cluster=m1=" + peer},
		"no token":           {"--discovery-endpoints=" + service.Endpoint()},
		"no endpoints":       {"--discovery-token=t"},
		"empty endpoint":     {"--discovery-endpoints=a:1,,b:1", "--discovery-token=t"},
		"no list":            {"--initial-cluster="},
		"a service name":     {"--discovery-srv-name=a"},
		"a list, not listed": {"--initial-cluster=other=" + peer},
	}
	for name, flags := range cases {
		t.Run(name, func(t *testing.T) {
			harness.Parallel(t)
			var out [2]string
			// Run them one after the other, because both advertise the same URLs.
			for _, kind := range []harness.Kind{harness.Real, harness.Ours} {
				m := harness.NewMember(kind, t.TempDir())
				t.Cleanup(m.Kill)
				m.Bare, m.Flags = true, append([]string{
					"--name=m1", "--data-dir=" + m.Dir,
					"--listen-client-urls=" + m.ClientURL(), "--advertise-client-urls=" + m.ClientURL(),
					"--listen-peer-urls=" + m.PeerURL(), "--initial-advertise-peer-urls=" + peer,
				}, flags...)
				out[kind] = fixture.StartError(t, m)
			}
			if out[0] != out[1] {
				timedOut := strings.Contains(out[0]+out[1], "deadline exceeded")
				harness.TimingIf(t, timedOut).Errorf("%s", expect.SideBySide(out[0], out[1]))
			}
			t.Log(out[0])
		})
	}
}

// TestBootstrapNotifiesSystemd compares the notifications to systemd, through a socket file and an abstract socket.
func TestBootstrapNotifiesSystemd(t *testing.T) {
	harness.Parallel(t)
	for _, where := range []string{"file", "abstract", "missing"} {
		t.Run(where, func(t *testing.T) {
			out := fixture.Both(func(kind harness.Kind) string { return notified(t, kind, where) })
			if out[0] != out[1] {
				t.Error(expect.SideBySide(out[0], out[1]))
			}
			t.Log(out[0])
		})
	}
}

func notified(t *testing.T, kind harness.Kind, where string) string {
	dir := t.TempDir()
	address := filepath.Join(dir, "notify")
	if where == "abstract" {
		address = fmt.Sprintf("@quorate-test-%d-%s", os.Getpid(), kind)
	}
	m := harness.NewMember(kind, dir)
	t.Cleanup(m.Kill)
	m.Env = []string{"NOTIFY_SOCKET=" + address}
	if where == "missing" {
		// The member must serve even if nothing listens on the socket.
		if err := m.Start(); err != nil {
			return err.Error()
		}
		fixture.WaitForMessage(t, m, "failed to notify systemd for readiness")
		return stopped(m)
	}
	socket, err := listenNotify(address)
	if err != nil {
		return err.Error()
	}
	defer socket.Close()
	heard := make(chan string, 10)
	go func() {
		defer close(heard)
		buffer := make([]byte, 4096)
		for {
			n, err := socket.Read(buffer)
			if err != nil {
				return
			}
			heard <- string(buffer[:n])
		}
	}()
	if err := m.Spawn(); err != nil {
		return err.Error()
	}
	var lines []string
	select {
	case first := <-heard:
		lines = append(lines, first)
	case <-time.After(harness.StartTimeout):
		return "not ready\n" + m.LogTail(5)
	}
	// The first request after the notification must succeed.
	client := m.Client()
	_, err = client.Get(t.Context(), "a")
	client.Close()
	lines = append(lines, fmt.Sprint("get: ", err), stopped(m))
	socket.Close()
	for line := range heard {
		lines = append(lines, line)
	}
	return expect.JoinLines(lines)
}

func stopped(m *harness.Member) string {
	if err := m.Stop(); err != nil {
		return err.Error()
	}
	return " " + m.ExitText()
}

// TestBootstrapDataDirPermissions compares the permissions of the data directory, and the warning when other users can
// read it.
func TestBootstrapDataDirPermissions(t *testing.T) {
	harness.Parallel(t)
	for name, mode := range map[string]os.FileMode{"new": 0, "private": 0o700, "open": 0o755, "group": 0o750 | os.ModeSetgid} {
		t.Run(name, func(t *testing.T) {
			out := fixture.Both(func(kind harness.Kind) string {
				m := harness.Prepare(t, kind)
				if mode != 0 {
					if err := os.Mkdir(m.Dir, 0o700); err != nil {
						return err.Error()
					}
					if err := os.Chmod(m.Dir, mode); err != nil {
						return err.Error()
					}
				}
				if err := m.Start(); err != nil {
					return err.Error()
				}
				var lines []string
				_ = filepath.WalkDir(m.Dir, func(path string, entry os.DirEntry, err error) error {
					if info, e := os.Stat(path); err == nil && e == nil && !strings.HasSuffix(path, ".tmp") && entry.Name() != "db.sums" && entry.Name() != "stamps.json" {
						lines = append(lines, fmt.Sprint(info.Mode(), strings.TrimPrefix(path, m.Dir)))
					}
					return nil
				})
				if mode != 0 && mode != 0o700 {
					said := fmt.Sprint(fixture.LogEntry(t, m, "check file permission")["error"])
					lines = append(lines, strings.ReplaceAll(said, m.Dir, "DIR"))
				} else if strings.Contains(m.LastLog(), "check file permission") {
					lines = append(lines, "said something of permissions")
				}
				return expect.JoinLines(lines)
			})
			if out[0] != out[1] {
				t.Error(expect.SideBySide(out[0], out[1]))
			}
			t.Log(out[0])
		})
	}
}

// TestBootstrapUnixSocketPermissions compares the permissions of a unix socket file, and checks that the file left by a
// killed member does not prevent the next start.
func TestBootstrapUnixSocketPermissions(t *testing.T) {
	harness.Parallel(t)
	out := fixture.Both(func(kind harness.Kind) string {
		dir := t.TempDir()
		socket := filepath.Join(dir, "clients:1")
		m := harness.Prepare(t, kind)
		m.Flags = append(m.Flags, "--listen-client-urls="+m.ClientURL()+",unix://"+socket)
		var lines []string
		for range 2 {
			if err := m.Start(); err != nil {
				return err.Error()
			}
			info, err := os.Stat(socket)
			if err != nil {
				return err.Error()
			}
			lines = append(lines, fmt.Sprint(info.Mode(), " ", httpcall.ProbeGRPC("unix:"+socket)))
			m.Kill()
			_, err = os.Stat(socket)
			lines = append(lines, fmt.Sprint("left behind: ", err == nil))
		}
		return expect.JoinLines(lines)
	})
	if out[0] != out[1] {
		t.Error(expect.SideBySide(out[0], out[1]))
	}
	t.Log(out[0])
}
