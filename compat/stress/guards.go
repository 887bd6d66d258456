package stress

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	noisyUser     = "noisy"
	noiseInterval = 100 * time.Millisecond
	// Only the noisy user reaches a limit. All other requests are still counted, and reserve space in the quota.
	limitsFile = `
users:
- {users: [noisy], requestsPerSecond: 1}
- {users: ["*"], requestsPerSecond: 100k, bytesPerSecond: 10Gi}
prefixes:
- {prefix: "", keys: 1M, bytes: 10Gi}
- {prefix: lock/, keys: 1k}
`
)

// enableGuards gives each member limits and an audit log.
func (d *deployment) enableGuards(t testing.TB) {
	directory := t.TempDir()
	limits := filepath.Join(directory, "limits.yaml")
	must(t, os.WriteFile(limits, []byte(limitsFile), 0o600))
	for _, m := range d.Members {
		log := filepath.Join(directory, m.Name+".audit")
		m.Flags = append(m.Flags, "--limits="+limits, "--audit-log-path="+log)
		d.auditLogs = append(d.auditLogs, log)
	}
}

// startNoise reads at several times the rate of the noisy user. Its results are not compared: the
// other users must not notice it.
func (r *run) startNoise(client *clientv3.Client) {
	r.requests.Go(func() {
		for sleep(r.sending, noiseInterval) {
			r.requests.Go(func() {
				ctx, cancel := context.WithTimeout(r.sending, requestTimeout)
				defer cancel()
				_, _ = client.Get(ctx, objectKey(0))
			})
		}
	})
}

// checkAuditLogs requires an audit line for a successful write from each machine that has served one. With
// authentication, the line must name the user.
func (r *run) checkAuditLogs(t testing.TB) {
	t.Helper()
	for i, path := range r.auditLogs {
		text, err := os.ReadFile(path)
		// The line of the last put may still be queued when the spare machine is switched off.
		hasServed := i < len(r.Members) || r.sparePuts.Load() > 1
		if hasServed || !os.IsNotExist(err) {
			must(t, err)
		}
		writes := 0
		for line := range bytes.Lines(text) {
			has := func(part string) bool { return bytes.Contains(line, []byte(part)) }
			if !has(`KV/Put"`) || !has(`"code":"OK"`) {
				continue
			}
			writes++
			if r.settings.tokens != "" && !has(fmt.Sprintf(`"user":%q`, appUser)) && !has(`"user":"root"`) {
				t.Errorf("on Quorate: a write is logged without its user: %.300s", line)
				return
			}
		}
		if writes == 0 && hasServed {
			t.Errorf("on Quorate: %s has no write", filepath.Base(path))
		}
	}
}
