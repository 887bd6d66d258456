package ctl

import (
	"fmt"
	"io"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// A gate forwards connections to a member. While it is locked, the member seems frozen.
type gate struct {
	sync.RWMutex
	endpoint string
}

type gatedWriter struct {
	gate *gate
	io.Writer
}

func (w gatedWriter) Write(data []byte) (int, error) {
	w.gate.RLock()
	defer w.gate.RUnlock()
	return w.Writer.Write(data)
}

func openGate(t *testing.T, m *harness.Member) *gate {
	listener := expect.ResultOf(net.Listen("tcp", "127.0.0.1:0"))(t)
	t.Cleanup(func() { _ = listener.Close() })
	g := &gate{endpoint: listener.Addr().String()}
	forward := func(to, from net.Conn) {
		_, _ = io.Copy(gatedWriter{g, to}, from)
		_ = to.Close()
	}
	go func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			if member, err := net.Dial("tcp", m.Endpoint()); err == nil {
				go forward(member, client)
				go forward(client, member)
			}
		}
	}()
	return g
}

// startCtl starts `quorate ctl` with its own endpoints. The result ends only when every process that has inherited its
// stdout or stderr has ended.
func startCtl(t *testing.T, endpoints string, args ...string) *held {
	t.Helper()
	return startLine(t, append([]string{fixture.OwnTools(t).Ours, "ctl", "--endpoints=" + endpoints}, args...))
}

// stubborn is a program that reports SIGTERM and continues, with an orphan in another session that ignores SIGTERM. It
// prints both process IDs.
const stubborn = `trap 'echo TERM' TERM
orphan=$( (trap '' TERM; exec setsid sleep 600 >&2) & echo $!)
echo $$ $orphan
for _ in $(seq 600); do sleep 1 & wait; done`

// TestCtlLockStopsItsProgram checks each event at which lock ends a program with all its children.
func TestCtlLockStopsItsProgram(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours)
	client := fixture.Client(t, m)
	guarded := func(t *testing.T, endpoint, ttl, script string) *held {
		harness.Parallel(t)
		return startCtl(t, endpoint, "lock", t.Name(), "--ttl", ttl, "--", "sh", "-c", script)
	}
	exits := func(t *testing.T, h *held, wantedCode int, wantedEnd string) {
		t.Helper()
		if code, said := h.wait(); code != wantedCode || !strings.HasSuffix(said, wantedEnd) {
			t.Errorf("exit %d, %s", code, said)
		}
	}
	const stopped = "Error: the program was stopped, because its lock was lost or about to expire"

	t.Run("silent member", func(t *testing.T) {
		g := openGate(t, m)
		first := guarded(t, g.endpoint, "6", stubborn)
		survivors := fmt.Sprintf("for id in %s; do kill -0 $id 2>/dev/null && echo $id; done; echo none", first.line())
		next := startCtl(t, m.Endpoint(), "lock", t.Name(), "--", "sh", "-c", survivors)
		g.Lock()
		defer g.Unlock()
		if survivor := next.line(); survivor != "none" {
			t.Errorf("process %s runs beside the next holder", survivor)
		}
		if line := first.line(); line != "TERM" {
			t.Errorf("the program prints %q", line)
		}
		exits(t, first, 5, stopped)
	})
	t.Run("the program answers SIGTERM with code 0", func(t *testing.T) {
		g := openGate(t, m)
		h := guarded(t, g.endpoint, "6", `trap 'exit 0' TERM; (trap '' TERM; echo in; exec sleep 600) & wait`)
		h.line()
		g.Lock()
		defer g.Unlock()
		exits(t, h, 5, stopped)
	})
	t.Run("revoked lease", func(t *testing.T) {
		h := guarded(t, m.Endpoint(), "600", stubborn)
		h.line()
		expect.ResultOf(client.Revoke(t.Context(), clientv3.LeaseID(fixture.MustGet(t, client, t.Name()+"/").Kvs[0].Lease)))(t)
		exits(t, h, 5, stopped)
	})
	t.Run("ctl is killed", func(t *testing.T) {
		h := guarded(t, m.Endpoint(), "600", stubborn)
		h.line()
		h.stop(syscall.SIGKILL)
	})
	t.Run("the guard is killed", func(t *testing.T) {
		h := guarded(t, m.Endpoint(), "600", "sleep 600 & echo $PPID; wait")
		if err := syscall.Kill(expect.ResultOf(strconv.Atoi(h.line()))(t), syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		exits(t, h, 1, "its guard died (signal: killed)")
	})
	t.Run("SIGTERM", func(t *testing.T) {
		// The outer shell ends at once. The inner one cleans up, and must still have the lock then.
		count := fmt.Sprintf("%s ctl --endpoints=%s get $ETCD_LOCK_KEY --keys-only | grep -c .", fixture.OwnTools(t).Ours, m.Endpoint())
		h := guarded(t, m.Endpoint(), "600", `sh -c 'trap "`+count+`; exit" TERM; (echo in; exec sleep 600) & wait'; echo not reached`)
		h.line()
		_ = h.cmd.Process.Signal(syscall.SIGTERM)
		if keys := h.line(); keys != "1" {
			t.Errorf("the cleanup finds %s keys", keys)
		}
		exits(t, h, 255, "Error: signal: terminated")
		if n := fixture.CountKeys(client, t.Name()+"/"); n != 0 {
			t.Errorf("%d keys are left", n)
		}
	})
	t.Run("the program reads the terminal", func(t *testing.T) {
		harness.Need(t, "tmux")
		harness.Parallel(t)
		line := fixture.OwnTools(t).Ours + " ctl --endpoints=" + m.Endpoint() +
			` lock terminal -- sh -c 'echo name:; read name </dev/tty; echo hello $name'`
		if screen := onTerminal(t, 80, line, [2]string{"name:", "you Enter"}); !strings.Contains(screen, "hello you\n[exit 0]") {
			t.Error(screen)
		}
	})
}

