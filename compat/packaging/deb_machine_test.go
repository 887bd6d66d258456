//go:build packaging

package packaging

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// Debian 12 has etcd 3.4, the hardest release to replace.
const debianSuite = "bookworm"

// debianInstaller creates the root directory. The full tests use debootstrap, which takes twice as
// long.
var debianInstaller = []string{"mmdebstrap", "--mode=root", "--variant=apt",
	"--dpkgopt=force-unsafe-io", "--skip=cleanup/apt/lists"}

// systemctlStub stands in for systemd, which cannot run in a chroot. It records its arguments.
const systemctlStub = `#!/bin/sh
echo "$@" >>/systemctl.log
case "$*" in
*is-enabled*) test -L /etc/systemd/system/multi-user.target.wants/etcd.service && echo enabled ;;
esac
`

// packageTests holds the tests that each get a fresh copy of one Debian installation.
var packageTests = map[string]func(*testing.T, *machine){}

func TestPackages(t *testing.T) {
	t.Parallel()
	base := bootstrap(t)
	for name, test := range packageTests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, newMachine(t, base, newNetwork(t)))
		})
	}
}

// bootstrap installs a minimal Debian, with the files of its etcd packages in /packages.
func bootstrap(t *testing.T) *machine {
	m := &machine{root: t.TempDir()}
	// The namespaces keep the installer's mounts and processes away from the host.
	run(t, "unshare", slices.Concat([]string{"--mount", "--pid", "--fork"}, debianInstaller,
		[]string{"--include=adduser", debianSuite, m.root}, debianMirror(t))...)
	m.write(t, "/etc/dpkg/dpkg.cfg.d/fast", "force-unsafe-io\n")
	run(t, "chroot", m.root, "sh", "-ec",
		"apt-get clean; mkdir /packages; cd /packages; apt-get download etcd-server etcd-client")
	run(t, "sh", "-c", `rm -r "$0"/var/lib/apt/lists/*`, m.root)
	run(t, "cp", artifact(t, "quorate_*_amd64.deb"), m.path(debPath))
	m.write(t, "/etc/hosts", "127.0.0.1 localhost\n")
	m.write(t, "/usr/sbin/systemctl", systemctlStub)
	run(t, "chmod", "755", m.path("/usr/sbin/systemctl"), m.root)
	run(t, "mkdir", "-p", m.path("/run/systemd/system"))
	return m
}

// debianMirror returns the mirror that this host's apt uses, or nothing if the host is not Debian.
func debianMirror(t *testing.T) []string {
	return strings.Fields(run(t, "sh", "-ec", `. /etc/os-release; [ "$ID" = debian ] || exit 0
		apt-get indextargets --no-release-info --format '$(REPO_URI)' \
			"Release: $VERSION_CODENAME" "Component: main" | head -n 1`))
}

// machine is a Debian root directory on a private network.
type machine struct {
	root, base string
	network    *network
	// emulator runs the installed programs if they are for another architecture.
	emulator []string
}

func newMachine(t *testing.T, base *machine, n *network) *machine {
	m := &machine{root: t.TempDir(), base: base.root, network: n}
	run(t, "cp", "--archive", base.root+"/.", m.root)
	return m
}

// neighbour returns a fresh machine on the same network.
func (m *machine) neighbour(t *testing.T) *machine {
	return newMachine(t, &machine{root: m.base}, m.network)
}

func (m *machine) path(name string) string { return filepath.Join(m.root, name) }

func (m *machine) exists(name string) bool {
	_, err := os.Lstat(m.path(name))
	return err == nil
}

