package backup

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/fixture"
)

// TestVerifyComparesWithTheRunningCluster writes after the only hash that the cluster has recorded.
func TestVerifyComparesWithTheRunningCluster(t *testing.T) {
	harness.Parallel(t)
	store := "file://" + t.TempDir()
	d, other := newDrill(t, 1, "--backup-to="+store), newDrill(t, 1)
	verify := []string{"backup", "verify", "--backup-from", store}
	prints := func(part string, args ...string) {
		awaitBackup(t, "the output has "+part, func() bool {
			out, err := d.quorate(args)
			return err == nil && strings.Contains(string(out), part)
		})
	}
	prints("is verified up to revision 1.", verify...)
	revision := d.write("new")
	prints("add --compare-cluster", verify...)

	reach := fmt.Sprint("up to revision ", revision)
	own := append(verify, "--endpoints", d.Members[0].Endpoint())
	prints("is verified "+reach, own...)
	prints(fmt.Sprint(`"compared_revision":`, revision), append(own, "-w", "json")...)

	// A shell that has the variable cannot use the flag.
	cmd := exec.Command(fixture.OwnTools(t).Ours, append(verify, "--compare-cluster")...)
	cmd.Env = append(harness.CleanEnv(), "ETCDCTL_ENDPOINTS="+d.Members[0].Endpoint())
	if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), reach) {
		t.Errorf("%v: %s", err, out)
	}

	// Another cluster is no damage of the backup.
	foreign := append(verify, "--endpoints", other.Members[0].Endpoint())
	d.fails("gives no hash of revision", foreign...)
	other.write("other")
	d.fails("does not match the cluster at --endpoints", foreign...)
	prints(reach, "backup", "list", "--backup-from", store)
}
