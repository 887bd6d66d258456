package backup

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/observe"
)

// backupSite is the place to which a test's members back up: a bucket behind a proxy.
type backupSite struct {
	t      *testing.T
	tools  *harness.Tools
	bucket *harness.Bucket
	proxy  *harness.S3Proxy
}

func newBackupSite(t *testing.T) *backupSite {
	t.Helper()
	s := &backupSite{t: t, tools: fixture.OwnTools(t), bucket: harness.NewBucket(t)}
	s.proxy = s.bucket.Proxy()
	return s
}

// flags returns the flags of a member that backs up to the site.
func (s *backupSite) flags(more ...string) []string {
	return append([]string{"--backup-to=" + s.proxy.URL()}, more...)
}

// launch starts a cluster that backs up to the site, and waits until its first revision can be restored.
func (s *backupSite) launch(members int, flags ...string) (*harness.Cluster, *clientv3.Client) {
	s.t.Helper()
	c := harness.LaunchCluster(s.t, false, slices.Repeat([]harness.Kind{harness.Ours}, members), s.flags(flags...)...)
	awaitRestorable(s.t, 1, c.Members...)
	return c, c.Client()
}

// command prepares `quorate backup ARGS` on the site, unless the arguments name another source.
func (s *backupSite) command(args ...string) *exec.Cmd {
	if !slices.Contains(args, "--backup-from") {
		args = append(slices.Clip(args), "--backup-from", s.proxy.URL())
	}
	cmd := exec.CommandContext(s.t.Context(), s.tools.Ours, append([]string{"backup"}, args...)...)
	cmd.Env = harness.CleanEnv()
	return cmd
}

// try runs `quorate backup ARGS`, and returns its standard output. An error includes the standard error.
func (s *backupSite) try(args ...string) (string, error) {
	var stdout, stderr bytes.Buffer
	cmd := s.command(args...)
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Run(); err != nil {
		return stdout.String(), fmt.Errorf("%w: %s", err, stderr.String())
	}
	return stdout.String(), nil
}

func (s *backupSite) run(args ...string) string {
	s.t.Helper()
	out, err := s.try(args...)
	if err != nil {
		s.t.Fatalf("backup %v: %v\n%s", args, err, out)
	}
	return out
}

// refuses requires that a command fails and names cause. It returns all output.
func (s *backupSite) refuses(cause string, args ...string) string {
	s.t.Helper()
	out, err := s.try(args...)
	if out += fmt.Sprint(err); err == nil || !strings.Contains(out, cause) {
		s.t.Fatalf("backup %v must fail and name %s:\n%s", args, cause, out)
	}
	return out
}

// holds requires that the backup has exactly these keys below prefix, at the moment that args select.
func (s *backupSite) holds(prefix string, want keyValues, args ...string) {
	s.t.Helper()
	if got := s.run(append([]string{"get", prefix, "--prefix"}, args...)...); got != want.String() {
		s.t.Fatalf("the backup at %v has:\n%s\nwant:\n%s", args, got, want)
	}
}

// keyValues is the content of a part of the key space.
type keyValues map[string]string

// String formats the keys as `get` prints them.
func (kvs keyValues) String() string {
	var text strings.Builder
	for _, key := range slices.Sorted(maps.Keys(kvs)) {
		fmt.Fprintf(&text, "%s\n%s\n", key, kvs[key])
	}
	return text.String()
}

func keyValuesOf(t *testing.T, client *clientv3.Client, prefix string) keyValues {
	t.Helper()
	kvs := keyValues{}
	for _, kv := range fixture.MustGet(t, client, prefix).Kvs {
		kvs[string(kv.Key)] = string(kv.Value)
	}
	return kvs
}

// untilAccepted repeats an idempotent request, which an election on a busy machine can interrupt.
func untilAccepted[T any](t *testing.T, request func(context.Context) (T, error)) T {
	t.Helper()
	for deadline := time.Now().Add(harness.AgreeMax); ; time.Sleep(20 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		response, err := request(ctx)
		cancel()
		if err == nil {
			return response
		}
		if time.Now().After(deadline) {
			t.Fatal(err)
		}
	}
}

// putRevision writes a key, and returns the new revision.
func putRevision(t *testing.T, client *clientv3.Client, key, value string) int64 {
	t.Helper()
	put := func(ctx context.Context) (*clientv3.PutResponse, error) { return client.Put(ctx, key, value) }
	return untilAccepted(t, put).Header.Revision
}

func backupMetric(m *harness.Member, name string) float64 {
	return observe.Scrape(m)["quorate_backup_"+name]
}

// awaitBackup is like eventually, but asks less often, because scrapes and listings are expensive.
func awaitBackup(t *testing.T, what string, is func() bool) {
	t.Helper()
	expect.Eventually(t, what, func() bool {
		if is() {
			return true
		}
		time.Sleep(80 * time.Millisecond)
		return false
	})
}

// awaitRestorable waits until all the members report that a revision can be restored.
func awaitRestorable(t *testing.T, revision int64, members ...*harness.Member) {
	t.Helper()
	for _, m := range members {
		awaitBackup(t, fmt.Sprintf("%s has backed up revision %d", m.Name, revision), func() bool {
			return backupMetric(m, "restorable_revision") >= float64(revision)
		})
	}
}

// awaitFailing waits until a member reports that an activity fails (1) or works (0).
func awaitFailing(t *testing.T, m *harness.Member, activity string, want float64) {
	t.Helper()
	name := fmt.Sprintf("failing{activity=%q}", activity)
	awaitBackup(t, fmt.Sprintf("%s is %v", name, want), func() bool { return backupMetric(m, name) == want })
}