// TestCtlLockWarnsAndContinues checks that a program with --stop-on-loss=false gets its key's create revision, and that
// the loss of its lock causes a warning but changes neither the program nor the exit code.
func TestCtlLockWarnsAndContinues(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours)
	client := fixture.Client(t, m)
	fixture.MustPut(t, client, "l/holder", "")
	log := filepath.Join(t.TempDir(), "log")
	h := startLine(t, []string{"sh", "-c", `exec "$@" 2>` + log, "-", fixture.OwnTools(t).Ours, "ctl", "--endpoints", m.Endpoint(),
		"lock", "l", "--stop-on-loss=false", "--", "sh", "-c", "echo $ETCD_LOCK_CREATE_REV; while [ -e " + log + " ] && ! grep -q 'lock is lost' " + log + "; do sleep 0.1; done"})
	expect.Eventually(t, "the command has queued", func() bool { return fixture.CountKeys(client, "l/") == 2 })
	expect.ResultOf(client.Delete(t.Context(), "l/holder"))(t)
	own := fixture.MustGet(t, client, "l/").Kvs[0]
	if revision := h.line(); revision != fmt.Sprint(own.CreateRevision) {
		t.Errorf("the program gets the revision %s for %v", revision, own)
	}
	expect.ResultOf(client.Revoke(t.Context(), clientv3.LeaseID(own.Lease)))(t)
	if code, _ := h.wait(); code != 0 {
		t.Errorf("exit %d", code)
	}
}

// TestCtlLockKeepsItsOwnDeadline checks that a holder exits without an answer to its release, and that a wait for the
// first answer does not count against the lease.
func TestCtlLockKeepsItsOwnDeadline(t *testing.T) {
	harness.Parallel(t)
	g := openGate(t, harness.Launch(t, harness.Ours))
	g.Lock()
	h := startCtl(t, g.endpoint, "lock", "l", "--ttl=4", "--command-timeout=1h", "--keepalive-time=1h")
	time.Sleep(5 * time.Second)
	g.Unlock()
	h.line()
	g.Lock()
	defer g.Unlock()
	if code, said := h.wait(); code != 1 || said != "Error: session expired" {
		t.Errorf("exit %d, %s", code, said)
	}
}

