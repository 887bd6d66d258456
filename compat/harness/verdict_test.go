package harness

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestPanicsAreFoundInLogs(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	write := func(lines ...string) {
		file, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		if _, err := file.WriteString(strings.Join(lines, "\n") + "\n"); err != nil {
			t.Fatal(err)
		}
	}
	write("an earlier process panicked at a.rs:1")
	exited, err := watchForPanics(path)
	if err != nil {
		t.Fatal(err)
	}
	ours := []string{
		`{"level":"error","msg":"panic while serving a request","error":"x","thread":"executor-0"}`,
		`{"level":"panic","msg":"x","thread":"apply"}`,
		"thread 'main' panicked at src/main.rs:1:1:",
	}
	write(`{"level":"panic","msg":"from etcd"}`, "panic: from etcd", ours[0])
	if found := Panics(); len(found) != 1 {
		t.Errorf("while the process runs: %q", found)
	}
	write(ours[1:]...)
	exited()
	if found := Panics(); !slices.EqualFunc(found, ours, strings.HasSuffix) {
		t.Errorf("after its exit: %q", found)
	}
}

// recorder is a testing.TB that records the calls of its methods.
type recorder struct {
	testing.TB
	calls []string
}

func (r *recorder) Errorf(string, ...any) { r.calls = append(r.calls, "fail") }
func (r *recorder) Logf(string, ...any)   { r.calls = append(r.calls, "log") }
func (r *recorder) SkipNow()              { r.calls = append(r.calls, "skip") }

func TestTimingFailsUnlessDeferred(t *testing.T) {
	r := &recorder{TB: t}
	t.Setenv("COMPAT_DEFER_TIMING", "")
	Timing(r).Errorf("late")
	t.Setenv("COMPAT_DEFER_TIMING", "1")
	Timing(r).Errorf("late")
	Timing(r).Fatalf("late")
	if want := []string{"fail", "log", "log", "skip"}; !slices.Equal(r.calls, want) {
		t.Errorf("%v, expected %v", r.calls, want)
	}
}
