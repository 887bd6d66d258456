//go:build soak

package manual

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/page"
)

// TestConfdFollowsAnImport runs the manual's commands with the confd in the PATH, or else builds one, which takes minutes.
func TestConfdFollowsAnImport(t *testing.T) {
	if _, err := exec.LookPath("confd"); err != nil {
		programs := filepath.Join(harness.Root(), "bin", "confd")
		install := exec.Command("go", "install", "github.com/abtreece/confd/cmd/confd@v0.41.4")
		install.Env = append(os.Environ(), "GOBIN="+programs)
		if out, err := install.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		t.Setenv("PATH", programs+":"+os.Getenv("PATH"))
	}
	shell, m := terminalAt(t)
	apply := func(url string) {
		shell.run("mkdir -p config/db; printf " + url + " >config/db/url\n" + page.Code(t, fromGit, "--atomic"))
	}
	apply("db-1")
	shell.run(strings.TrimSpace(page.Code(t, fromGit, "reload_cmd", "/etc/app.conf", "$PWD/app.conf",
		"systemctl reload app", "cp $PWD/app.conf $PWD/loaded", "127.0.0.1:2379", m.Endpoint())) + " >&2 &")
	shell.run("until grep -qs 'database = db-1' loaded; do sleep 0.1; done")
	apply("db-2")
	shell.run("until grep -qs 'database = db-2' loaded; do sleep 0.1; done; kill $!")
	shell.close()
}
