package manual

import (
	"context"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/page"
)

// onThreeMachines runs a script of testdata/ on a plain cluster of three members. Each of variables has code from a page.
func onThreeMachines(t *testing.T, script string, variables ...string) {
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	scripts := filepath.Join(harness.Root(), "manual/testdata")
	shell := exec.CommandContext(ctx, "bash", filepath.Join(scripts, "machines.sh"), filepath.Join(scripts, script))
	for range 7 {
		shell.Args = append(shell.Args, strconv.Itoa(harness.FreePort()))
	}
	shell.Dir, shell.Env = t.TempDir(), append(page.Environment(t), variables...)
	shell.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	shell.Cancel = func() error { return syscall.Kill(-shell.Process.Pid, syscall.SIGKILL) }
	if output, err := shell.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
}

// TestTLSIsTurnedOnWithoutAnOutage follows the page, and writes through every running member after each change. It then
// resets the root password with the certificate that the page has created.
func TestTLSIsTurnedOnWithoutAnOutage(t *testing.T) {
	harness.Need(t, "curl")
	harness.Parallel(t)
	const name = "tasks/enable-tls.md"
	onThreeMachines(t, "enable-tls.sh",
		"PAGE_CERTIFICATES="+page.Code(t, name, "cert init"),
		"PAGE_ACCEPT="+page.Code(t, name, "ETCD_PEER_CERT_FILE"),
		"PAGE_RESTART="+page.Code(t, name, "systemctl restart"),
		"PAGE_CLIENTS="+page.Code(t, name, "export ETCDCTL_ENDPOINTS"),
		"PAGE_STOP="+page.Code(t, name, "systemctl stop"),
		"PAGE_UPDATE="+page.Code(t, name, "member update", " ID ", ` "$id" `),
		"PAGE_REQUIRE="+page.Code(t, name, "ETCD_LISTEN_PEER_URLS"),
		"PAGE_START="+page.Code(t, name, "systemctl start"),
		"PAGE_STATUS="+page.Code(t, name, "cluster status"),
		"PAGE_DOCTOR="+page.Code(t, name, "ctl doctor"),
		"PAGE_NEW_ROOT="+page.Code(t, "tasks/root-password.md", "cert add-user root"),
		"PAGE_PASSWD="+page.Code(t, "tasks/root-password.md", "certs/users/root/user.crt", "passwd root", "passwd root --interactive=false"))
}

// TestRootPasswordIsResetWithoutTLS follows the page on a cluster that has no certificates.
func TestRootPasswordIsResetWithoutTLS(t *testing.T) {
	harness.Parallel(t)
	const name = "tasks/root-password.md"
	onThreeMachines(t, "root-password.sh",
		"PAGE_CERTIFICATES="+page.Code(t, name, "cert init reset"),
		"PAGE_SETTINGS="+page.Code(t, name, "ETCD_CERT_FILE"),
		"PAGE_RESTART="+page.Code(t, name, "systemctl restart"),
		"PAGE_PASSWD="+page.Code(t, name, "$user/user.crt", "passwd root", "passwd root --interactive=false"),
		"PAGE_DELETE="+page.Code(t, name, "rm -r"))
}
