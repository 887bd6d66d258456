//go:build packaging

package packaging

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
)

const (
	vendorUnit = "/lib/systemd/system/etcd.service"
	ownUnit    = "/etc/systemd/system/etcd.service"
)

// A vendor describes another project's packages of etcd. Their stand-ins contain Debian's programs.
type vendor struct {
	// debName is the name of the deb. Every rpm is named etcd.
	debName string
	// isPackaged is whether the package owns the unit and the configuration file.
	isPackaged                bool
	user, configFile, dataDir string
}

var vendors = map[string]vendor{
	"Percona": {"etcd-server", true, "etcd", "/etc/etcd/etcd.conf.yaml", "/var/lib/etcd"},
	// Older releases name no user in the unit.
	"PerconaAsRoot": {"etcd-server", true, "root", "/etc/etcd/etcd.conf.yaml", "/data/etcd"},
	// Quorate's rpm has a file of variables with the name of this YAML file.
	"Pigsty": {"etcd", false, "etcd", "/etc/etcd/etcd.conf", "/data/etcd"},
}

func init() {
	for _, name := range []string{"Percona", "Pigsty"} {
		packageTests["DebOver"+name] = func(t *testing.T, m *machine) { vendors[name].replaceDeb(t, m, installDeb) }
	}
	packageTests["RpmAfterPerconaAsRoot"] = vendors["PerconaAsRoot"].eraseAndInstallRpm
	packageTests["RpmAfterPigsty"] = vendors["Pigsty"].eraseAndInstallRpm
	packageTests["DebOverUnknownUnit"] = debOverUnknownUnit
}

func (v vendor) unit() string {
	command := "/usr/bin/etcd --config-file " + v.configFile
	if v.isPackaged {
		command = `/bin/bash -c "GOMAXPROCS=2 ` + command + `"`
	}
	return fmt.Sprintf("[Service]\nUser=%s\nWorkingDirectory=/var/lib/etcd\nExecStart=%s\n", v.user, command)
}

func (v vendor) settings() string {
	return fmt.Sprintf(`name: node1
data-dir: '%s' # edited
listen-client-urls: http://127.0.0.1:%[2]d
advertise-client-urls: http://127.0.0.1:%[2]d
`, v.dataDir, editedPort)
}

// stage writes the files of the stand-in to /standin.
func (v vendor) stage(t *testing.T, m *machine, unitPath string) {
	m.shell(t, `useradd --system --user-group etcd
		for file in /packages/etcd-*.deb; do dpkg-deb --extract $file /debian; done
		install -D -t /standin/usr/bin /debian/usr/bin/*
		mkdir -p /standin/etc/etcd /standin/var/lib/etcd`)
	if v.isPackaged {
		m.write(t, "/standin"+unitPath, v.unit())
		m.write(t, "/standin"+v.configFile, "name: default\n")
	}
}

// configure sets the installed etcd up, and stores the key "etcd". It returns the report of preflight.
func (v vendor) configure(t *testing.T, m *machine) string {
	if !v.isPackaged {
		m.write(t, ownUnit, v.unit())
	}
	m.write(t, v.configFile, v.settings())
	m.shell(t, "install -d -m 700 -o etcd -g etcd /var/lib/etcd "+v.dataDir)
	return m.servePreflight(t, "etcd")
}

// servePreflight is like serve at editedPort, and returns what preflight reports about the running member.
func (m *machine) servePreflight(t *testing.T, added string, kept ...string) string {
	t.Helper()
	if !m.exists("/new") {
		m.shell(t, "dpkg-deb --extract "+debPath+" /new")
	}
	member := start(t, m.unitCommand(t))
	defer member.stop(t)
	m.network.putAndGet(t, added, m.etcdctl(editedPort)...)
	for _, key := range kept {
		m.network.requireKey(t, key, m.etcdctl(editedPort)...)
	}
	// The report has the verdict, so the exit code adds nothing. A new cgroup namespace hides the unit that runs this test.
	report, _ := output(m.network.command("unshare", "--cgroup", "--mount-proc", "--root", m.root, "/usr/bin/env", "-i",
		"/new/usr/bin/quorate", "preflight", fmt.Sprint("--pid=", member.cmd.Process.Pid)))
	return report
}

func requireSameSettings(t *testing.T, report string) {
	t.Helper()
	requireText(t, report, "has the running member's settings")
	requireText(t, report, "Verdict: ready")
}

