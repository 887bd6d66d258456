package failover

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/httpcall"
)

// stallShim is the source of a C library that blocks syncs while a given file exists.
const stallShim = `
#define _GNU_SOURCE
#include <stdlib.h>
#include <unistd.h>
#include <sys/syscall.h>
static void wait_for_disk(void) {
	const char *file = getenv("STALL_FILE");
	while (file && access(file, F_OK) == 0) usleep(10000);
}
int fdatasync(int fd) { wait_for_disk(); return syscall(SYS_fdatasync, fd); }
int fsync(int fd) { wait_for_disk(); return syscall(SYS_fsync, fd); }
`

// withStallShim prepares the next start of a member. Its syncs wait while the returned file exists.
func withStallShim(t *testing.T, m *harness.Member) string {
	t.Helper()
	dir := t.TempDir()
	source, shim, stall := filepath.Join(dir, "stall.c"), filepath.Join(dir, "stall.so"), filepath.Join(dir, "stall")
	if err := os.WriteFile(source, []byte(stallShim), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("cc", "-shared", "-fPIC", "-o", shim, source).CombinedOutput(); err != nil {
		t.Skipf("no C compiler: %v\n%s", err, out)
	}
	m.Env = append(m.Env, "LD_PRELOAD="+shim, "STALL_FILE="+stall)
	return stall
}

// TestRenewalBesideSlowLeader renews a lease through a follower while the leader cannot apply, because its disk is
// slow. The renewal arrives in time, so it must succeed although the stall outlasts the old expiry.
func TestRenewalBesideSlowLeader(t *testing.T) {
	harness.Parallel(t)
	const ttl = 10 * time.Second
	c := harness.NewCluster(t, false, clusters.Mix("QQQ").Kinds(), "--auto-move-leader=false")
	leader, follower := c.Members[0], c.Members[1]
	stall := withStallShim(t, leader)
	c.Start(c.Members...)
	c.MoveLeader(leader)
	client := follower.Client()
	t.Cleanup(func() { client.Close() })
	asked := time.Now()
	lease, err := client.Grant(t.Context(), int64(ttl.Seconds()))
	if err != nil {
		t.Fatal(err)
	}
	end := time.Now().Add(ttl + time.Second)
	time.Sleep(ttl * 6 / 10)
	if err := os.WriteFile(stall, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	defer time.AfterFunc(time.Until(end), func() { os.Remove(stall) }).Stop()
	defer os.Remove(stall)
	if _, err := client.Put(t.Context(), "committed", "by the followers"); err != nil {
		t.Fatal(err)
	}
	reporter := harness.TimingIf(t, time.Since(asked) > ttl*8/10)
	if _, err := client.KeepAliveOnce(t.Context(), lease.ID); err != nil {
		reporter.Errorf("the renewal failed: %v", err)
	}
}

// TestStalledDiskFailsHealthButServesReads stalls the disk of a member. Writes must wait, reads must be served, and the
// health checks must report the stall until the disk recovers.
func TestStalledDiskFailsHealthButServesReads(t *testing.T) {
	harness.Parallel(t)
	m := harness.Prepare(t, harness.Ours)
	stall := withStallShim(t, m)
	harness.MustStart(t, m)
	client := m.Client()
	t.Cleanup(func() { client.Close() })
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if _, err := client.Put(ctx, "before", "1"); err != nil {
		t.Fatal(err)
	}
	well := func() {
		t.Helper()
		for _, path := range []string{"/health", "/readyz", "/readyz/disk"} {
			if one := httpcall.Ask("GET", m.ClientURL()+path); !strings.HasPrefix(one.Status, "200") {
				t.Errorf("%s: %s %q", path, one.Head(), one.Body)
			}
		}
	}
	well()
	if err := os.WriteFile(stall, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		_, _ = client.Put(ctx, "meanwhile", "2") // may succeed or time out
	}()
	for deadline := time.Now().Add(30 * time.Second); ; time.Sleep(100 * time.Millisecond) {
		if one := httpcall.Ask("GET", m.ClientURL()+"/health"); strings.HasPrefix(one.Status, "503") {
			if string(one.Body) != `{"health":"false","reason":"DISK STALLED"}`+"\n" {
				t.Errorf("/health: %q", one.Body)
			}
			break
		}
		if time.Now().After(deadline) {
			t.Fatal("the member reports healthy although its disk is stalled")
		}
	}
	for path, want := range map[string]string{
		"/readyz":              "503 [-]disk failed: a disk write has been in progress for ",
		"/readyz/disk":         "503 [-]disk failed: a disk write has been in progress for ",
		"/readyz?exclude=disk": "200 ok",
		"/livez":               "200 ok",
		// Serializable reads are not affected by the stall.
		"/health?serializable=true": `200 {"health":"true"`,
	} {
		one := httpcall.Ask("GET", m.ClientURL()+path)
		status, line, _ := strings.Cut(want, " ")
		if !strings.HasPrefix(one.Status, status) || !strings.Contains(string(one.Body), line) {
			t.Errorf("%s: %s %q", path, one.Head(), one.Body)
		}
	}
	if err := os.Remove(stall); err != nil {
		t.Fatal(err)
	}
	<-done
	if _, err := client.Put(ctx, "after", "3"); err != nil {
		t.Fatal(err)
	}
	well()
}
