package cli

import (
	"bytes"
	"context"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// Utl is a command-line tool and its working directory.
type Utl struct {
	Tool []string
	Dir  string
}

// Run runs the tool and returns its output and exit code.
func (u Utl) Run(args ...string) (stdout, stderr string, code int) {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	cmd := exec.CommandContext(ctx, u.Tool[0], append(slices.Clone(u.Tool[1:]), args...)...)
	cmd.Dir, cmd.Env = u.Dir, harness.CleanEnv()
	var out, errs bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errs
	if err := cmd.Run(); ctx.Err() != nil {
		return out.String(), fmt.Sprintf("%s\ndid not end: %v\n", errs.String(), err), -1
	}
	return out.String(), errs.String(), cmd.ProcessState.ExitCode()
}

var (
	LogHead    = regexp.MustCompile(`^[0-9T:+Z-]+\t(info|warn|error)\t`)
	logPlace   = regexp.MustCompile(`^[^\t]*\t`)
	StackFrame = regexp.MustCompile(`^(\t|[a-z0-9./_*()-]+\.[A-Za-z0-9_.()*-]+$)`)
	took       = regexp.MustCompile(`"took": "[^"]*"`)
	logSize    = regexp.MustCompile(`("current-db-size[a-z-]*"): ("[^"]*"|-?[0-9]+)`)
	Sizes      = regexp.MustCompile(`[0-9.]+ [kM]?B\b|"totalSize":[0-9]+|"Size" : [0-9]+`)
)

// MaskLog removes the parts of a log that may differ between the tools: timestamps, callers, durations, bbolt's own
// lines, and the stack traces that etcdutl prints after an error.
func MaskLog(text string) string {
	var kept []string
	stack := false
	for _, line := range expect.SplitLines(text) {
		if level := LogHead.FindStringSubmatch(line); level != nil {
			rest := line[len(level[0]):]
			stack = level[1] == "error"
			if !strings.HasPrefix(rest, "bbolt\t") {
				kept = append(kept, level[1]+" "+logPlace.ReplaceAllString(rest, ""))
			}
			continue
		}
		if stack && StackFrame.MatchString(line) {
			continue
		}
		stack = false
		kept = append(kept, line)
	}
	return took.ReplaceAllString(expect.JoinLines(kept), "took")
}

// See runs one line of the corpus and returns the output to compare.
func (u Utl) See(c Command) string {
	args := c.Args
	masked := len(args) > 0 && args[0] == "@sizes"
	if masked {
		args = args[1:]
	}
	stdout, stderr, code := u.Run(args...)
	text := fmt.Sprintf("%s%sexit %d\n", WithoutProse(stdout), Mark(WithoutProse(MaskLog(stderr))), code)
	if masked {
		text = Sizes.ReplaceAllString(logSize.ReplaceAllString(text, "$1: N"), "SIZE")
		text = regexp.MustCompile(`[ ─]+`).ReplaceAllString(text, " ")
	}
	return text
}

// FillHistory writes leases, tombstones and a compaction. The resulting rows are the same in etcd and in Quorate.
func FillHistory(t *testing.T, m *harness.Member) {
	t.Helper()
	client := m.Client()
	defer client.Close()
	ctx := t.Context()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	for id := range 3 {
		_, err := client.Lease.Grant(ctx, 3000)
		check(err)
		_, err = client.Put(ctx, fmt.Sprint("leased", id), "x")
		check(err)
	}
	for n := range 40 {
		_, err := client.Put(ctx, fmt.Sprint("key", n%7), strings.Repeat("v", n*50))
		check(err)
		if n%9 == 4 {
			_, err := client.Delete(ctx, fmt.Sprint("key", n%7))
			check(err)
		}
	}
	_, err := client.Put(ctx, "big", strings.Repeat("b", 100_000))
	check(err)
	_, err = client.Compact(ctx, 30, clientv3.WithCompactPhysical())
	check(err)
	_, err = client.Delete(ctx, "key0")
	check(err)
	_, err = client.Txn(ctx).Then(clientv3.OpPut("\x00\xff", ""), clientv3.OpPut("<html>", "&")).Commit()
	check(err)
}

// UtlSource fills a member, saves its snapshot to file, and stops it. It returns the member and the hash of its keys.
func UtlSource(t *testing.T, kind harness.Kind, file string) (*harness.Member, *pb.HashKVResponse) {
	t.Helper()
	m := harness.Launch(t, kind)
	FillHistory(t, m)
	if out, err := m.Etcdctl("snapshot", "save", file); err != nil {
		t.Fatal(err, out)
	}
	hash := fixture.HashAt(t, m, 0)
	harness.MustStop(t, m)
	return m, hash
}
