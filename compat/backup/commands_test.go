package backup

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"quorate/compat/harness"
)

// verifyReport has the fields of `backup verify -w json` that the tests read.
type verifyReport struct {
	OK, Recorded bool
	LatestOK     bool `json:"latest_ok"`
	Problems     []string
}

// verify runs `backup verify -w json`, which must print a report that agrees with its exit code.
func (s *backupSite) verify(args ...string) (report verifyReport) {
	s.t.Helper()
	out, err := s.try(append([]string{"verify", "-w", "json"}, args...)...)
	if json.Unmarshal([]byte(out), &report) != nil || report.OK != (err == nil) || report.OK != (len(report.Problems) == 0) {
		s.t.Fatalf("backup verify %v: %v\n%s", args, err, out)
	}
	return report
}

// lastNote returns the result of the newest verification that has left a note: "verified" or "failed".
func (s *backupSite) lastNote() (result string) {
	newest := ""
	for _, note := range s.bucket.List("notes/") {
		if kind, at, _ := strings.Cut(filepath.Base(note.Key), "-t"); (kind == "verified" || kind == "failed") && at > newest {
			result, newest = kind, at
		}
	}
	return result
}

// launchAndStop backs up three writes, and stops the member. It returns the member and the last revision.
func (s *backupSite) launchAndStop() (m *harness.Member, revision int64) {
	s.t.Helper()
	c, client := s.launch(1, "--backup-interval=200ms")
	for _, value := range []string{"1", "2", "3"} {
		revision = putRevision(s.t, client, "k", value)
		awaitRestorable(s.t, revision, c.Members...)
	}
	harness.MustStop(s.t, c.Members[0])
	return c.Members[0], revision
}

// A hash beyond the end of the log fails the verification, unless only the first listing has missed the log.
func TestBackupVerifyDetectsMissingLogEnd(t *testing.T) {
	harness.Parallel(t)
	s := newBackupSite(t)
	_, revision := s.launchAndStop()
	timeline, _, _ := strings.Cut(s.bucket.List("/base/")[0].Key, "/")
	// This hash follows a compaction that the log lacks, so it is never compared.
	hash := fmt.Sprintf("%s/hash/r%d-c%d-1-t1", timeline, revision, revision)
	s.bucket.Put(hash, nil)
	lost := map[string][]byte{}
	for _, segment := range s.bucket.List(fmt.Sprintf("-r%d-t", revision)) {
		lost[segment.Key] = s.bucket.Get(segment.Key)
		s.bucket.Delete(segment.Key)
	}
	report := s.verify()
	if text := fmt.Sprint(report.Problems); report.LatestOK || s.lastNote() != "failed" ||
		!strings.Contains(text, hash) || !strings.Contains(text, fmt.Sprintf("to %d are missing", revision)) {
		t.Errorf("%+v, and the note says %q", report, s.lastNote())
	}
	if out := s.run("list"); !strings.Contains(out, "the newest objects are lost") || !strings.Contains(out, `"verify --all"`) {
		t.Errorf("list does not warn:\n%s", out)
	}

	listings := 0
	s.proxy.Inject(func(kind string) harness.S3Fault {
		if kind == "LIST" {
			if listings++; listings == 2 {
				for name, content := range lost {
					s.bucket.Put(name, content)
				}
			}
		}
		return harness.S3Pass
	})
	if report := s.verify(); !report.OK || s.lastNote() != "verified" {
		t.Errorf("the log has arrived late: %+v, and the note says %q", report, s.lastNote())
	}
}

// The verification waits for a hash that arrives after its base, and fails if none arrives.
func TestBackupVerifyWaitsForLateHash(t *testing.T) {
	harness.Parallel(t)
	s := newBackupSite(t)
	s.launchAndStop()
	hashes := s.bucket.List("/hash/")
	for _, hash := range hashes {
		s.bucket.Delete(hash.Key)
	}
	if report := s.verify(); !strings.Contains(fmt.Sprint(report.Problems), "no recorded hash") {
		t.Errorf("without a hash: %+v", report)
	}

	listings := 0
	s.proxy.Inject(func(kind string) harness.S3Fault {
		if kind == "LIST" {
			if listings++; listings == 3 {
				for _, hash := range hashes {
					s.bucket.Put(hash.Key, nil)
				}
			}
		}
		return harness.S3Pass
	})
	if report := s.verify(); !report.OK {
		t.Errorf("the hash has arrived late: %+v", report)
	}
}

