package stress

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"os/exec"
	"regexp"
	"strconv"
	"testing"

	"quorate/compat/harness"
)

var (
	timelineMetric   = regexp.MustCompile(`(?m)^quorate_backup_timeline\{timeline="(\w+)"\} 1$`)
	restorableMetric = regexp.MustCompile(`(?m)^quorate_backup_restorable_revision (\S+)$`)
)

// enableBackup lets all members back up to one bucket. The intervals are so short that bases and trial restores
// overlap the faults.
func (d *deployment) enableBackup(t testing.TB) {
	d.store = harness.NewBucket(t).Proxy()
	intervals := []string{"--backup-base-interval=15s", "--backup-verify-interval=10s"}
	if d.settings.bulk {
		// Each base of the soak has 300 MB, and the run lasts two hours.
		intervals = []string{"--backup-base-interval=5m", "--backup-verify-interval=10m", "--backup-retention=20m"}
	}
	for _, m := range d.Members {
		m.Flags = append(append(m.Flags, "--backup-to="+d.store.URL()), intervals...)
	}
}

// failStore applies a fault to every request to the store. A cluster without a backup only waits.
func failStore(fault harness.S3Fault) func(*run, condition) {
	return func(r *run, c condition) {
		if r.store != nil {
			r.store.Inject(func(string) harness.S3Fault { return fault })
			defer r.store.Inject(nil)
		}
		sleep(r.ctx, c.duration)
	}
}

// checkBackup requires that the backup catches up with the finished run, and then passes a verification.
func (r *run) checkBackup(t testing.TB) {
	t.Helper()
	if r.store == nil {
		return
	}
	revision, timeline := r.Settle(), ""
	mustEventually(t, func(ctx context.Context) (err error) {
		timeline, err = timelineWith(ctx, r.Members[0], revision)
		return err
	})
	cmd := exec.CommandContext(t.Context(), r.program,
		"backup", "verify", "--backup-from", r.store.URL(), "--timeline", timeline, "--write-out=json")
	cmd.Env = harness.CleanEnv()
	out, err := cmd.Output()
	var report struct{ Verified []struct{ Revision int64 } }
	if err = errors.Join(err, json.Unmarshal(out, &report)); err != nil ||
		len(report.Verified) != 1 || report.Verified[0].Revision < revision {
		t.Errorf("on Quorate: the backup is not verified up to revision %d: %v\n%s", revision, err, out)
	}
	t.Logf("the backup of revision %d: requests %v, faults %v", revision, r.store.Requests(), r.store.Faults())
}

// timelineWith returns the timeline that a member reports, or an error if revision cannot be restored from it yet.
func timelineWith(ctx context.Context, m *harness.Member, revision int64) (string, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, m.ClientURL()+"/metrics", nil)
	if err != nil {
		return "", err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	page, err := io.ReadAll(response.Body)
	if err != nil {
		return "", err
	}
	timeline, restorable := timelineMetric.FindSubmatch(page), restorableMetric.FindSubmatch(page)
	if timeline == nil || restorable == nil {
		return "", errors.New(m.Name + " reports no backup")
	}
	if reached, _ := strconv.ParseFloat(string(restorable[1]), 64); reached < float64(revision) {
		return "", errors.New("the backup stays behind, at revision " + string(restorable[1]))
	}
	return string(timeline[1]), nil
}