func (m *machine) read(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(m.path(name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func (m *machine) write(t *testing.T, name, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(m.path(name)), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(m.path(name), []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

func (m *machine) requireFile(t *testing.T, name, expected string) {
	t.Helper()
	if text := m.read(t, name); text != expected {
		t.Fatalf("%s contains %q, not %q", name, text, expected)
	}
}

// shell runs a script as root, without input, and returns its output. The script sees none of the
// host's processes.
func (m *machine) shell(t *testing.T, script string) string {
	t.Helper()
	return m.network.run(t, "unshare", "--pid", "--fork", "--mount-proc", "--root", m.root,
		"/usr/bin/env", "-i", "PATH=/usr/sbin:/usr/bin", "DEBIAN_FRONTEND=noninteractive",
		"sh", "-ec", script)
}

// requireServiceActions checks what was done to the service since the last check.
func (m *machine) requireServiceActions(t *testing.T, expected ...string) {
	t.Helper()
	verbs := regexp.MustCompile(`(\S*start|stop|enable|disable)( --now)? etcd`)
	var actions []string
	for _, match := range verbs.FindAllStringSubmatch(m.read(t, "/systemctl.log"), -1) {
		actions = append(actions, match[1]+match[2])
	}
	if fmt.Sprint(actions) != fmt.Sprint(expected) {
		t.Fatalf("the service got the actions %q, not %q", actions, expected)
	}
	m.write(t, "/systemctl.log", "")
}

// unitCommand returns the command that systemd would run for etcd.service.
func (m *machine) unitCommand(t *testing.T) *exec.Cmd {
	t.Helper()
	return m.commandOfUnit(t, "etcd")
}

// commandOfUnit returns the program of an installed unit and its drop-ins, with its user, directory and environment.
func (m *machine) commandOfUnit(t *testing.T, name string) *exec.Cmd {
	t.Helper()
	file := "/etc/systemd/system/" + name + ".service"
	dropIns := must(filepath.Glob(m.path(file + ".d/*.conf")))
	if !m.exists(file) {
		file = "/lib/systemd/system/" + name + ".service"
	}
	text := m.read(t, file)
	for _, dropIn := range dropIns {
		text += readFile(dropIn)
	}
	unit := map[string]string{"WorkingDirectory": "/"}
	script := "set -a\n"
	for _, line := range strings.Split(text, "\n") {
		key, value, _ := strings.Cut(strings.ReplaceAll(line, "%p", "etcd"), "=")
		unit[key] = value
		switch key {
		case "Environment":
			script += strings.ReplaceAll(value, "%H", must(os.Hostname())) + "\n"
		case "EnvironmentFile":
			if path, isOptional := strings.CutPrefix(value, "-"); m.exists(path) || !isOptional {
				// systemd reads the file as root, before it changes the user.
				script += m.read(t, path) + "\n"
			}
		case "ConditionPathExists":
			if name, negated := strings.CutPrefix(value, "!"); m.exists(name) == negated {
				t.Fatalf("the unit's condition %s does not hold", value)
			}
		}
	}
	script += fmt.Sprintf("cd %s\nexec %s %s", unit["WorkingDirectory"], strings.Join(m.emulator, " "), unit["ExecStart"])
	id := strings.Fields(m.shell(t, fmt.Sprintf("id -u %[1]s; id -g %[1]s", unit["User"])))
	return m.network.command("unshare", "--mount-proc", "--root", m.root,
		"--setuid", id[0], "--setgid", id[1], "/usr/bin/env", "-i", "/bin/sh", "-ec", script)
}

// etcdctl returns the words that run the installed etcdctl against a port on localhost.
func (m *machine) etcdctl(port int) []string {
	return slices.Concat([]string{"chroot", m.root}, m.emulator,
		[]string{"/usr/bin/etcdctl", fmt.Sprintf("--endpoints=127.0.0.1:%d", port)})
}

// serve starts the unit, requires the keys `kept`, stores the key `added`, and stops the unit.
func (m *machine) serve(t *testing.T, port int, added string, kept ...string) {
	t.Helper()
	member := start(t, m.unitCommand(t))
	m.network.putAndGet(t, added, m.etcdctl(port)...)
	for _, key := range kept {
		m.network.requireKey(t, key, m.etcdctl(port)...)
	}
	member.stop(t)
}

func requireText(t *testing.T, text, expected string) {
	t.Helper()
	if !strings.Contains(text, expected) {
		t.Fatalf("%q is missing from:\n%s", expected, text)
	}
}
