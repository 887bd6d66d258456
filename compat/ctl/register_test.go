package ctl

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

func (h *held) prints(wanted string) {
	h.t.Helper()
	if line := h.line(); line != wanted {
		h.t.Fatalf("%v prints %q, and not %q", h.cmd.Args, line, wanted)
	}
}

// TestCtlRegister takes a registration through each event that ends it, on both products.
func TestCtlRegister(t *testing.T) {
	harness.Parallel(t)
	const key, address = "/examples/services/web/10.0.0.7:80", "10.0.0.7:80"
	for _, kind := range []harness.Kind{harness.Ours, harness.Real} {
		t.Run(fmt.Sprint(kind), func(t *testing.T) {
			harness.Parallel(t)
			m := harness.Launch(t, kind)
			client := fixture.Client(t, m)
			ready := filepath.Join(t.TempDir(), "ready")
			start := func(check ...string) *held {
				return startCtl(t, m.Endpoint(), append([]string{"register", key, address, "--ttl=600", "--command-timeout=1m"}, check...)...)
			}
			listed := func(h *held) int64 {
				t.Helper()
				h.prints("registered")
				kvs := fixture.MustGet(t, client, key).Kvs
				if len(kvs) != 1 || string(kvs[0].Value) != address || kvs[0].Lease == 0 {
					t.Fatalf("the listing is %v", kvs)
				}
				return kvs[0].Lease
			}
			stops := func(h *held, keys int) {
				t.Helper()
				if code, _ := h.stop(syscall.SIGTERM); code != 0 || int(fixture.CountKeys(client, key)) != keys {
					t.Fatalf("exit %d, with %d keys", code, fixture.CountKeys(client, key))
				}
			}

			h := start("--check-interval=50ms", "--check-timeout=1m", "--", "sh", "-c", `test -e "$0" || { echo >"$0.failed"; exit 1; }`, ready)
			expect.Eventually(t, "a check has failed", func() bool { _, err := os.Stat(ready + ".failed"); return err == nil })
			h.quiet()
			fixture.WriteFile(t, ready, "")
			lease := listed(h)

			expect.ResultOf(client.Delete(t.Context(), key))(t)
			if listed(h) != lease {
				t.Error("a deletion has replaced the lease")
			}
			fixture.MustPut(t, client, key, "a value that would never expire")
			listed(h)
			m.Kill()
			if err := m.Spawn(); err != nil {
				t.Fatal(err)
			}
			expect.Eventually(t, "the member is back", func() bool { return fixture.CountKeys(client, key) == 1 })
			expect.ResultOf(client.Revoke(t.Context(), clientv3.LeaseID(lease)))(t)
			if listed(h) == lease {
				t.Error("the revoked lease is in use")
			}

			if err := os.Remove(ready); err != nil {
				t.Fatal(err)
			}
			h.prints("withdrawn")
			if n := fixture.CountKeys(client, key); n != 0 {
				t.Errorf("%d keys are listed after a failed check", n)
			}
			fixture.WriteFile(t, ready, "")
			listed(h)

			// A successor that starts before the end of its predecessor keeps the key.
			successor := start()
			listed(successor)
			stops(h, 1)
			stops(successor, 0)
		})
	}
}

// TestCtlRegisterWithdrawsOnHangup requires that SIGHUP acts like SIGTERM, unless it is ignored as under nohup.
func TestCtlRegisterWithdrawsOnHangup(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours)
	client := fixture.Client(t, m)
	start := func(disposition string) *held {
		h := startLine(t, []string{"env", disposition, fixture.OwnTools(t).Ours, "ctl", "--endpoints=" + m.Endpoint(),
			"register", "k", "v", "--ttl=600", "--command-timeout=1m"})
		h.prints("registered")
		return h
	}
	if code, said := start("--default-signal=HUP").stop(syscall.SIGHUP); code != 0 || fixture.CountKeys(client, "k") != 0 {
		t.Fatalf("exit %d, with %d keys: %s", code, fixture.CountKeys(client, "k"), said)
	}

	h := start("--ignore-signal=HUP")
	expect.Succeeds(t)(nil, h.cmd.Process.Signal(syscall.SIGHUP))
	expect.ResultOf(client.Delete(t.Context(), "k"))(t)
	h.prints("registered")
}

// TestCtlRegisterRenews requires that the lease is renewed while the command runs, and expires after a crash.
func TestCtlRegisterRenews(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours)
	client := fixture.Client(t, m)
	h := startCtl(t, m.Endpoint(), "register", "k", "v", "--ttl=5")
	h.prints("registered")
	// This lease would expire later than one that is not renewed.
	later := expect.ResultOf(client.Grant(t.Context(), 6))(t).ID
	expect.ResultOf(client.Put(t.Context(), "later", "", clientv3.WithLease(later)))(t)
	expect.Eventually(t, "the later lease has expired", func() bool { return fixture.CountKeys(client, "later") == 0 })
	h.quiet()
	h.kill()
	expect.Eventually(t, "the key has expired", func() bool { return len(fixture.MustGet(t, client, "k").Kvs) == 0 })
}

// TestCtlRegisterKillsAHangingCheck requires that a check ends with its children, and counts as failed.
func TestCtlRegisterKillsAHangingCheck(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours)
	file := filepath.Join(t.TempDir(), "pid")
	h := startCtl(t, m.Endpoint(), "register", "k", "v", "--check-timeout=2s", "--check-interval=50ms", "--",
		"sh", "-c", `test -e "$0" || exit 0; sleep 60 & echo $! >>"$0"; wait`, file)
	h.prints("registered")
	fixture.WriteFile(t, file, "")
	h.prints("withdrawn")
	// The wait also lasts until every process that has inherited stderr has ended.
	if code, text := h.stop(syscall.SIGINT); code != 0 || !strings.Contains(text, "the check has failed: it took longer than 2s") {
		t.Errorf("exit %d, %s", code, text)
	}
	if _, err := strconv.Atoi(strings.Split(string(expect.ResultOf(os.ReadFile(file))(t)), "\n")[0]); err != nil {
		t.Errorf("no check has started a child: %v", err)
	}
}

// TestCtlRegisterFailsOnMistakes requires an exit wherever another attempt would not help.
func TestCtlRegisterFailsOnMistakes(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours, fixture.CheapBcrypt...)
	fails := func(wanted string, args ...string) {
		t.Helper()
		h := startCtl(t, m.Endpoint(), append([]string{"register"}, args...)...)
		if code, text := h.wait(); code == 0 || !strings.Contains(text, wanted) {
			t.Errorf("%q: exit %d, %s", args, code, text)
		}
		for line := range h.lines {
			t.Errorf("%q prints %q", args, line)
		}
	}
	fails("takes a key, a value", "k")
	fails("the value is empty", "k", "")
	fails("the key ends with /", "web/", "v")
	fails("--ttl must be at least 1", "k", "v", "--ttl=0")
	fails("--check-interval needs a check", "k", "v", "--check-interval=1s")
	fails("--check-timeout must be above 0", "k", "v", "true", "--check-timeout=0")
	fails("executable file not found", "k", "v", "no-such-check")
	fails("key is not provided", "", "v")
	fails("too large lease TTL", "k", "v", "--ttl=99999999999")
	fixture.EnableAuth(t, fixture.Client(t, m))
	fails("user name is empty", "k", "v")
}
