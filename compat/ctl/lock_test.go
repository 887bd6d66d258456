package ctl

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// children lists the children of a process.
func children(id int) (ids []int) {
	files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", id))
	for _, file := range files {
		text, _ := os.ReadFile(file)
		for _, word := range strings.Fields(string(text)) {
			child, _ := strconv.Atoi(word)
			ids = append(ids, child)
		}
	}
	return ids
}

// startGuarded runs a script under --stop-on-loss, in a process group of its own, and with stderr joined to stdout.
// wrapper is a command that starts ctl.
func startGuarded(t *testing.T, m *harness.Member, wrapper, script string) *held {
	return startLine(t, []string{"setsid", "sh", "-c", "exec " + wrapper + ` "$@" 2>&1`, "-", fixture.OwnTools(t).Ours, "ctl",
		"--endpoints", m.Endpoint(), "lock", t.Name(), "--ttl=600", "--stop-on-loss", "--", "bash", "-c", script})
}

// guard returns the ID of the guard, once it has started the witness and left the process group.
func (h *held) guard() (id int) {
	expect.Eventually(h.t, "the guard has left the group", func() bool {
		for _, id = range children(h.cmd.Process.Pid) {
			if group, _ := syscall.Getpgid(id); group == id {
				return true
			}
		}
		return false
	})
	return id
}

func (h *held) says(text string) {
	h.t.Helper()
	if line := h.line(); !strings.Contains(line, text) {
		h.t.Fatalf("expected %q, but got %q", text, line)
	}
}

func (h *held) exits(wanted int) {
	h.t.Helper()
	if code, said := h.wait(); code != wanted {
		h.t.Errorf("exit %d, %s", code, said)
	}
}

// TestCtlLockSendsOneSIGTERM stops a program with a child in another process group. Both must get the signal, and a
// second one would end their cleanup.
func TestCtlLockSendsOneSIGTERM(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours)
	const script = `job='trap "sleep 2 && echo cleaned; exit" TERM; (echo in; exec sleep 600) & wait'
		setsid sh -c "$job" & exec sh -c "$job"`
	for name, targets := range map[string]func(ctl, guard int) []int{
		"ctl":                   func(ctl, _ int) []int { return []int{ctl} },
		"group":                 func(ctl, _ int) []int { return []int{-ctl} },
		"as timeout does":       func(ctl, _ int) []int { return []int{ctl, -ctl} },
		"by name of the binary": func(ctl, guard int) []int { return []int{ctl, guard} },
		"ctl and its children":  func(ctl, _ int) []int { return append(children(ctl), ctl) },
		"every process": func(ctl, _ int) []int {
			all := []int{ctl}
			for i := 0; i < len(all); i++ {
				all = append(all, children(all[i])...)
			}
			return all
		},
	} {
		t.Run(name, func(t *testing.T) {
			harness.Parallel(t)
			h := startGuarded(t, m, "", script)
			h.says("in")
			h.says("in")
			for _, id := range targets(h.cmd.Process.Pid, h.guard()) {
				_ = syscall.Kill(id, syscall.SIGTERM)
			}
			h.says("cleaned")
			h.says("cleaned")
			h.wait()
		})
	}
}

// TestCtlLockOutlastsLeftovers checks what happens to processes that a program leaves behind.
func TestCtlLockOutlastsLeftovers(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours)
	client := fixture.Client(t, m)
	isHeld := func(t *testing.T, wanted int64) {
		t.Helper()
		if n := fixture.MustGet(t, client, t.Name()+"/").Count; n != wanted {
			t.Errorf("the lock has %d keys", n)
		}
	}
	// The leftover speaks once the program has exited.
	const leftover = `(trap 'echo TERM' TERM; while kill -0 $$ 2>/dev/null; do sleep 0.1; done; echo alone
		while :; do sleep 600 & wait; done) & exit 7`

	t.Run("a filter finishes", func(t *testing.T) {
		harness.Parallel(t)
		h := startGuarded(t, m, "", `exec > >(cat; sleep 1; echo filtered); echo text`)
		h.says("text")
		h.says("filtered")
		h.exits(0)
		isHeld(t, 0)
	})
	t.Run("Ctrl-C shortens the grace", func(t *testing.T) {
		harness.Parallel(t)
		// The background job ignores SIGINT, and would speak within the usual grace.
		h := startGuarded(t, m, "", `(trap '' INT; echo in; while kill -0 $$ 2>/dev/null; do sleep 0.1; done; sleep 9; echo late) & wait`)
		h.says("in")
		h.guard()
		_ = syscall.Kill(-h.cmd.Process.Pid, syscall.SIGINT)
		h.says("left processes behind")
		h.exits(255)
		isHeld(t, 0)
	})
	t.Run("a lost lock ends the grace", func(t *testing.T) {
		harness.Parallel(t)
		h := startGuarded(t, m, "", leftover)
		h.says("alone")
		expect.ResultOf(client.Delete(t.Context(), t.Name()+"/", clientv3.WithPrefix()))(t)
		h.says("the lock is lost")
		h.exits(5)
	})
	t.Run("SIGTERM and then SIGKILL", func(t *testing.T) {
		harness.Parallel(t)
		h := startGuarded(t, m, "", leftover)
		h.says("alone")
		if both := h.line() + h.line(); !strings.Contains(both, "left processes behind") || !strings.Contains(both, "TERM") {
			t.Fatal(both)
		}
		isHeld(t, 1)
		if harness.Full() {
			time.Sleep(50 * time.Second)
			h.says("Killing them")
			h.exits(7)
			isHeld(t, 0)
		}
	})
	if os.Geteuid() != 0 {
		t.Log("the last case needs root, to start a process of another user")
		return
	}
	t.Run("a process survives SIGKILL", func(t *testing.T) {
		harness.Parallel(t)
		h := startGuarded(t, m, "setpriv --bounding-set=-kill", `exec setpriv --reuid=65534 sh -c 'echo $PPID $$; exec sleep 60'`)
		var guard, survivor int
		expect.ResultOf(fmt.Sscan(h.line(), &guard, &survivor))(t)
		_ = syscall.Kill(guard, syscall.SIGKILL)
		h.says(fmt.Sprintf("process %d survives SIGKILL", survivor))
		isHeld(t, 1)
		_ = syscall.Kill(survivor, syscall.SIGKILL)
		h.exits(1)
		isHeld(t, 0)
	})
}