func (v vendor) installDeb(t *testing.T, m *machine) {
	v.stage(t, m, vendorUnit)
	m.write(t, "/standin/DEBIAN/control", "Package: "+v.debName+
		"\nVersion: 1:3.5\nArchitecture: amd64\nMaintainer: none\nDescription: stand-in\n")
	if v.isPackaged {
		m.write(t, "/standin/DEBIAN/conffiles", v.configFile+"\n")
		m.write(t, "/standin/DEBIAN/postrm", "#!/bin/sh\nif [ $1 = purge ]; then rm -r /var/lib/etcd; fi\n")
	}
	m.shell(t, "chmod -R 755 /standin/DEBIAN; dpkg-deb -Znone --build /standin /standin.deb; dpkg --install /standin.deb")
}

func (v vendor) replaceDeb(t *testing.T, m *machine, install string) {
	v.installDeb(t, m)
	requireSameSettings(t, v.configure(t, m))
	message := m.shell(t, install)
	m.shell(t, "dpkg --purge "+v.debName)
	v.requireTakeover(t, m, message)

	m.shell(t, "dpkg --purge quorate; test -z \"$(dpkg-divert --list quorate)\"")
	m.requireFile(t, v.configFile, v.settings())
}

// buildRpms builds the stand-in, and makes the machine look like one without dpkg.
func (v vendor) buildRpms(t *testing.T, m *machine) []string {
	v.stage(t, m, "/usr"+vendorUnit)
	files := "/usr/bin/*\n%dir /etc/etcd\n%dir /var/lib/etcd\n"
	if v.isPackaged {
		files += "/usr" + vendorUnit + "\n%config(noreplace) " + v.configFile + "\n"
	}
	m.write(t, "/packages/etcd.spec", specHeader+"%install\ncp -a "+m.path("/standin")+"/. %{buildroot}\n%files\n"+files+
		"%files -n system\n")
	must(0, os.Remove(m.path("/etc/debian_version")))
	return m.buildEtcdRpms(t)
}

// eraseAndInstallRpm replaces the stand-in in two steps. The full tests also let dnf do it in one.
func (v vendor) eraseAndInstallRpm(t *testing.T, m *machine) {
	m.rpm(t, append([]string{"--install"}, v.buildRpms(t, m)...)...)
	requireSameSettings(t, v.configure(t, m))
	m.rpm(t, "--erase", "etcd")
	v.requireTakeover(t, m, m.rpm(t, "--install", artifact(t, rpmGlob)))
}

// requireTakeover follows the message of the installation, and requires the old data and settings.
func (v vendor) requireTakeover(t *testing.T, m *machine, message string) {
	t.Helper()
	requireText(t, message, notStarted)
	check := regexp.MustCompile(`(?m)^.*quorate preflight .*$`).FindString(message)
	check = strings.Replace(check, "[--env-file FILE] [--config-file FILE] [-- FLAGS]", "--config-file "+v.configFile, 1)
	requireText(t, m.shell(t, check), v.dataDir+": member")
	m.requireFile(t, v.configFile, v.settings())
	requireText(t, m.shell(t, "readlink /usr/bin/etcd"), "quorate")
	requireSameSettings(t, m.servePreflight(t, "quorate", "etcd"))
	requireText(t, m.shell(t, "stat -c %U "+v.dataDir+"/member/*/* | sort -u | xargs echo owners"), "owners "+v.user+"\n")
}

// debOverUnknownUnit replaces a package whose settings Quorate's package does not know of.
func debOverUnknownUnit(t *testing.T, m *machine) {
	v := vendor{"etcd", true, "root", "/etc/etcd/other.yaml", "/var/lib/etcd"}
	v.installDeb(t, m)
	report := v.configure(t, m)
	requireText(t, report, "Verdict: blocked")
	requireText(t, report, "other settings: advertise-client-urls, data-dir, listen-client-urls, name\n")

	// An operator who ignores the report gets no empty cluster, although the user etcd cannot look into the old data.
	const checksums = "find /var/lib/etcd | sort; find /var/lib/etcd -type f | sort | xargs sha256sum"
	before, ignorant := m.shell(t, checksums), newMachine(t, m, m.network)
	ignorant.shell(t, installDeb)
	member := start(t, ignorant.unitCommand(t))
	eventually(t, "the refusal", func() error {
		if !strings.Contains(member.log(), "inside /var/lib/etcd, the data directory of another member") {
			return fmt.Errorf("the log is:\n%s", member.log())
		}
		return nil
	})
	if after := ignorant.shell(t, checksums); after != before {
		t.Fatalf("the data changed from\n%s\nto\n%s", before, after)
	}

	m.shell(t, regexp.MustCompile("`(cp .*?)`").FindStringSubmatch(report)[1])
	// The copy starts etcd through a shell.
	requireText(t, m.servePreflight(t, "copied"), "Verdict: could not check")
	m.shell(t, installDeb)
	m.serve(t, editedPort, "quorate", "etcd")
}
