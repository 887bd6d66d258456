//go:build packaging

package packaging

import "testing"

const (
	rpmGlob     = "quorate-*.x86_64.rpm"
	rpmSettings = "/etc/etcd/etcd.conf"
)

func init() {
	packageTests["RpmInstallUpgradeErase"] = rpmInstallUpgradeErase
}

// rpm runs the host's rpm on the machine. It ignores dependencies, because dpkg installed them.
func (m *machine) rpm(t *testing.T, words ...string) string {
	t.Helper()
	options := []string{"--root", m.root, "--dbpath", "/var/lib/rpm", "--nodeps"}
	return m.network.run(t, "rpm", append(options, words...)...)
}

func rpmInstallUpgradeErase(t *testing.T, m *machine) {
	file := artifact(t, rpmGlob)
	requireText(t, m.rpm(t, "--install", file), "systemctl enable --now etcd")
	m.requireServiceActions(t)
	requireText(t, m.shell(t, "stat -c '%U %G %a' /var/lib/etcd"), "etcd etcd 700")
	m.serve(t, 2379, "installed")

	// A reinstallation runs the same scripts with the same arguments as an upgrade.
	settings := m.read(t, rpmSettings) + editedSettings
	m.write(t, rpmSettings, settings)
	requireText(t, m.rpm(t, "--reinstall", file), notRestarted)
	m.requireServiceActions(t)
	m.requireFile(t, rpmSettings, settings)
	m.serve(t, editedPort, "upgraded", "installed")

	m.rpm(t, "--erase", "quorate")
	m.requireServiceActions(t, "disable --now")
	m.requireFile(t, rpmSettings+".rpmsave", settings)
	if m.exists("/usr/bin/etcd") {
		t.Fatal("erasing left the program")
	}
	requireText(t, m.rpm(t, "--install", file), notStarted)
	m.serve(t, 2379, "reinstalled", "installed", "upgraded")
}
