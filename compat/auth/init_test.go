package auth

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"

	"quorate/compat/harness"
	"quorate/compat/internal/fixture"
)

func initFlag(t *testing.T, password string) string {
	return "--auth-init-password-file=" + fixture.WriteFile(t, t.TempDir()+"/password", password+"\n")
}

// TestAuthInitLeavesNoOpenMoment has a request waiting at each client port while a cluster forms.
func TestAuthInitLeavesNoOpenMoment(t *testing.T) {
	harness.Parallel(t)
	c := harness.NewCluster(t, false, []harness.Kind{harness.Ours, harness.Ours, harness.Ours}, "--bcrypt-cost=4", initFlag(t, "first"))
	eager := grpc.ConnectParams{MinConnectTimeout: time.Minute,
		Backoff: backoff.Config{BaseDelay: 5 * time.Millisecond, Multiplier: 1, MaxDelay: time.Second}}
	answers := make(chan error, len(c.Members))
	for _, m := range c.Members {
		m.Root = "first"
		conn, err := grpc.NewClient(m.Endpoint(), grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithConnectParams(eager))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		go func() {
			_, err := pb.NewKVClient(conn).Range(t.Context(), &pb.RangeRequest{Key: []byte("a"), Serializable: true}, grpc.WaitForReady(true))
			answers <- err
		}()
	}
	c.Start(c.Members...)
	for range c.Members {
		if got := harness.Error(<-answers); !strings.HasSuffix(got, noUser) {
			t.Errorf("the first request without a login: %s", got)
		}
	}

	// A later start changes neither the password nor root's decision to turn authentication off.
	leader := c.WaitLeader()
	m, root := c.Others(leader)[0], c.ClientOf(leader)
	if _, err := root.AuthDisable(t.Context()); err != nil {
		t.Fatal(err)
	}
	before, err := root.AuthStatus(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	harness.MustStop(t, m)
	m.Flags = []string{"--bcrypt-cost=4", initFlag(t, "second")}
	m.Reconnect()
	harness.MustStart(t, m)
	fixture.WaitLogged(t, m, "ignoring --auth-init-password-file")
	if after, err := c.ClientOf(m).AuthStatus(t.Context()); err != nil || after.Enabled || after.AuthRevision != before.AuthRevision {
		t.Errorf("before the restart: %v; after it: %v, %v", before, after, err)
	}
}

// TestPasswordFileNeedsNoPrompt also names the user, as an operator with ETCDCTL_USER does.
func TestPasswordFileNeedsNoPrompt(t *testing.T) {
	harness.Parallel(t)
	tools, m := fixture.OwnTools(t), harness.Launch(t, harness.Ours, "--bcrypt-cost=4")
	file := fixture.WriteFile(t, t.TempDir()+"/password", "secret\n")
	for _, command := range [][]string{{"auth", "init"}, {"cluster", "status"}} {
		args := slices.Concat([]string{"ctl", "--endpoints=" + m.Endpoint(), "--user=root"}, command, []string{"--password-file=" + file})
		if out, err := exec.Command(tools.Ours, args...).CombinedOutput(); err != nil || strings.Contains(string(out), "Password:") {
			t.Fatalf("%v: %v\n%s", command, err, out)
		}
	}
}

// TestAuthInitFailureStopsTheMember covers the cases in which root could not log in.
func TestAuthInitFailureStopsTheMember(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours)
	if _, err := fixture.Client(t, m).UserAddWithOptions(t.Context(), "root", "", &clientv3.UserAddOptions{NoPassword: true}); err != nil {
		t.Fatal(err)
	}
	harness.MustStop(t, m)
	for flag, cause := range map[string]string{
		initFlag(t, ""): "the file is empty", initFlag(t, "a") + ".missing": "no such file", initFlag(t, "a"): "root user has no password",
	} {
		m.Flags = []string{"--bcrypt-cost=4", flag}
		if err := m.Start(); err == nil || m.Running() || !strings.Contains(m.LastLog(), cause) {
			t.Fatalf("want an exit because of %q, got %v", cause, err)
		}
	}
}
