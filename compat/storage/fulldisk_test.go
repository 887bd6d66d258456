package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// TestFullDiskLosesNoData fills a member's disk. The member must report the error and exit, or reject writes with
// NOSPACE. Once there is space again, all acknowledged writes must be present. etcd's behaviour is logged for
// comparison.
func TestFullDiskLosesNoData(t *testing.T) {
	harness.Parallel(t)
	for _, kind := range []harness.Kind{harness.Real, harness.Ours} {
		t.Run(kind.String(), func(t *testing.T) { fullDisk(t, kind, fixture.SmallDisk(t, 200)) })
	}
	t.Run(loopFileSystem(), func(t *testing.T) { fullDisk(t, harness.Ours, fixture.Volume(t, loopFileSystem(), 400)) })
}

// loopFileSystem is the file system of the small volumes.
func loopFileSystem() string { return cmp.Or(harness.FileSystem(), "xfs") }

func fullDisk(t *testing.T, kind harness.Kind, disk string) {
	m := harness.Prepare(t, kind)
	t.Cleanup(m.Kill)
	m.Dir = filepath.Join(disk, "member.etcd")
	harness.MustStart(t, m)
	client := m.Client()
	defer client.Close()
	l := &ledger{last: map[string]ack{}, trying: map[string]string{}}
	put := func(i int) error {
		key, value := fmt.Sprintf("w/%d", i), fmt.Sprintf("%d-%s", i, strings.Repeat("x", 100_000))
		l.attempt(key, value)
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		p, err := client.Put(ctx, key, value)
		if err == nil {
			l.acknowledge(ack{key, value, p.Header.Revision})
		}
		return err
	}
	for i := range 20 {
		if err := put(i); err != nil {
			t.Fatal(err)
		}
	}
	ballast := filepath.Join(disk, "ballast")
	file, err := os.Create(ballast)
	if err != nil {
		t.Fatal(err)
	}
	chunk := make([]byte, 1<<16)
	for err == nil {
		_, err = file.Write(chunk)
	}
	if !errors.Is(err, syscall.ENOSPC) {
		t.Fatal(err)
	}
	file.Close()
	var refused error
	// The member may also exit between two puts, when a commit of its database fails. The next put fails then.
	for i := 20; i < 2000 && refused == nil; i++ {
		refused = put(i)
	}
	if refused == nil {
		t.Fatalf("2000 writes of 100 kB fitted on a full disk")
	}
	t.Logf("after %d writes: %s", l.count.Load(), harness.Error(refused))
	select {
	case <-m.Exited():
		said := ""
		for _, line := range expect.SplitLines(m.LastLog()) {
			if strings.Contains(line, "no space left on device") || strings.Contains(line, "No space left") {
				said = line
			}
		}
		t.Logf("%s ended (%s): %s", kind, m.ExitText(), said)
		if kind == harness.Ours {
			fixture.ExpectRefusal(t, m, "no space")
		}
	case <-time.After(5 * time.Second):
		if !strings.Contains(refused.Error(), "database space exceeded") {
			t.Errorf("%s is still running after %v\n%s", kind, refused, m.LogTail(10))
		}
		m.Kill()
	}
	if err := os.Remove(ballast); err != nil {
		t.Fatal(err)
	}
	harness.MustStart(t, m)
	l.check(t, m)
}
