package monitoring

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/observe"
)

// awaitBackupGauge waits until a metric of the member is above zero.
func awaitBackupGauge(t *testing.T, m *harness.Member, name string) {
	t.Helper()
	expect.Eventually(t, name+" is above zero", func() bool { return observe.Scrape(m)[name] > 0 })
}

// newPrometheusFromNow starts the simulated clock at the real time, with which the rules compare timestamps.
func newPrometheusFromNow(t *testing.T, m *harness.Member) *prometheus {
	t.Helper()
	p := newPrometheus(t, m)
	p.start = float64(time.Now().Unix())
	return p
}

// alertBackupOutage replaces the directory of a healthy backup with a file.
func alertBackupOutage(t *testing.T) {
	store := filepath.Join(t.TempDir(), "store")
	m := harness.Launch(t, harness.Ours, "--backup-to=file://"+store, "--backup-verify-interval=30m")
	awaitBackupGauge(t, m, "quorate_backup_verified_timestamp_seconds")
	stop := keepBusy(t, m)
	p := newPrometheusFromNow(t, m)
	p.scrape(140, time.Millisecond) // 35 simulated minutes, longer than any rule waits
	p.expect(nil)

	// The member creates a missing directory again, so the file may not win at the first attempt.
	expect.Eventually(t, "a file takes the place of the directory", func() bool {
		return os.RemoveAll(store) == nil && os.WriteFile(store, nil, 0o600) == nil
	})
	awaitBackupGauge(t, m, `quorate_backup_failing{activity="upload"}`)
	stop()
	// The lag is measured by the member's real clock.
	expect.Retry(t, 2*time.Minute, 250*time.Millisecond, "the lag exceeds a minute", func() error {
		if lag := observe.Scrape(m)["quorate_backup_lag_seconds"]; lag <= 60 {
			return fmt.Errorf("it is %.0f s", lag)
		}
		return nil
	})
	p.scrape(24, time.Millisecond)
	p.expect([]string{"quorateBackupBehind", "quorateBackupFailing"})
	p.scrape(210, time.Millisecond) // until two intervals and 30 minutes have passed
	p.expect([]string{"quorateBackupBehind", "quorateBackupFailing", "quorateBackupVerificationOverdue"})
}

// alertBackupDamage truncates the base before the first verification.
func alertBackupDamage(t *testing.T) {
	store := t.TempDir()
	m := harness.Launch(t, harness.Ours, "--backup-to=file://"+store)
	awaitBackupGauge(t, m, "quorate_backup_restorable_revision")
	m.Kill()
	bases, err := filepath.Glob(filepath.Join(store, "*", "base", "*.db"))
	if err != nil || len(bases) != 1 {
		t.Fatalf("got the bases %v, %v; want one", bases, err)
	}
	if err := os.Truncate(bases[0], 1000); err != nil {
		t.Fatal(err)
	}
	m.Env = append(m.Env, "ETCD_BACKUP_VERIFY_INTERVAL=1h")
	harness.MustStart(t, m)
	awaitBackupGauge(t, m, "quorate_backup_verification_failed_timestamp_seconds")
	p := newPrometheusFromNow(t, m)
	p.scrape(2, quickly)
	p.expect([]string{"quorateBackupVerificationFailed"})
}