// With --all, the note covers the older bases, and a gap is told apart from damage to the latest state.
func TestBackupVerifyAll(t *testing.T) {
	harness.Parallel(t)
	s := newBackupSite(t)
	c, client := s.launch(1, "--backup-interval=200ms", "--backup-base-interval=1s")
	revision := putRevision(t, client, "k", "v")
	awaitBackup(t, "there is a later base", func() bool {
		bases := s.bucket.List("/base/")
		return len(bases) > 1 && revisionInName(t, bases[len(bases)-1].Key) >= revision &&
			len(s.bucket.List("/log/")) > 0 && s.verify("--all").OK
	})
	harness.MustStop(t, c.Members[0])
	oldest := s.bucket.List("/base/")[0].Key
	content := s.bucket.Get(oldest)
	s.bucket.Put(oldest, withFlippedBit(content))
	if report := s.verify("--all"); !report.LatestOK || !strings.Contains(fmt.Sprint(report.Problems), oldest) || s.lastNote() != "failed" {
		t.Errorf("an old base is damaged: %+v, and the note says %q", report, s.lastNote())
	}
	s.bucket.Put(oldest, content)

	for _, segment := range s.bucket.List("/log/") {
		s.bucket.Delete(segment.Key)
	}
	out := s.refuses("cannot be restored", "verify", "--all")
	if !strings.Contains(out, "the latest state of timeline") || strings.Contains(out, "save a snapshot") {
		t.Errorf("a gap is reported as:\n%s", out)
	}
}

// The commands say what they could not do, and why.
func TestBackupCommandErrors(t *testing.T) {
	harness.Parallel(t)
	s := newBackupSite(t)
	m, _ := s.launchAndStop()
	absent := filepath.Join(t.TempDir(), "absent")
	s.refuses("no such file or directory", "get", "k", "--scratch-dir", absent)
	rescue := s.rescue(m, "--scratch-dir", absent)
	if out, err := rescue.CombinedOutput(); err == nil || !strings.Contains(string(out), "no such file or directory") {
		t.Errorf("rescue: %v\n%s", err, out)
	}
	if out := s.refuses("too large", "restore", "--snapshot-file", absent, "--bump-revision", fmt.Sprint(int64(1)<<62)); strings.Contains(out, "revision 0") {
		t.Errorf("the error invents a revision: %s", out)
	}
	if help := s.run("undo", "--help"); !strings.Contains(help, "--endpoints") || !strings.Contains(help, "--only-key") {
		t.Errorf("the help of undo:\n%s", help)
	}
	if words, err := exec.Command(s.tools.Ours, "backup", "__completeNoDesc", "undo", "--hel").Output(); err != nil || string(words) != "--help\n:4\n" {
		t.Errorf("`backup undo --hel` is completed to %q: %v", words, err)
	}

	s.proxy.Inject(func(kind string) harness.S3Fault {
		if kind == "PUT" {
			return harness.S3Deny
		}
		return harness.S3Pass
	})
	if out, err := s.command("verify").CombinedOutput(); err != nil || !strings.Contains(string(out), "the result was not recorded") {
		t.Errorf("verify without the permission to write: %v\n%s", err, out)
	}
	if report := s.verify(); report.Recorded {
		t.Errorf("verify without the permission to write: %+v", report)
	}
	if report := s.verify("--identity", absent); !strings.Contains(fmt.Sprint(report.Problems), absent) {
		t.Errorf("verify with a missing key file: %+v", report)
	}
}

// rescue prepares a dry run of `utl rescue` on a stopped member and the site.
func (s *backupSite) rescue(m *harness.Member, flags ...string) *exec.Cmd {
	cmd := s.command(append([]string{"rescue", m.Dir, "--dry-run"}, flags...)...)
	cmd.Args[1] = "utl"
	return cmd
}

// A signal during a download ends the command, and leaves no decrypted data behind.
func TestBackupScratchAfterSignal(t *testing.T) {
	harness.Parallel(t)
	s, scratch := newBackupSite(t), t.TempDir()
	m, _ := s.launchAndStop()
	isEmpty := func() bool {
		entries, err := os.ReadDir(scratch)
		return err == nil && len(entries) == 0
	}
	flag := "--scratch-dir=" + scratch
	for _, signal := range []syscall.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGTERM} {
		for _, prepared := range []*exec.Cmd{s.command("get", "k", flag), s.command("verify", flag), s.rescue(m, flag)} {
			// The tests may run under nohup, whose ignored SIGHUP the command would inherit.
			cmd := exec.CommandContext(t.Context(), "env", slices.Concat([]string{"--default-signal"}, prepared.Args)...)
			cmd.Env = prepared.Env
			downloading, ended := make(chan struct{}), make(chan struct{})
			announce := sync.OnceFunc(func() { close(downloading) })
			s.proxy.Inject(func(kind string) harness.S3Fault {
				if kind == "GET" && !isEmpty() {
					announce()
					<-ended
				}
				return harness.S3Pass
			})
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			go func() {
				_ = cmd.Wait()
				close(ended)
			}()
			select {
			case <-downloading:
				_ = cmd.Process.Signal(signal)
				<-ended
			case <-ended:
			}
			if status := cmd.ProcessState.Sys().(syscall.WaitStatus); status.Signal() != signal || !isEmpty() {
				t.Fatalf("%v after %v: %v; the scratch directory is empty: %v", prepared.Args[1:3], signal, cmd.ProcessState, isEmpty())
			}
		}
	}
}
