//go:build packaging

package packaging

import "testing"

const (
	rpmGlob     = "quorate-*.x86_64.rpm"
	rpmSettings = "/etc/etcd/etcd.conf"
)

// specHeader begins the spec of a stand-in for etcd. The package "system" stands in for those that Quorate's requires.
const specHeader = `%global __os_install_post %{nil}
%global _build_id_links none
Name: etcd
Version: 3.4
Release: 1
Summary: etcd
License: Apache-2.0
AutoReqProv: no
%description
%package -n system
Summary: system
AutoReqProv: no
Provides: coreutils grep sed /bin/sh /usr/sbin/groupadd /usr/sbin/useradd
%description -n system
`

func init() {
	packageTests["RpmInstallUpgradeErase"] = rpmInstallUpgradeErase
}

// rpm runs the host's rpm on the machine. It ignores dependencies, because dpkg installed them.
func (m *machine) rpm(t *testing.T, words ...string) string {
	t.Helper()
	options := []string{"--root", m.root, "--dbpath", "/var/lib/rpm", "--nodeps"}
	return m.network.run(t, "rpm", append(options, words...)...)
}

// buildEtcdRpms builds the machine's /packages/etcd.spec, and returns the files.
func (m *machine) buildEtcdRpms(t *testing.T) []string {
	packages := m.path("/packages")
	run(t, "rpmbuild", "-bb", "--define", "_topdir "+packages, "--define", "packages "+packages,
		"--define", "_binary_payload w0.gzdio", packages+"/etcd.spec")
	return []string{packages + "/RPMS/x86_64/etcd-3.4-1.x86_64.rpm", packages + "/RPMS/x86_64/system-3.4-1.x86_64.rpm"}
}

func rpmInstallUpgradeErase(t *testing.T, m *machine) {
	file := artifact(t, rpmGlob)
	requireText(t, m.rpm(t, "--install", file), "systemctl enable --now etcd")
	m.requireServiceActions(t)
	requireText(t, m.shell(t, "stat -c '%U %G %a' /var/lib/etcd"), "etcd etcd 700")
	requireText(t, m.shell(t, "stat -c '%U %a' "+rpmSettings), "root 600")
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
