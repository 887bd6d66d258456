package startup

import (
	"path/filepath"
	"strings"
	"testing"

	"quorate/compat/harness"
)

// TestNoClusterIsFoundedInsideAnotherDataDirectory starts an empty member below the directory of a stopped etcd.
func TestNoClusterIsFoundedInsideAnotherDataDirectory(t *testing.T) {
	harness.Parallel(t)
	old := harness.Launch(t, harness.Real)
	harness.MustStop(t, old)
	for _, flag := range []string{"--initial-cluster-state=new", "--auto-join"} {
		unchangedBy(t, old.Dir, func() {
			args := append(ownPorts("--", "="), "--data-dir="+filepath.Join(old.Dir, "default"), flag)
			if log := flagRun(t, harness.Ours, nil, args...).stderr; !strings.Contains(log, "the data directory of another member") {
				t.Errorf("no refusal with %s\n%s", flag, log)
			}
		})
	}
}

// TestSecondServerStartsInsideARunningMember starts an empty member below the directory of either product.
func TestSecondServerStartsInsideARunningMember(t *testing.T) {
	harness.Parallel(t)
	for _, kind := range []harness.Kind{harness.Real, harness.Ours} {
		outer := harness.Launch(t, kind)
		harness.Launch(t, harness.Ours, "--data-dir="+filepath.Join(outer.Dir, "second"))
	}
}
