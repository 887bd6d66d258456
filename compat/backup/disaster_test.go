package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/cli"
	"quorate/compat/internal/fixture"
)

// backupLossMax is the age from which an acknowledged write survives the loss of all members.
const backupLossMax = 2 * time.Second

type timedWrite struct {
	key          string
	revision     int64
	acknowledged time.Time
}

// writeUntilStopped writes new keys below k/ at a steady pace. The result stops that, and returns the acknowledged
// writes.
func writeUntilStopped(t *testing.T, client *clientv3.Client, pause time.Duration) func() []timedWrite {
	ctx, cancel := context.WithCancel(t.Context())
	var writes []timedWrite
	var wg sync.WaitGroup
	wg.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			key := fmt.Sprintf("k/%06d", i)
			if response, err := client.Put(ctx, key, key); err == nil {
				writes = append(writes, timedWrite{key, response.Header.Revision, time.Now()})
			}
			time.Sleep(pause)
		}
	})
	return func() []timedWrite {
		cancel()
		wg.Wait()
		return writes
	}
}

// addLeaseAndUser creates what a backup made from a watch would lack, and returns the lease.
func addLeaseAndUser(t *testing.T, client *clientv3.Client) clientv3.LeaseID {
	t.Helper()
	lease := untilAccepted(t, func(ctx context.Context) (*clientv3.LeaseGrantResponse, error) { return client.Grant(ctx, 3600) })
	untilAccepted(t, func(ctx context.Context) (any, error) {
		// A repetition finds these two, and the later requests fail if they are missing.
		_, _ = client.RoleAdd(ctx, "reader")
		_, _ = client.UserAdd(ctx, "ada", "secret")
		_, put := client.Put(ctx, "leased", "v", clientv3.WithLease(lease.ID))
		_, permit := client.RoleGrantPermission(ctx, "reader", "k/", "k0", clientv3.PermissionType(clientv3.PermRead))
		_, grant := client.UserGrantRole(ctx, "ada", "reader")
		return nil, errors.Join(put, permit, grant)
	})
	return lease.ID
}

func checkLeaseAndUser(t *testing.T, client *clientv3.Client, id clientv3.LeaseID) {
	t.Helper()
	got := untilAccepted(t, func(ctx context.Context) (string, error) {
		lease, leaseErr := client.TimeToLive(ctx, id, clientv3.WithAttachedKeys())
		user, userErr := client.UserGet(ctx, "ada")
		role, roleErr := client.RoleGet(ctx, "reader")
		if err := errors.Join(leaseErr, userErr, roleErr); err != nil {
			return "", err
		}
		text := fmt.Sprintf("%d %s %s", lease.GrantedTTL, lease.Keys, user.Roles)
		for _, permission := range role.Perm {
			text += fmt.Sprintf(" %s %s-%s", permission.PermType, permission.Key, permission.RangeEnd)
		}
		return text, nil
	})
	if want := "3600 [leased] [reader] READ k/-k0"; got != want {
		t.Errorf("the lease, the user and the role are %q, want %q", got, want)
	}
}

// All members are killed under load and lose their disks. A new cluster is restored from the backup.
func TestBackupRestoresClusterAfterLossOfAllDisks(t *testing.T) {
	harness.Parallel(t)
	stalls := harness.WatchStalls(t)
	s := newBackupSite(t)
	c, client := s.launch(3, "--bcrypt-cost=4")
	lease := addLeaseAndUser(t, client)
	stop := writeUntilStopped(t, client, 10*time.Millisecond)
	awaitRestorable(t, putRevision(t, client, "begun", "v"), c.Members...)
	// The kill comes at any point between two uploads.
	time.Sleep(backupLossMax + time.Duration(harness.Seed(t)%1000)*time.Millisecond)
	old, promised := timelineOf(t, c.Members[0]), int64(backupMetric(c.Members[0], "restorable_revision"))
	killed, stalled := time.Now(), stalls.Longest()
	for _, m := range c.Members {
		m.Kill()
		if err := os.RemoveAll(m.Dir); err != nil {
			t.Fatal(err)
		}
	}
	writes := stop()
	s.proxy.Close()
	s.proxy = s.bucket.Proxy()
	objects := s.bucket.List(old + "/")

	for _, m := range c.Members {
		s.run(append([]string{"restore"}, restoreFlags(m)...)...)
		m.Flags = s.flags()
	}
	c.Start(c.Members...)
	client = c.Client()
	checkLeaseAndUser(t, client, lease)
	restored := keyValuesOf(t, client, "k/")
	if lost := slices.IndexFunc(writes, func(w timedWrite) bool { return restored[w.key] != w.key }); lost >= 0 {
		first, age := writes[lost], killed.Sub(writes[lost].acknowledged)
		t.Logf("evidence: the oldest lost write was acknowledged %d ms before the kill", age.Milliseconds())
		if first.revision <= promised {
			t.Errorf("revision %d is lost, although %d was reported as restorable", first.revision, promised)
		}
		if slices.ContainsFunc(writes[lost:], func(w timedWrite) bool { return restored[w.key] != "" }) {
			t.Errorf("%s is lost, but a later write is restored", first.key)
		}
		// An upload has several steps, and a stalled machine delays each.
		if age > backupLossMax+4*stalled {
			t.Errorf("%s is lost, although it was acknowledged %v before the kill", first.key, age)
		}
	}
	last, next := writes[len(writes)-1].revision, putRevision(t, client, "after", "v")
	if _, err := client.Get(t.Context(), "begun", clientv3.WithRev(last)); next <= last || !errors.Is(err, rpctypes.ErrCompacted) {
		t.Errorf("clients have seen revision %d; the next is %d, and reading the old one gives %v", last, next, err)
	}
	awaitRestorable(t, next, c.Members...)
	checkChildTimeline(s, timelineOf(t, c.Members[0]), old, objects)
}

