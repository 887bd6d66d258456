package backup

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
)

// revisionInName returns the revision at which a base or a segment ends.
func revisionInName(t *testing.T, name string) int64 {
	t.Helper()
	match := regexp.MustCompile(`-r(\d+)-t`).FindStringSubmatch(name)
	if match == nil {
		t.Fatalf("%s has no revision", name)
	}
	revision, _ := strconv.ParseInt(match[1], 10, 64)
	return revision
}

// withFlippedBit returns a copy of content with one bit changed in the middle.
func withFlippedBit(content []byte) []byte {
	content = slices.Clone(content)
	content[len(content)/2] ^= 1
	return content
}

// A missing, truncated or altered object is named, and everything before it can be restored.
func TestBackupNamesDamagedObjects(t *testing.T) {
	harness.Parallel(t)
	s := newBackupSite(t)
	c, client := s.launch(1, "--backup-interval=500ms")
	var revisions []int64
	for _, value := range []string{"before", "damaged", "after"} {
		revisions = append(revisions, putRevision(t, client, "k", value))
		awaitRestorable(t, revisions[len(revisions)-1], c.Members...)
	}
	harness.MustStop(t, c.Members[0])
	s.run("verify")
	name, file := s.bucket.List(fmt.Sprintf("-r%d-t", revisions[1]))[0].Key, filepath.Join(t.TempDir(), "snapshot.db")
	content := s.bucket.Get(name)
	for _, damaged := range [][]byte{nil, content[:len(content)-1], withFlippedBit(content)} {
		named := name
		if damaged == nil {
			// Only the first index of a missing object can be known.
			named, _, _ = strings.Cut(name, "-")
			s.bucket.Delete(name)
		} else {
			s.bucket.Put(name, damaged)
		}
		out := s.refuses(named, "restore", "--snapshot-file", file)
		if _, err := os.Stat(file); err == nil {
			t.Fatal("the failed restore has left a snapshot")
		}
		if offer := fmt.Sprintf("--revision %d,", revisions[0]); !strings.Contains(out, offer) {
			t.Errorf("the error does not offer %s:\n%s", offer, out)
		}
		s.holds("k", keyValues{"k": "before"}, "--revision", fmt.Sprint(revisions[0]))
		s.refuses(named, "verify")
	}
	s.bucket.Put(name, content)
	s.holds("k", keyValues{"k": "after"})

	name = s.bucket.List("/base/")[0].Key
	content = s.bucket.Get(name)
	for _, damaged := range [][]byte{content[:len(content)/2], withFlippedBit(content)} {
		s.bucket.Put(name, damaged)
		s.refuses(name, "restore", "--snapshot-file", file)
		s.refuses(name, "verify")
	}
}

// A follower verifies the backup regularly. When it finds damage, the leader takes a new base.
func TestBackupTakesNewBaseAfterDamage(t *testing.T) {
	harness.Parallel(t)
	s := newBackupSite(t)
	c, client := s.launch(2, "--backup-interval=100ms", "--backup-verify-interval=1s")
	follower := c.Others(c.WaitLeader())[0]
	awaitRestorable(t, putRevision(t, client, "k", "v"), c.Members...)
	awaitBackup(t, "a follower has verified the backup", func() bool {
		follower = c.Others(c.WaitLeader())[0]
		return strings.Contains(follower.Log(), `"msg":"backup: verified"`)
	})
	for _, base := range s.bucket.List(timelineOf(t, follower) + "/base/") {
		s.bucket.Put(base.Key, withFlippedBit(s.bucket.Get(base.Key)))
	}
	for _, m := range c.Members {
		awaitBackup(t, m.Name+" reports a failed verification, and then a successful one", func() bool {
			failed := backupMetric(m, "verification_failed_timestamp_seconds")
			return failed > 0 && backupMetric(m, "verified_timestamp_seconds") > failed
		})
	}
	if lines := fmt.Sprint(backupFailures(c.Members[0]), backupFailures(c.Members[1])); !strings.Contains(lines, "is damaged") {
		t.Errorf("no member has logged the damage: %s", lines)
	}
	s.holds("k", keyValues{"k": "v"})
}

func (s *backupSite) has(object harness.Object) bool { return len(s.bucket.List(object.Key)) > 0 }

// Small segments are replaced by a large one, which has all their revisions.
func TestBackupMergesSmallSegments(t *testing.T) {
	harness.Parallel(t)
	s := newBackupSite(t)
	c, client := s.launch(1, "--backup-interval=10ms", "--backup-retention=0")
	first := putRevision(t, client, "first", "v")
	awaitRestorable(t, first, c.Members...)
	small := s.bucket.List(fmt.Sprintf("-r%d-t", first))[0]
	stop := writeUntilStopped(t, client, 200*time.Millisecond)
	awaitBackup(t, small.Key+" is deleted", func() bool {
		time.Sleep(200 * time.Millisecond)
		return !s.has(small)
	})
	writes := stop()
	awaitRestorable(t, writes[len(writes)-1].revision, c.Members...)
	s.holds("", keyValues{"first": "v"}, "--revision", fmt.Sprint(first))
	s.run("verify")
}

// Retention deletes old bases and their log. A store that refuses deletions is reported, and the backup goes on.
func TestBackupRetention(t *testing.T) {
	harness.Parallel(t)
	s := newBackupSite(t)
	s.proxy.Inject(func(kind string) harness.S3Fault {
		if kind == "DELETE" {
			return harness.S3Deny
		}
		return harness.S3Pass
	})
	c, client := s.launch(1, "--backup-interval=200ms", "--backup-base-interval=1s", "--backup-retention=2s")
	m, first := c.Members[0], putRevision(t, client, "first", "v")
	stop := writeUntilStopped(t, client, 200*time.Millisecond)
	awaitFailing(t, m, "delete", 1)
	expect.Eventually(t, "the refusal is logged", func() bool {
		return strings.Contains(fmt.Sprint(backupFailures(m)), `"activity":"delete"`)
	})
	awaitRestorable(t, putRevision(t, client, "later", "v"), m)
	base, segment := s.bucket.List("/base/")[0], s.bucket.List("/log/")[0]

	s.proxy.Inject(nil)
	awaitBackup(t, "the oldest objects are deleted", func() bool {
		time.Sleep(200 * time.Millisecond)
		return !s.has(base) && !s.has(segment) && revisionInName(t, s.bucket.List("/base/")[0].Key) > first
	})
	awaitFailing(t, m, "delete", 0)
	stop()
	harness.MustStop(t, m)
	s.proxy.Close()
	s.proxy = s.bucket.Proxy()
	s.refuses("does not reach back", "get", "first", "--revision", fmt.Sprint(first))
	s.holds("first", keyValues{"first": "v"}, "--at", "2s ago")
	s.run("verify", "--all")
}
