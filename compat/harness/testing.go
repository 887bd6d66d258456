package harness

import (
	"os"
	"os/exec"
	"strconv"
	"testing"
)

// Launch starts a new member, which is killed when the test ends. If the test failed, the last lines of the member's
// log are shown.
func Launch(t testing.TB, kind Kind, flags ...string) *Member {
	t.Helper()
	m := Prepare(t, kind, flags...)
	if err := m.Start(); err != nil {
		t.Fatal(err)
	}
	return m
}

// LaunchMeasured is like Launch, but disables etcd's internal checks, which in full size slow down every write.
func LaunchMeasured(t testing.TB, kind Kind, flags ...string) *Member {
	t.Helper()
	m := Prepare(t, kind, flags...)
	m.Env = append(m.Env, "ETCD_VERIFY=")
	MustStart(t, m)
	return m
}

// Prepare is like Launch, but does not start the member.
func Prepare(t testing.TB, kind Kind, flags ...string) *Member {
	t.Helper()
	m := NewMember(kind, t.TempDir(), flags...)
	t.Cleanup(func() { Cleanup(t, m) })
	return m
}

// Cleanup kills the member, and shows its log if the test failed.
func Cleanup(t testing.TB, m *Member) {
	t.Helper()
	m.Kill()
	if t.Failed() {
		t.Logf("end of the log of %s:\n%s", m.Kind, m.LogTail(15))
	}
}

// MustStart starts a prepared member.
func MustStart(t testing.TB, m *Member) {
	t.Helper()
	if err := m.Start(); err != nil {
		t.Fatal(err)
	}
}

// MustStop stops a member gracefully.
func MustStop(t testing.TB, m *Member) {
	t.Helper()
	if err := m.Stop(); err != nil {
		t.Fatal(err)
	}
}

// MustEnd kills a member if isKilled is set, and otherwise stops it gracefully.
func MustEnd(t testing.TB, m *Member, isKilled bool) {
	t.Helper()
	if isKilled {
		m.Kill()
		return
	}
	MustStop(t, m)
}

// CopyDir copies a directory tree, holes and modes kept.
func CopyDir(t testing.TB, from, to string) {
	t.Helper()
	out, err := exec.Command("cp", "-a", "--sparse=always", from, to).CombinedOutput()
	if err != nil {
		t.Fatalf("copying %s: %v\n%s", from, err, out)
	}
}

// EnvInt reads a number from the environment.
func EnvInt(t testing.TB, name string, otherwise int) int {
	t.Helper()
	text := os.Getenv(name)
	if text == "" {
		return otherwise
	}
	n, err := strconv.Atoi(text)
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return n
}
