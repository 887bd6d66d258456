//go:build linux

package startup

import (
	"context"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// TestCommandsEndOnSignalsAsProcess1 runs commands as in a container, where the kernel discards a signal that has no
// handler. A command that handles the signal itself must still clean up, and keep its exit code.
func TestCommandsEndOnSignalsAsProcess1(t *testing.T) {
	harness.NeedRoot(t)
	harness.Parallel(t)
	binary := fixture.OwnTools(t).Ours
	// start returns a function that sends a signal and checks the exit code.
	start := func(line string, env ...string) func(syscall.Signal, int) {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		t.Cleanup(cancel)
		var output strings.Builder
		command := exec.CommandContext(ctx, binary, strings.Fields(line)...)
		command.Dir, command.Env, command.Stderr = t.TempDir(), append(harness.CleanEnv(), env...), &output
		command.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID}
		expect.Succeeds(t)(nil, command.Start())
		return func(signal syscall.Signal, want int) {
			expect.Succeeds(t)(nil, command.Process.Signal(signal))
			if err := command.Wait(); command.ProcessState.ExitCode() != want {
				t.Fatalf("%s, %v: %v, want exit code %d\n%s", line, signal, err, want, &output)
			}
		}
	}
	// whileWaiting starts a command with an endpoint that never responds, and waits for its connection.
	whileWaiting := func(line string, env ...string) func(syscall.Signal, int) {
		silent := expect.ResultOf(net.ListenTCP("tcp", &net.TCPAddr{IP: net.IP{127, 0, 0, 1}}))(t)
		t.Cleanup(func() { silent.Close() })
		stop := start(strings.ReplaceAll(line, "ENDPOINTS", "--endpoints=http://"+silent.Addr().String()), env...)
		expect.Succeeds(t)(nil, silent.SetDeadline(time.Now().Add(time.Minute)))
		conn := expect.ResultOf(silent.Accept())(t)
		t.Cleanup(func() { conn.Close() })
		return stop
	}
	m := harness.Prepare(t, harness.Ours)
	harness.MustStart(t, m)
	client := fixture.Client(t, m)
	password := fixture.WriteFile(t, filepath.Join(t.TempDir(), "password"), "secret")

	for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT} {
		killed := 128 + int(signal)
		whileWaiting("ctl cluster shrink surplus --wait=10m ENDPOINTS")(signal, killed)
		whileWaiting("ctl auth init --wait=10m ENDPOINTS --password-file="+password)(signal, killed)
		whileWaiting("ctl watch key --dial-timeout=10m ENDPOINTS")(signal, killed)
		for _, proxy := range []string{"gateway", "grpc-proxy"} {
			address := fixture.LocalAddress(harness.FreePort())
			stop := start(fmt.Sprintf("%s start --endpoints=%s --listen-addr=%s", proxy, m.ClientURL(), address))
			expect.Eventually(t, proxy+" listens", func() bool {
				conn, err := net.Dial("tcp", address)
				return err == nil && conn.Close() == nil
			})
			stop(signal, killed)
		}
		whileWaiting("ctl elect --listen name --dial-timeout=10m ENDPOINTS")(signal, 0)
	}
	const watchV2 = "ctl --no-sync --timeout=10m ENDPOINTS watch key"
	whileWaiting(watchV2, "ETCDCTL_API=2")(syscall.SIGINT, 0)
	whileWaiting(watchV2, "ETCDCTL_API=2")(syscall.SIGTERM, 143)

	// The test holds the lock, so the command is certainly still waiting when the signal arrives.
	fixture.MustPut(t, client, "lock/first", "")
	stop := start("ctl lock lock --ttl=600 --endpoints=" + m.ClientURL())
	expect.Eventually(t, "the command has queued", func() bool { return fixture.CountKeys(client, "lock/") == 2 })
	stop(syscall.SIGTERM, 1)
	expect.Eventually(t, "its key is deleted", func() bool { return fixture.CountKeys(client, "lock/") == 1 })

	// Nobody else signals the program that runs under a lock. This one waits for the lock above.
	stop = start("ctl lock outer -- "+binary+" ctl lock lock", "ETCDCTL_ENDPOINTS="+m.ClientURL())
	expect.Eventually(t, "the program has queued", func() bool { return fixture.CountKeys(client, "lock/") == 2 })
	stop(syscall.SIGTERM, 1)
}
