package backup

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/fixture"
)

func runAge(t *testing.T, input []byte, program string, args ...string) string {
	t.Helper()
	harness.Need(t, program)
	var stderr bytes.Buffer
	cmd := exec.Command(program, args...)
	cmd.Stdin, cmd.Stderr = bytes.NewReader(input), &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s %v: %v\n%s", program, args, err, &stderr)
	}
	return strings.TrimSpace(string(out))
}

// servedByEtcd restores a snapshot with etcdutl, and returns the keys that real etcd then has below k/.
func servedByEtcd(t *testing.T, file string) keyValues {
	t.Helper()
	m := harness.Prepare(t, harness.Real)
	if out, err := harness.Etcdutl(append([]string{"snapshot", "restore", file}, restoreFlags(m)...)...); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	harness.MustStart(t, m)
	defer harness.MustStop(t, m)
	return keyValuesOf(t, fixture.Client(t, m), "k/")
}

// One Quorate learner makes an encrypted backup of real etcd, which the tools of age and etcd can use.
func TestBackupOfEtcd(t *testing.T) {
	harness.Parallel(t)
	s, dir := newBackupSite(t), t.TempDir()
	identity, other := filepath.Join(dir, "key.txt"), filepath.Join(dir, "other.txt")
	runAge(t, nil, "age-keygen", "-o", identity)
	runAge(t, nil, "age-keygen", "-o", other)
	kinds := []harness.Kind{harness.Real}
	if harness.Full() {
		kinds = append(kinds, harness.Real, harness.Real)
	}
	c := harness.LaunchCluster(t, false, kinds, "--strict-reconfig-check=false")
	// Compression leaves random text as it is, so a search would find it.
	client, want := c.Client(), keyValues{"k/base": rand.Text(), "k/log": rand.Text()}
	first := putRevision(t, client, "k/base", want["k/base"])
	c.Flags = s.flags("--backup-interval=100ms", "--backup-encrypt-to="+runAge(t, nil, "age-keygen", "-y", identity))
	learner := c.Join(harness.Ours, true)
	awaitRestorable(t, first, learner)
	awaitRestorable(t, putRevision(t, client, "k/log", want["k/log"]), learner)

	before := s.proxy.Requests()["PUT"]
	time.Sleep(time.Second)
	if uploads := s.proxy.Requests()["PUT"] - before; uploads != 0 {
		harness.Timing(t).Errorf("%d uploads in ten intervals without a change", uploads)
	}
	learner.Kill()
	for _, object := range s.bucket.List("") {
		content := s.bucket.Get(object.Key)
		hasData := strings.Contains(object.Key, "/base/") || strings.Contains(object.Key, "/log/")
		if hasData != bytes.HasPrefix(content, []byte("age-encryption.org/v1\n")) ||
			bytes.Contains(content, []byte(want["k/base"])) || bytes.Contains(content, []byte(want["k/log"])) {
			t.Errorf("%s is not encrypted as it should be: %s", object.Key, harness.Bytes(content))
		}
	}
	s.refuses("--identity", "get", "k/log")
	s.refuses("another key", "get", "k/log", "--identity", other)
	if report := s.verify(); !strings.Contains(fmt.Sprint(report.Problems), "--identity") || s.lastNote() != "" {
		t.Errorf("verify without the key: %+v, and the note says %q", report, s.lastNote())
	}

	// The base may be older than the first key, if the learner had not caught up yet.
	base, file := s.bucket.List("/base/")[0].Key, filepath.Join(dir, "base.db")
	runAge(t, s.bucket.Get(base), "age", "--decrypt", "--identity", identity, "--output", file)
	s.holds("k/", servedByEtcd(t, file), "--identity", identity, "--revision", fmt.Sprint(revisionInName(t, base)))

	file = filepath.Join(dir, "latest.db")
	s.run("restore", "--identity", identity, "--snapshot-file", file)
	if got := servedByEtcd(t, file); got.String() != want.String() {
		t.Errorf("etcd serves:\n%s\nwant:\n%s", got, want)
	}
}

// A running member encrypts to the keys in a replaced file, and verifies with the replaced secret key.
func TestBackupReloadsKeyFiles(t *testing.T) {
	harness.Parallel(t)
	s, dir := newBackupSite(t), t.TempDir()
	public, secret := filepath.Join(dir, "public"), filepath.Join(dir, "secret")
	write := func(path, text string) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	replaceKeys := func() {
		write(secret, runAge(t, nil, "age-keygen"))
		write(public, runAge(t, nil, "age-keygen", "-y", secret))
	}
	replaceKeys()
	c, client := s.launch(1, "--backup-encrypt-to="+public, "--backup-identity-file="+secret, "--backup-verify-interval=1s")
	m := c.Members[0]
	write(public, "")
	fixture.WaitForMessage(t, m, "backup: cannot reload a key file; the previous keys stay in use")
	replaceKeys()
	awaitBackup(t, "there is a second base", func() bool { return len(s.bucket.List("/base/")) > 1 })
	revision := putRevision(t, client, "k", "v")
	awaitBackup(t, "the write is verified", func() bool {
		return strings.Contains(m.Log(), fmt.Sprintf(`"msg":"backup: verified","revision":%d,`, revision))
	})
	s.holds("k", keyValues{"k": "v"}, "--identity", secret)
}
