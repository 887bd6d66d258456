package backup

import (
	"fmt"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
)

// Writes that are uploaded only after a restart have lost their times. A time among them is refused with the
// candidates. A restart that loses no time causes no refusal.
func TestBackupUnknownTimes(t *testing.T) {
	harness.Parallel(t)
	s := newBackupSite(t)
	c, client := s.launch(1, "--backup-interval=100ms")
	m := c.Members[0]
	now := func() string {
		time.Sleep(5 * time.Millisecond)
		defer time.Sleep(5 * time.Millisecond)
		return time.Now().UTC().Format(time.RFC3339Nano)
	}
	get := func(at string) string {
		out, err := s.command("get", "u/", "--prefix", "--at", at).CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return string(out)
	}
	putRevision(t, client, "u/first", "v")
	ordinary := now()
	harness.MustStop(t, m)
	harness.MustStart(t, m)
	uploaded := putRevision(t, client, "u/second", "v")
	awaitRestorable(t, uploaded, m)

	s.proxy.Inject(func(string) harness.S3Fault { return harness.S3Unavailable })
	wanted := putRevision(t, client, "u/new", "v")
	unknown := now()
	deleted, err := client.Delete(t.Context(), "u/first", clientv3.WithPrefix())
	if err != nil {
		t.Fatal(err)
	}
	awaitFailing(t, m, "upload", 1)
	harness.MustStop(t, m)
	s.proxy.Inject(nil)
	harness.MustStart(t, m)
	awaitRestorable(t, deleted.Header.Revision, m)

	if out := get(ordinary); strings.Contains(out, "Warning") || !strings.Contains(out, "u/first") {
		t.Errorf("before an ordinary restart:\n%s", out)
	}
	possible := fmt.Sprintf("any revision from %d to %d", uploaded, deleted.Header.Revision)
	s.refuses(possible, "get", "u/", "--prefix", "--at", unknown)
	undo := []string{"undo", "--prefix", "u/", "--yes", "--endpoints", m.Endpoint()}
	s.refuses("--revision", append(undo, "--at", unknown)...)
	s.run(append(undo, "--revision", fmt.Sprint(wanted))...)
	if got := keyValuesOf(t, client, "u/"); len(got) != 3 {
		t.Errorf("after the undo, the cluster has:\n%s", got)
	}
}