// checkChildTimeline requires that a restored cluster records its origin, and leaves that timeline's objects alone.
func checkChildTimeline(s *backupSite, child, parent string, objects []harness.Object) {
	s.t.Helper()
	var descriptor struct {
		Parent struct{ Timeline, Reason string }
	}
	content := s.bucket.Get(child + "/timeline.json")
	if err := json.Unmarshal(content, &descriptor); err != nil || child == parent ||
		descriptor.Parent.Timeline != parent || descriptor.Parent.Reason != "restored" {
		s.t.Errorf("timeline %s must be a child of %s: %s, %v", child, parent, content, err)
	}
	isNote := func(object harness.Object) bool { return strings.HasPrefix(object.Key, "notes/") }
	if now := slices.DeleteFunc(s.bucket.List(parent+"/"), isNote); !slices.Equal(now, objects) {
		s.t.Errorf("the old timeline has changed from %v to %v", objects, now)
	}
	if list := s.run("list"); !strings.Contains(list, child) || !strings.Contains(list, parent) {
		s.t.Errorf("the list lacks %s or %s:\n%s", child, parent, list)
	}
	if verified := s.run("verify"); !strings.Contains(verified, child+" is verified") {
		s.t.Errorf("verify did not choose %s:\n%s", child, verified)
	}
	s.holds("after", keyValues{"after": "v"}, "--timeline", child)
	s.holds("after", keyValues{}, "--timeline", parent)
}

// A rescue names a descendant also if the timeline between them is removed, and takes no raised revision for a write.
func TestBackupRescueDescendants(t *testing.T) {
	harness.Parallel(t)
	s := newBackupSite(t)
	m, revision := s.launchAndStop()
	first, _, _ := strings.Cut(s.bucket.List("/base/")[0].Key, "/")
	restore := func(timeline string) *harness.Member {
		next := harness.Prepare(t, harness.Ours, s.flags()...)
		s.run(append([]string{"restore", "--timeline", timeline}, restoreFlags(next)...)...)
		harness.MustStart(t, next)
		awaitRestorable(t, revision, next)
		return next
	}
	expect := func(text string, flags ...string) {
		t.Helper()
		if out, err := s.rescue(m, flags...).CombinedOutput(); err != nil || !strings.Contains(string(out), text) {
			t.Errorf("the report must have %q: %v\n%s", text, err, out)
		}
	}
	child := timelineOf(t, restore(first))
	expect("NOT INCLUDED: timeline " + child)
	expect("(restored) has branched off this history")
	expect("but shows no write")
	grandchild := restore(child)
	awaitRestorable(t, putRevision(t, fixture.Client(t, grandchild), "k", "4"), grandchild)
	expect("NOT INCLUDED: timeline "+timelineOf(t, grandchild), "--exclude", child)
	expect("has gone on separately", "--exclude", child)
	expect("it has no base", "--exclude", timelineOf(t, grandchild)+"/base/")

	const unproven = "no log proves"
	if out, _ := s.rescue(m).CombinedOutput(); strings.Contains(string(out), unproven) {
		t.Errorf("the log proves the common history:\n%s", out)
	}
	if err := os.RemoveAll(filepath.Join(m.Dir, "member", "wal")); err != nil {
		t.Fatal(err)
	}
	expect(unproven)
}

// A rescue from an outdated directory takes the later writes from the backup.
func TestBackupSuppliesLaterWritesToRescue(t *testing.T) {
	harness.Parallel(t)
	s := newBackupSite(t)
	c, client := s.launch(1, "--backup-interval=100ms")
	m, outdated := c.Members[0], filepath.Join(t.TempDir(), "outdated")
	putRevision(t, client, "k/early", "v")
	harness.MustStop(t, m)
	harness.CopyDir(t, m.Dir, outdated)
	harness.MustStart(t, m)
	last := putRevision(t, client, "k/late", "v")
	awaitRestorable(t, last, m)
	m.Kill()

	next := harness.Prepare(t, harness.Ours)
	cli.RunRescue(t, []string{outdated}, "--backup-from", s.proxy.URL(), "--output-dir", next.Dir, "--name", next.Name,
		"--initial-advertise-peer-urls", next.AdvertisedPeerURL())
	harness.MustStart(t, next)
	want := keyValues{"k/early": "v", "k/late": "v"}
	if got := keyValuesOf(t, fixture.Client(t, next), "k/"); got.String() != want.String() {
		t.Errorf("the rescued member has:\n%s", got)
	}
}
