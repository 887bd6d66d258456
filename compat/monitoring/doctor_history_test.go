package monitoring

import (
	"net"
	"slices"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/httpcall"
)

// TestHistoryIsNotCheckedWhileTheBackupIsSilent gives a member a store that accepts connections and never answers.
func TestHistoryIsNotCheckedWhileTheBackupIsSilent(t *testing.T) {
	harness.Parallel(t)
	store := expect.ResultOf(net.Listen("tcp", fixture.LocalAddress(harness.FreePort())))(t)
	defer store.Close()
	d := &doctorCase{t: t, kind: harness.Ours}
	d.prepare(1, "--backup-to=s3://bucket/kv?region=test&endpoint=http://"+store.Addr().String())
	m := d.Members[0]
	m.Env = append(m.Env, "AWS_ACCESS_KEY_ID=id", "AWS_SECRET_ACCESS_KEY=secret")
	d.start()
	if !strings.Contains(httpcall.Answer(m.ClientURL()+"/metrics"), "quorate_history_reports{") {
		t.Fatal("the member reports on no witness")
	}
	if report := d.report("doctor"); report.hasPassed("history") || !strings.Contains(strings.Join(report.Unchecked, " "), "history") {
		t.Fatalf("doctor has not checked only %v", report.Unchecked)
	}

	m.Kill()
	m.Flags = slices.Concat(m.Flags, []string{"--backup-to=file://" + t.TempDir()})
	d.start()
	expect.Eventually(t, "the check passes", func() bool { return d.report("doctor").hasPassed("history") })
}
