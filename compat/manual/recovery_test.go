package manual

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"syscall"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/page"
)

// TestRecoveryPageFitsEveryInstallation restores and rescues one member with the page's commands. The member has the unit
// name, the settings file and the data directory that deploy/ gives it, but neither the unit's user nor its sandbox.
func TestRecoveryPageFitsEveryInstallation(t *testing.T) {
	harness.Parallel(t)
	const name = "tasks/recovery.md"
	text := string(expect.ResultOf(os.ReadFile(filepath.Join(harness.Root(), "../docs", name)))(t))
	deploy := filepath.Join(harness.Root(), "../deploy")
	for installation, files := range map[string]struct{ unit, settings string }{
		"archive": {"systemd/quorate.service", "systemd/quorate.env"},
		"deb":     {"debian/etcd.service", "debian/default"},
		"rpm":     {"rpm/etcd.service", "rpm/etcd.conf"},
	} {
		t.Run(installation, func(t *testing.T) {
			harness.Parallel(t)
			row := regexp.MustCompile(`\[` + installation + "\\].* `(UNIT=.*)` \\| `(.*)` \\|").FindStringSubmatch(text)
			if row == nil {
				t.Fatal("the page has no row for this installation")
			}
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
			defer cancel()
			shell := exec.CommandContext(ctx, "bash", filepath.Join(harness.Root(), "manual/testdata/recovery.sh"),
				filepath.Join(deploy, files.unit), filepath.Join(deploy, files.settings),
				strconv.Itoa(harness.FreePort()), strconv.Itoa(harness.FreePort()))
			shell.Dir = t.TempDir()
			shell.Env = append(page.Environment(t), "PAGE_VARIABLES="+row[1], "PAGE_SETTINGS="+row[2],
				"PAGE_STOP="+page.Code(t, name, "systemctl stop"),
				"PAGE_SOURCE="+page.Code(t, name, "ETCD_RESTORE_FROM="),
				"PAGE_MOVE="+page.Code(t, name, "mv member"),
				"PAGE_START="+page.Code(t, name, "systemctl start"),
				"PAGE_HEALTH="+page.Code(t, name, "endpoint health"),
				"PAGE_RESTART="+page.Code(t, name, `systemctl restart "$UNIT"`),
				"PAGE_RESCUE="+page.Code(t, name, `utl rescue "$DIR"`, " /copy/of/m2", ""),
				"PAGE_INSPECT="+page.Code(t, name, "utl inspect DIR", "DIR", `"$DIR"`))
			shell.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
			shell.Cancel = func() error { return syscall.Kill(-shell.Process.Pid, syscall.SIGKILL) }
			if output, err := shell.CombinedOutput(); err != nil {
				t.Fatalf("%v\n%s", err, output)
			}
		})
	}
}