// TestCtlLockSparesADaemon checks the defaults with a program: the TTL, and that only a failure ends its leftovers.
func TestCtlLockSparesADaemon(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours)
	client := fixture.Client(t, m)
	ttl := fixture.OwnTools(t).Ours + " ctl --endpoints=" + m.Endpoint() + " lease timetolive ${ETCD_LOCK_KEY#*/}"
	for code, survives := range map[int]bool{0: true, 7: false} {
		h := startCtl(t, m.Endpoint(), "lock", "l", "--", "sh", "-c", fmt.Sprint(ttl, "; sleep 600 >/dev/null 2>&1 & echo $!; exit ", code))
		h.says("granted with TTL(30s)")
		daemon := expect.ResultOf(strconv.Atoi(h.line()))(t)
		h.exits(code)
		// A killed process that nobody has collected has no command line.
		if line, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", daemon)); (len(line) > 0) != survives {
			t.Errorf("after exit code %d, the daemon's command line is %q", code, line)
		}
		if survives {
			_ = syscall.Kill(daemon, syscall.SIGKILL)
		}
		if n := fixture.CountKeys(client, "l/"); n != 0 {
			t.Errorf("%d keys are left", n)
		}
	}
}

// TestCtlLockNeedsNoProc stops a program where neither /proc nor the witness exists, as in a chroot.
func TestCtlLockNeedsNoProc(t *testing.T) {
	harness.NeedRoot(t)
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours)
	h := startLine(t, []string{"unshare", "--mount", "sh", "-c", `mount -t tmpfs none /proc && PATH=/nowhere exec "$@"`, "-",
		fixture.OwnTools(t).Ours, "ctl", "--endpoints", m.Endpoint(), "lock", "l", "--", "/bin/sh", "-c", "echo in; exec /bin/sleep 600"})
	h.says("in")
	expect.ResultOf(fixture.Client(t, m).Delete(t.Context(), "l/", clientv3.WithPrefix()))(t)
	h.exits(5)
}

// TestCtlLockGivesUp checks that --wait tells a taken lock from a silent cluster, and runs the program after neither.
func TestCtlLockGivesUp(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours)
	client, g := fixture.Client(t, m), openGate(t, m)
	lock := func(flags string) *held {
		return startCtl(t, g.endpoint, strings.Fields("lock l --ttl=600 "+flags+" -- echo ran")...)
	}
	fails := func(h *held, wanted int, text string) {
		t.Helper()
		code, said := h.wait()
		if line, hasRun := <-h.lines; hasRun || code != wanted || !strings.Contains(said, text) || (text == "" && said != "") {
			t.Errorf("%v: exit %d, %q, %s", h.cmd.Args, code, line, said)
		}
	}
	hasKeys := func(n int64) {
		t.Helper()
		expect.Eventually(t, fmt.Sprint("the lock has ", n, " keys"), func() bool { return fixture.MustGet(t, client, "l/").Count == n })
	}
	lock("--wait=0").says("ran")
	hasKeys(0)

	fixture.MustPut(t, client, "l/holder", "")
	fails(lock("--wait=0"), 75, "the lock is taken")
	fails(lock("--wait=1s --conflict-exit-code=9 --stop-on-loss"), 9, "the lock is taken")
	fails(lock("--wait=0 --conflict-exit-code=0"), 0, "")
	fails(lock("--wait=0 --conflict-exit-code=256"), 128, "choose 0 to 255")
	fails(lock("--conflict-exit-code=0"), 128, "needs --wait")
	hasKeys(1)

	// The wait behind a holder may outlast --command-timeout.
	waiter := lock("--wait=1h --command-timeout=3s")
	hasKeys(2)
	time.Sleep(4 * time.Second)
	expect.ResultOf(client.Delete(t.Context(), "l/holder"))(t)
	waiter.says("ran")
	waiter.exits(0)

	running := startCtl(t, g.endpoint, "lock", "other", "--ttl=600", "--wait=0", "--command-timeout=3s", "--stop-on-loss=false", "--",
		"sh", "-c", `trap 'kill $!; exit 0' USR1; sleep 600 & echo $$; wait`)
	program := expect.ResultOf(strconv.Atoi(running.line()))(t)
	fixture.MustPut(t, client, "l/holder", "")
	waiter = lock("--wait=5s --command-timeout=3s --conflict-exit-code=0")
	hasKeys(2)
	g.Lock()
	defer g.Unlock()
	_ = syscall.Kill(program, syscall.SIGUSR1)
	fails(lock("--wait=1h --command-timeout=1s"), 2, "has not answered in 1s")
	fails(waiter, 2, "has not answered in 3s")
	// A caller may retry after code 2, so a failed release has another.
	fails(running, 1, "has not answered in 3s")
}
