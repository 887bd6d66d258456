//go:build packaging

package packaging

import "testing"

const (
	debPath        = "/packages/quorate.deb"
	debSettings    = "/etc/default/etcd"
	installDeb     = "apt-get install -y " + debPath
	installEtcdDeb = "apt-get install -y /packages/etcd-*.deb"
	enabledLink    = "/etc/systemd/system/multi-user.target.wants/etcd.service"
	notStarted     = "QUORATE HAS NOT BEEN STARTED"
	notRestarted   = "Quorate was not restarted"

	// The port shows that a member has read these settings.
	editedPort     = 12379
	editedSettings = `ETCD_LISTEN_CLIENT_URLS="http://127.0.0.1:12379"
ETCD_ADVERTISE_CLIENT_URLS="http://127.0.0.1:12379"
`
)

func init() {
	packageTests["DebInstallUpgradeRemove"] = debInstallUpgradeRemove
	packageTests["DebOverEtcdServer"] = func(t *testing.T, m *machine) {
		debOverEtcdServer(t, m, installDeb)
	}
}

func debInstallUpgradeRemove(t *testing.T, m *machine) {
	m.shell(t, installDeb)
	m.requireServiceActions(t, "start")
	requireText(t, m.shell(t, "stat -c '%U %G %a' /var/lib/etcd"), "etcd etcd 700")
	requireText(t, m.shell(t, "stat -c '%U %a' "+debSettings), "root 600")
	m.serve(t, 2379, "installed")

	m.write(t, debSettings, editedSettings)
	requireText(t, m.shell(t, `dpkg-deb --raw-extract `+debPath+` /newer
		sed -i 's/^Version: .*/&+1/' /newer/DEBIAN/control
		dpkg-deb -Znone --build /newer /newer.deb
		apt-get install -y /newer.deb`), notRestarted)
	m.requireServiceActions(t)
	m.requireFile(t, debSettings, editedSettings)
	m.serve(t, editedPort, "upgraded", "installed")

	m.shell(t, "apt-get remove -y quorate; test ! -L /usr/bin/etcd")
	m.requireServiceActions(t, "stop")
	m.shell(t, installDeb)
	m.requireFile(t, debSettings, editedSettings)

	m.shell(t, "apt-get purge -y quorate")
	m.requireServiceActions(t, "stop")
	if m.exists(debSettings) || m.exists(enabledLink) {
		t.Fatal("the purge left the settings, or left the unit enabled")
	}
	requireText(t, m.shell(t, installDeb), notStarted)
	m.requireServiceActions(t)
	m.serve(t, 2379, "reinstalled", "installed", "upgraded")
}

// installEtcdServer installs Debian's etcd with edited settings, and stores the key "etcd".
func installEtcdServer(t *testing.T, m *machine) {
	m.shell(t, installEtcdDeb)
	m.requireServiceActions(t, "start")
	m.write(t, debSettings, editedSettings)
	requireSameSettings(t, m.servePreflight(t, "etcd"))
}

func debOverEtcdServer(t *testing.T, m *machine, install string) {
	installEtcdServer(t, m)
	m.shell(t, "chown root:etcd "+debSettings+"; chmod 640 "+debSettings)

	message := m.shell(t, install)
	requireText(t, message, notStarted)
	m.requireServiceActions(t, "stop")
	const preflight = "ETCD_DATA_DIR=/var/lib/etcd/default \\\n       quorate preflight --env-file " + debSettings
	requireText(t, message, preflight)
	m.shell(t, preflight)
	m.shell(t, "apt-get autoremove -y --purge; dpkg --purge etcd-server etcd-client")
	m.requireServiceActions(t)

	m.requireFile(t, debSettings, editedSettings)
	requireText(t, m.shell(t, "stat -c '%U %G %a' "+debSettings), "root etcd 640")
	if !m.exists(enabledLink) {
		t.Fatal("the unit is no longer enabled")
	}
	requireText(t, m.shell(t, "readlink /usr/bin/etcd"), "quorate")
	m.serve(t, editedPort, "quorate", "etcd")
}