// backupFailures returns the lines in which a member has logged a failure of the backup.
func backupFailures(m *harness.Member) []string {
	return slices.DeleteFunc(strings.Split(m.Log(), "\n"), func(line string) bool {
		return !strings.Contains(line, `"msg":"backup: failed"`)
	})
}

// timelineOf returns the timeline that a member reports.
func timelineOf(t *testing.T, m *harness.Member) string {
	t.Helper()
	for name, value := range observe.Scrape(m) {
		if id, found := strings.CutPrefix(name, `quorate_backup_timeline{timeline="`); found && value == 1 {
			return strings.TrimSuffix(id, `"}`)
		}
	}
	t.Fatalf("%s reports no timeline", m.Name)
	return ""
}

// restoreFlags returns the flags with which a restore creates a member's directory.
func restoreFlags(m *harness.Member) []string {
	initial := m.Initial
	if initial == "" {
		initial = m.Name + "=" + m.AdvertisedPeerURL()
	}
	return []string{"--data-dir", m.Dir, "--name", m.Name, "--initial-cluster", initial,
		"--initial-advertise-peer-urls", m.AdvertisedPeerURL()}
}

// During an outage of the store, writes succeed and the member reports the lag. Afterwards the backup is complete.
func TestBackupCatchesUpAfterStoreOutage(t *testing.T) {
	harness.Parallel(t)
	s := newBackupSite(t)
	c, client := s.launch(1, "--backup-interval=100ms")
	m, want, last := c.Members[0], keyValues{}, int64(0)
	for _, fault := range []harness.S3Fault{harness.S3Unavailable, harness.S3Reset} {
		s.proxy.Inject(func(string) harness.S3Fault { return fault })
		before := putRevision(t, client, "outage", string(fault))
		awaitFailing(t, m, "upload", 1)
		for i := range 30 {
			key := fmt.Sprintf("k/%s/%d", fault, i)
			want[key], last = "v", putRevision(t, client, key, "v")
		}
		if lag, at := backupMetric(m, "lag_seconds"), backupMetric(m, "restorable_revision"); lag <= 0 || at >= float64(before) {
			t.Errorf("since revision %d the store is down, but the lag is %v s and revision %v is restorable", before, lag, at)
		}
		s.proxy.Inject(nil)
		awaitRestorable(t, last, m)
		awaitFailing(t, m, "upload", 0)
	}
	fixture.WaitForMessage(t, m, "backup: works again")
	s.holds("k/", want)
	if gaps := backupMetric(m, "gaps_total"); gaps != 0 {
		t.Errorf("%v gaps", gaps)
	}
}

// A secret key that is passed as a public key by mistake is not served with the command line.
func TestBackupMisplacedSecret(t *testing.T) {
	harness.Parallel(t)
	m := harness.Launch(t, harness.Ours, "--enable-pprof", "--backup-encrypt-to=AGE-SECRET-KEY-1MISPLACED")
	for _, path := range []string{"/debug/vars", "/debug/pprof/cmdline"} {
		response, err := http.Get(m.ClientURL() + path)
		if err != nil {
			t.Fatal(err)
		}
		body, _ := io.ReadAll(response.Body)
		response.Body.Close()
		if !bytes.Contains(body, []byte("--backup-encrypt-to=***")) || bytes.Contains(body, []byte("MISPLACED")) {
			t.Errorf("%s: %s", path, body)
		}
	}
}

// A wrong setting is reported in one line, however often the member tries again, and the member serves.
func TestBackupWrongSettings(t *testing.T) {
	harness.Parallel(t)
	s := newBackupSite(t)
	for _, wrong := range []struct{ bucket, id, secret, key, cause string }{
		{bucket: "absent-", cause: "absent-bucket"},
		{id: "wrong-id", cause: "AWS_ACCESS_KEY_ID"},
		{secret: "wrong-secret", cause: "AWS_SECRET_ACCESS_KEY"},
		{key: "--backup-encrypt-to=age1notakey", cause: "--backup-encrypt-to"},
		{key: "--backup-encrypt-to=", cause: "the value is empty"},
	} {
		proxy := s.bucket.Proxy()
		m := harness.Prepare(t, harness.Ours, "--backup-to="+strings.Replace(proxy.URL(), "s3://", "s3://"+wrong.bucket, 1))
		if wrong.id != "" {
			m.Env = []string{"AWS_ACCESS_KEY_ID=" + wrong.id}
		}
		if wrong.secret != "" {
			m.Env = []string{"AWS_SECRET_ACCESS_KEY=" + wrong.secret}
		}
		if wrong.key != "" {
			m.Flags = append(m.Flags, wrong.key)
		}
		harness.MustStart(t, m)
		fixture.WaitForMessage(t, m, "backup: failed")
		fixture.MustPut(t, fixture.Client(t, m), "k", "v")
		awaitFailing(t, m, "upload", 1)
		if wrong.key == "" {
			expect.Eventually(t, "the member has tried again", func() bool { return proxy.Requests()["LIST"] >= 3 })
		}
		harness.MustStop(t, m)
		if lines := backupFailures(m); len(lines) != 1 || !strings.Contains(lines[0], wrong.cause) {
			t.Errorf("want one line that names %s: %q", wrong.cause, lines)
		}
		if wrong.secret != "" && strings.Contains(m.Log(), wrong.secret) {
			t.Error("the log shows the secret")
		}
		if objects := s.bucket.List(""); len(objects) != 0 {
			t.Errorf("%+v: uploaded %v", wrong, objects)
		}
	}
}
