package storage

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/datadir"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// TestDataDirHandoverKeepsAuth lets the products take turns on a directory with authentication enabled, after stops and
// kills. Each product must accept the same users with the same permissions, and adds some users itself. The result is
// then saved, restored and rescued, and must still enforce authentication.
func TestDataDirHandoverKeepsAuth(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Real35, fixture.CheapBcrypt...)
	apicase.NewCaller(t, m).Guarded("role grant r rw mine/ mine0")
	m.Root = "root!"
	m.Reconnect()
	for turn, kind := range []harness.Kind{harness.Ours, harness.Real, harness.Ours, harness.Real, harness.Ours} {
		before := datadir.RowsAfter(t, m, turn%2 == 0)
		m.Kind = kind
		harness.MustStart(t, m)
		name := "u" + string(rune('0'+turn))
		checkAnnsAccess(t, m)
		c := apicase.NewCaller(t, m)
		c.Prepare("user add "+name, "user grant "+name+" r", "role grant r r "+name)
		if !strings.Contains(before, `authEnabled" = "\x01"`) {
			t.Errorf("authentication is off before turn %d:\n%s", turn, before)
		}
	}
	file := filepath.Join(t.TempDir(), "snapshot.db")
	if out, err := m.Etcdctl("snapshot", "save", file); err != nil {
		t.Fatal(out, err)
	}
	harness.MustStop(t, m)
	people := datadir.Rows(t, m, "auth", "authUsers", "authRoles")
	tools, err := harness.LoadTools()
	if err != nil {
		t.Fatal(err)
	}
	for name, made := range map[string][]string{
		"restore": {"snapshot", "restore", file, "--data-dir"},
		"rescue":  {"rescue", m.Dir, "--output-dir"},
	} {
		dir := filepath.Join(t.TempDir(), name)
		args := append([]string{"utl"}, append(made, dir, "--name", m.Name, "--initial-advertise-peer-urls", m.PeerURL())...)
		if name == "restore" {
			args = append(args, "--initial-cluster", m.Name+"="+m.PeerURL())
		}
		if out, err := exec.Command(tools.Ours, args...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", name, err, out)
		}
		for _, kind := range []harness.Kind{harness.Ours, harness.Real} {
			one := m.Clone(kind, filepath.Join(t.TempDir(), "one"))
			harness.CopyDir(t, dir, one.Dir)
			one.Root = m.Root
			harness.MustStart(t, one)
			checkAnnsAccess(t, one)
			harness.MustStop(t, one)
			if after := datadir.Rows(t, one, "auth", "authUsers", "authRoles"); after != people {
				t.Errorf("%s finds other users in the directory that %s created:\n%s",
					kind, name, expect.Differences(people, after))
			}
		}
	}
}

// checkAnnsAccess requires that a member lets ann log in, and gives her access to her own keys only.
func checkAnnsAccess(t *testing.T, m *harness.Member) {
	t.Helper()
	c := apicase.NewCaller(t, m)
	for _, step := range []struct{ who, key, want string }{
		{"ann", "mine/1", "ok"}, {"ann", "other", "PermissionDenied: etcdserver: permission denied"},
		{"bob", "mine/1", "PermissionDenied: etcdserver: permission denied"}, {"root", "other", "ok"},
	} {
		c.As(step.who, func() {
			_, err := c.KV.Put(c.Ctx, &pb.PutRequest{Key: []byte(step.key), Value: []byte("v")})
			if said := harness.Error(err); said != step.want {
				t.Errorf("%s: %s puts %s: %s", m.Kind, step.who, step.key, said)
			}
		})
	}
}