// TestCtlWaiterOutlastsAnOutage stops the only member for longer than the TTL, which starts again with the member.
func TestCtlWaiterOutlastsAnOutage(t *testing.T) {
	harness.Parallel(t)
	c := harness.LaunchCluster(t, false, []harness.Kind{harness.Ours})
	m := c.Members[0]
	client := fixture.Client(t, m)
	fixture.MustPut(t, client, "l/holder", "")
	h := startCtl(t, m.Endpoint(), "lock", "l", "--ttl=10", "--", "echo", "ran")
	expect.Eventually(t, "the command has queued", func() bool { return fixture.CountKeys(client, "l/") == 2 })
	harness.MustStop(t, m)
	time.Sleep(11 * time.Second)
	c.Start(m)
	expect.ResultOf(client.Delete(t.Context(), "l/holder"))(t)
	if line := h.line(); line != "ran" {
		t.Errorf("the program prints %q", line)
	}
}

// TestCtlRenewsPastSilentMember silences each of two endpoints in turn, without closing its connection.
func TestCtlRenewsPastSilentMember(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours)
	gates := []*gate{openGate(t, m), openGate(t, m)}
	lease := expect.ResultOf(fixture.Client(t, m).Grant(t.Context(), 6))(t).ID
	h := startCtl(t, gates[0].endpoint+","+gates[1].endpoint, "--keepalive-time=1h", "lease", "keep-alive", fmt.Sprintf("%x", lease))
	h.line()
	for _, g := range gates {
		g.Lock()
		for range 2 { // the first renewal may have passed the gate already
			if line := h.line(); !strings.Contains(line, "keepalived") {
				t.Fatal(line)
			}
		}
		g.Unlock()
	}
}

// TestCtlLogsInAgain takes the long-running commands through the expiry of their JWTs, and through an outage that is
// longer than the timeout of a login.
func TestCtlLogsInAgain(t *testing.T) {
	harness.Parallel(t)
	secret := fixture.WriteFile(t, filepath.Join(t.TempDir(), "secret"), strings.Repeat("s", 32))
	m := harness.Launch(t, harness.Ours,
		append(slices.Clone(fixture.CheapBcrypt), "--auth-token=jwt,sign-method=HS256,ttl=3s,priv-key="+secret)...)
	client := fixture.Client(t, m)
	lease := fmt.Sprintf("%x", expect.ResultOf(client.Grant(t.Context(), 15))(t).ID)
	fixture.EnableAuth(t, client)
	root := func(args ...string) *held {
		return startCtl(t, m.Endpoint(), append([]string{"--user=root:secret"}, args...)...)
	}
	// Only a lease with a key needs a permission.
	root("put", "key", "before", "--lease", lease).line()
	keeper, watch := root("lease", "keep-alive", lease), root("watch", "key", "--rev=1")
	renewed := func() {
		t.Helper()
		if line := keeper.line(); !strings.Contains(line, "keepalived") {
			t.Fatal(line)
		}
	}
	sees := func(value string) {
		t.Helper()
		if event := []string{watch.line(), watch.line(), watch.line()}; event[2] != value {
			t.Fatalf("the watch prints %q", event)
		}
	}
	sees("before")
	renewed()
	renewed()
	m.Kill()
	time.Sleep(3 * time.Second)
	if err := m.Spawn(); err != nil {
		t.Fatal(err)
	}
	renewed()
	root("put", "key", "after").line()
	sees("after")
}

// TestCtlObserverNamesTheCause requires that `elect --listen` says why it ends, which etcdctl's error does not.
func TestCtlObserverNamesTheCause(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours, fixture.CheapBcrypt...)
	fixture.EnableAuth(t, fixture.Client(t, m))
	code, text := startCtl(t, m.Endpoint(), "elect", "e", "--listen").wait()
	if code != 1 || !strings.Contains(text, "user name is empty") || !strings.Contains(text, "Error: elect: observer lost") {
		t.Errorf("exit code %d: %s", code, text)
	}
}
