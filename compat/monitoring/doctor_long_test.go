//go:build soak

package monitoring

import (
	"fmt"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// TestDoctorUnderLoad expects no finding while clients write and watch. It then pauses one member of a
// cluster with a million keys.
func TestDoctorUnderLoad(t *testing.T) {
	for _, kind := range []harness.Kind{harness.Real, harness.Ours} {
		t.Run(kind.String(), func(t *testing.T) {
			d := &doctorCase{t: t, kind: kind}
			d.prepare(3, "--max-txn-ops=1000")
			silent := d.start()
			d.awaitHealth()
			load := expect.ResultOf(harness.NewLoad(harness.Endpoints(d.Members)))(t)
			load.Start(8, harness.Seed(t))
			for range 5 {
				if report := d.report("doctor"); !report.OK || len(report.Findings) > 0 {
					t.Errorf("a healthy cluster has findings: %v", report.Findings)
				}
			}
			load.Stop()
			t.Logf("evidence: %s: 5 runs during %d writes", kind, load.Acknowledged())

			client, keys := d.Client(), harness.Scaled(t, "keys", 10_000, 1_000_000)
			for batch := range keys / 1000 {
				var puts []clientv3.Op
				for i := range 1000 {
					puts = append(puts, clientv3.OpPut(fmt.Sprintf("/many/%04d/%03d", batch, i), "value"))
				}
				expect.Succeeds(t)(client.Txn(t.Context()).Then(puts...).Commit())
			}
			fixture.WhilePaused(t, silent, func() {
				began := time.Now()
				report := d.report("doctor")
				took := time.Since(began)
				t.Logf("evidence: %s: %.1f s with %d keys and a silent member", kind, took.Seconds(), keys)
				if report.OK || report.Findings[0].Summary != "m3 is unreachable." {
					t.Errorf("the silent member is not named first: %v", report.Findings)
				}
				if took > 10*time.Second || strings.Contains(fmt.Sprint(report.Unchecked), "in time") {
					harness.Timing(t).Errorf("doctor took %s, and did not check %v", took, report.Unchecked)
				}
			})
		})
	}
}
