package observe

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/httpcall"
)

// ClusterStatus is the output of `ctl cluster status -w json`, with the exit code and stderr.
type ClusterStatus struct {
	HasQuorum       bool
	Leader          string
	Voters, MayFail int
	Members         []struct {
		ID, Name, Role, State, Priority string
		Lag                             *int
		Disk, Network                   *struct{ Seconds float64 }
	}
	Code   int
	Stderr string
}

// States lists the states of the members, which are sorted by name.
func (s ClusterStatus) States() string {
	var states []string
	for _, m := range s.Members {
		states = append(states, m.State)
	}
	return strings.Join(states, ", ")
}

// AwaitStatus runs `ctl cluster status` against one member until its result is accepted.
func AwaitStatus(t *testing.T, m *harness.Member, what string, accept func(ClusterStatus) bool, flags ...string) {
	t.Helper()
	if len(flags) == 0 {
		flags = []string{"--endpoints=" + m.Endpoint()}
	}
	args := append([]string{"ctl", "cluster", "status", "-w=json", "--command-timeout=2s"}, flags...)
	expect.Eventually(t, "the status shows "+what, func() bool {
		cmd := exec.CommandContext(t.Context(), fixture.OwnTools(t).Ours, args...)
		var stderr bytes.Buffer
		cmd.Env, cmd.Stderr = harness.CleanEnv(), &stderr
		out, _ := cmd.Output()
		s := ClusterStatus{Code: cmd.ProcessState.ExitCode(), Stderr: stderr.String()}
		t.Logf("exit code %d: %s%s", s.Code, out, s.Stderr)
		if s.Code != 2 {
			if err := json.Unmarshal(out, &s); err != nil {
				t.Fatal(err)
			}
			if s.HasQuorum != (s.Code == 0) {
				t.Fatal("the exit code contradicts the output")
			}
		}
		return accept(s)
	})
}

// WaitVersions waits until a member reports the given cluster version and storage version.
func WaitVersions(t *testing.T, m *harness.Member, cluster, storage string) {
	t.Helper()
	want := []string{fmt.Sprintf(`"etcdcluster":%q`, cluster)}
	if m.Kind != harness.Real35 {
		want = append(want, fmt.Sprintf(`"storage":%q`, storage))
	}
	var told string
	for deadline := time.Now().Add(30 * time.Second); time.Now().Before(deadline); time.Sleep(50 * time.Millisecond) {
		told = httpcall.Answer(m.ClientURL() + "/version")
		if !expect.ContainsAll(told, want) {
			continue
		}
		return
	}
	t.Fatalf("%s did not reach the versions %s: %s", m.Kind, want, told)
}
