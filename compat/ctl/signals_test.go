package ctl

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/observe"
)

// again repeats a signal until the tool exits, like an impatient user.
func (h *held) again(signal syscall.Signal) (int, string) {
	h.t.Helper()
	for range 20 {
		_ = h.cmd.Process.Signal(signal)
		select {
		case <-h.ended:
			return h.wait()
		case <-time.After(700 * time.Millisecond):
		}
	}
	h.t.Fatalf("%v does not end", h.cmd.Args)
	return 0, ""
}

// TestCtlSignals checks that signals stop lock, elect and check even if the member hangs, and that these commands leave
// no keys behind if the member responds.
func TestCtlSignals(t *testing.T) {
	harness.Parallel(t)
	tools, _ := ctlTools(t)
	ours := tools["quorate ctl"]
	m := harness.Launch(t, harness.Ours)
	client := m.Client()
	t.Cleanup(func() { _ = client.Close() })

	for _, test := range []struct {
		args   []string
		prefix string
		lines  int
	}{
		{[]string{"lock", "l", "--ttl", "600"}, "l/", 1},
		{[]string{"elect", "e", "one"}, "e/", 1},
		{[]string{"lock", "x", "--ttl", "600", "--stop-on-loss=false", "--", "sh", "-c", "echo in; sleep 3"}, "x/", 1},
	} {
		holder := startTool(t, ours, m, test.args...)
		for range test.lines {
			holder.line()
		}
		waiter := startTool(t, ours, m, test.args...)
		expect.Eventually(t, "two clients are queued", func() bool { return fixture.CountKeys(client, test.prefix) == 2 })
		fixture.WhilePaused(t, m, func() {
			for _, h := range []*held{waiter, holder} {
				if code, said := h.again(syscall.SIGINT); code != 1 || said != "Error: context canceled" {
					t.Errorf("%v: exit %d, %s", h.cmd.Args, code, said)
				}
			}
		})
		if _, err := client.Delete(t.Context(), test.prefix, clientv3.WithPrefix()); err != nil {
			t.Fatal(err)
		}
	}

	// A failed write to stdout ends the command and releases the lock.
	full, err := os.OpenFile("/dev/full", os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer full.Close()
	for prefix, args := range map[string][]string{"l/": {"lock", "l"}, "e/": {"elect", "e", "one"}} {
		cmd := exec.Command(ours[0], append(append(slices.Clone(ours[1:]), "--endpoints", m.Endpoint()), args...)...)
		cmd.Env, cmd.Stdout = harness.CleanEnv(), full
		if err := cmd.Run(); err == nil || fixture.CountKeys(client, prefix) != 0 {
			t.Errorf("%v: %v, and %d keys are left", args, err, fixture.CountKeys(client, prefix))
		}
	}

	for _, args := range [][]string{{"check", "perf"}, {"check", "datascale"}} {
		prefix := "/etcdctl-" + strings.Join(args, "-") + "/"
		busy := func() *held {
			h := startTool(t, ours, m, args...)
			expect.Eventually(t, "the command has written keys", func() bool { return fixture.CountKeys(client, prefix) > 0 })
			return h
		}
		// An interrupted `check perf` prints a verdict; an interrupted `check datascale` does not.
		wanted := []int{0, 1}
		if args[1] == "datascale" {
			wanted = []int{130}
		}
		if code, said := busy().stop(syscall.SIGINT); !slices.Contains(wanted, code) || fixture.CountKeys(client, prefix) != 0 {
			t.Errorf("%v: exit %d, %d keys are left\n%s", args, code, fixture.CountKeys(client, prefix), said)
		}
		h := busy()
		fixture.WhilePaused(t, m, func() {
			if code, said := h.again(syscall.SIGINT); code != 130 {
				t.Errorf("%v without its member: exit %d, %s", args, code, said)
			}
		})
		if _, err := client.Delete(t.Context(), prefix, clientv3.WithPrefix()); err != nil {
			t.Fatal(err)
		}
	}
}

// TestCtlLockAndKeepaliveSurviveOutage checks that a logged-in lock waiter and a lease keepalive survive an outage that
// lasts longer than the login timeout.
func TestCtlLockAndKeepaliveSurviveOutage(t *testing.T) {
	harness.Parallel(t)
	tools, _ := ctlTools(t)
	ours := tools["quorate ctl"]
	m := harness.Launch(t, harness.Real, fixture.CheapBcrypt...)
	client := m.Client()
	granted, err := client.Grant(t.Context(), 60)
	if err != nil {
		t.Fatal(err)
	}
	fixture.EnableAuth(t, client)
	_ = client.Close()
	m.Root = "secret"
	client = m.Client()
	defer client.Close()
	user := func(args ...string) *held {
		return startTool(t, append(slices.Clone(ours), "--user", "root:secret"), m, args...)
	}
	lease := user("lease", "keep-alive", fmt.Sprintf("%x", granted.ID))
	lease.line()
	holder := user("lock", "l", "--ttl", "60")
	holder.line()
	watchers := func() float64 {
		return observe.MetricOf(t, m.ClientURL()+"/metrics", "etcd_debugging_mvcc_watcher_total")
	}
	before := watchers()
	waiter := user("lock", "l", "--ttl", "60")
	// The waiter's key is visible before its write is answered, and a write without an answer fails.
	expect.Eventually(t, "the waiter watches the holder", func() bool { return fixture.CountKeys(client, "l/") == 2 && watchers() > before })
	waiter.quiet()
	m.Kill()
	time.Sleep(4 * time.Second)
	if err := m.Spawn(); err != nil {
		t.Fatal(err)
	}
	if code, said := holder.stop(syscall.SIGINT); code != 0 || said != "" {
		t.Errorf("the holder: exit %d, %s", code, said)
	}
	if key := waiter.line(); !strings.HasPrefix(key, "l/") {
		t.Errorf("the waiter prints %q", key)
	}
	if line := lease.line(); !strings.Contains(line, "keepalived with TTL(60)") {
		t.Errorf("the lease: %q", line)
	}
}

// TestCtlExplainsUnreachableEndpoint checks that the reason for an unreachable endpoint is logged exactly once.
func TestCtlExplainsUnreachableEndpoint(t *testing.T) {
	harness.Parallel(t)
	tools, _ := ctlTools(t)
	ours := tools["quorate ctl"]
	for _, args := range [][]string{
		{"get", "k", "--command-timeout", "300ms"},
		{"endpoint", "health", "--command-timeout", "300ms"},
		{"get", "k", "--command-timeout", "1s", "--dial-timeout", "10ms"},
	} {
		cmd := exec.Command(ours[0], append(append(slices.Clone(ours[1:]), "--endpoints", "127.0.0.1:1"), args...)...)
		cmd.Env = harness.CleanEnv()
		out, _ := cmd.CombinedOutput()
		if n := strings.Count(string(out), `"endpoint":"127.0.0.1:1","error":"connection refused"}`); n != 1 {
			t.Errorf("%v: the cause is logged %d times\n%s", args, n, out)
		}
	}
}
