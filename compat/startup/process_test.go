package startup

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// TestProcessStartAndShutdownMatchEtcd compares etcd and Quorate as processes: configuration, logging and shutdown.
func TestProcessStartAndShutdownMatchEtcd(t *testing.T) {
	harness.Parallel(t)
	t.Run("log", processLog)
	t.Run("environment", processEnvironment)
	t.Run("called etcd", processLink)
	t.Run("signals", processSignals)
	t.Run("failed start", processFailedStart)
}

// processFailedStart checks that a failed start ends with one plain line on a terminal, and that the log is
// pure JSON elsewhere.
func processFailedStart(t *testing.T) {
	if fixture.RealTwice() {
		t.Skip("checks Quorate's own error messages")
	}
	args := append(ownPorts("--", "="), "--memory-limit=512", "--initial-cluster=other=http://127.0.0.1:1")
	piped := flagRun(t, harness.Ours, nil, args...).stderr
	if !strings.Contains(piped, "--memory-limit is very low") {
		t.Errorf("no warning about the memory limit\n%s", piped)
	}
	for _, line := range expect.SplitLines(strings.TrimSpace(piped)) {
		if !json.Valid([]byte(line)) {
			t.Errorf("not JSON: %s", line)
		}
	}

	// script(1) runs the command on a pseudo-terminal.
	command := fmt.Sprintf("'%s' %s", flagBin(t, harness.Ours), strings.Join(args, " "))
	script := exec.CommandContext(t.Context(), "script", "--quiet", "--return", "--command", command, "/dev/null")
	script.Dir, script.Env = t.TempDir(), harness.CleanEnv()
	out, err := script.Output()
	lines := expect.SplitLines(strings.TrimSpace(string(out)))
	if script.ProcessState.ExitCode() != 1 || len(lines) < 2 {
		t.Fatalf("%v\n%s", err, out)
	}
	const plain = `: cannot start: couldn't find local name "default" in the initial cluster configuration. Check that`
	if !strings.Contains(lines[len(lines)-1], plain) || !json.Valid([]byte(lines[len(lines)-2])) {
		t.Errorf("the last line must be the only plain one\n%s", out)
	}
}

// processLog checks that each log line is a JSON object, and that etcd's readiness line is present.
func processLog(t *testing.T) {
	for _, m := range fixture.LaunchPair(t) {
		ready := false
		for _, line := range expect.SplitLines(strings.TrimSpace(m.LastLog())) {
			var entry struct {
				Level, Ts, Caller, Msg string
			}
			if err := json.Unmarshal([]byte(line), &entry); err != nil {
				t.Errorf("%s: %v: %s", m.Kind, err, line)
				continue
			}
			if _, err := time.Parse("2006-01-02T15:04:05.999999Z0700", entry.Ts); err != nil {
				t.Errorf("%s: %v", m.Kind, err)
			}
			if entry.Level == "" || entry.Msg == "" {
				t.Errorf("%s: no level or message: %s", m.Kind, line)
			}
			ready = ready || entry.Msg == "ready to serve client requests"
		}
		if !ready {
			t.Errorf("%s does not say that it is ready\n%s", m.Kind, m.LastLog())
		}
	}
}

// processEnvironment checks that an ETCD_* variable can replace a flag, and that setting both is an error.
func processEnvironment(t *testing.T) {
	out := fixture.Both(func(kind harness.Kind) string {
		m := harness.NewMember(kind, t.TempDir())
		t.Cleanup(m.Kill)
		for _, arg := range m.Args() {
			name, value, _ := strings.Cut(strings.TrimPrefix(arg, "--"), "=")
			m.Env = append(m.Env, "ETCD_"+strings.ToUpper(strings.ReplaceAll(name, "-", "_"))+"="+value)
		}
		m.Env = append(m.Env, "ETCD_MAX_TXN_OPS=2", "ETCD_QUOTA_BACKEND_BYTES=123456789", "ETCD_NONSENSE=1")
		m.Bare, m.Flags = true, []string{"--max-txn-ops=3"}
		if err := m.Spawn(); err != nil { // a flag that is also set by its variable is rejected
			return err.Error()
		}
		select {
		case <-m.Exited():
		case <-time.After(harness.StartTimeout):
			return "serves with a flag that is set twice"
		}
		conflict := fmt.Sprint(m.ExitText(), strings.Contains(m.LastLog(), "ETCD_MAX_TXN_OPS"))
		m.Flags = nil
		if err := m.Start(); err != nil {
			return err.Error()
		}
		client := m.Client()
		defer client.Close()
		get := clientv3.OpGet("a")
		_, two := client.Txn(t.Context()).Then(get, get).Commit()
		_, three := client.Txn(t.Context()).Then(get, get, get).Commit()
		s, err := client.Status(t.Context(), m.Endpoint())
		if err != nil {
			return err.Error()
		}
		_, err = os.Stat(m.Dir)
		return conflict + fmt.Sprintf("\n%s\n%s\nquota %d\ndirectory %v", harness.Error(two), harness.Error(three),
			s.DbSizeQuota, err == nil)
	})
	if out[0] != out[1] {
		t.Error(expect.SideBySide(out[0], out[1]))
	}
}

// processLink checks that the binary runs the server when it is called through a link named etcd.
func processLink(t *testing.T) {
	tools, err := harness.LoadTools()
	if err != nil {
		t.Fatal(err)
	}
	m := harness.Prepare(t, harness.Ours)
	m.Bin = filepath.Join(t.TempDir(), "etcd")
	if err := os.Symlink(tools.Ours, m.Bin); err != nil {
		t.Fatal(err)
	}
	harness.MustStart(t, m)
	harness.MustStop(t, m)
}

// processSignals checks that both servers stop promptly and alike while streams and calls are open.
func processSignals(t *testing.T) {
	for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT} {
		t.Run(signal.String(), func(t *testing.T) {
			harness.Parallel(t) // etcd waits seven seconds for the streams that are open
			processSignal(t, signal)
		})
	}
}

func processSignal(t *testing.T, signal syscall.Signal) {
	p := fixture.LaunchPair(t)
	out := fixture.Both(func(kind harness.Kind) string {
		m := p[kind]
		client := m.Client()
		defer client.Close()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		watch := client.Watch(ctx, "a", clientv3.WithCreatedNotify())
		<-watch
		granted, err := client.Grant(ctx, 60)
		if err != nil {
			return err.Error()
		}
		if _, err := client.KeepAlive(ctx, granted.ID); err != nil {
			return err.Error()
		}
		go func() {
			for i := 0; ctx.Err() == nil; i++ {
				if _, err := client.Put(ctx, "a", fmt.Sprint(i)); err != nil {
					return
				}
			}
		}()
		for range 20 {
			<-watch
		}
		_ = syscall.Kill(m.Pid(), signal)
		select {
		case <-m.Exited():
			return m.ExitText()
		case <-time.After(harness.StopTimeout):
			return "did not end"
		}
	})
	if out[0] != out[1] {
		t.Errorf("%s\n%s", signal, expect.SideBySide(out[0], out[1]))
	}
	for _, m := range p {
		if err := harness.CheckDir(m.Dir); err != nil {
			t.Errorf("%s: %v", m.Kind, err)
		}
	}
}
