//go:build packaging && full

package packaging

import (
	"fmt"
	"strings"
	"testing"
)

func init() {
	debianInstaller = []string{"debootstrap", "--variant=minbase"}
	for name, install := range map[string]string{
		"Dpkg":     "dpkg --install " + debPath,
		"AptPurge": installDeb + " --purge",
	} {
		packageTests["DebOverEtcdServerWith"+name] = func(t *testing.T, m *machine) {
			debOverEtcdServer(t, m, install)
		}
		packageTests["DebOverPerconaAsRootWith"+name] = func(t *testing.T, m *machine) {
			vendors["PerconaAsRoot"].replaceDeb(t, m, install)
		}
	}
	packageTests["DebBackToEtcdServer"] = debBackToEtcdServer
	packageTests["DebUnfinishedInstallation"] = debUnfinishedInstallation
	packageTests["DebInClusterOf34"] = debInClusterOf34
	packageTests["DebUnit"] = func(t *testing.T, m *machine) {
		m.shell(t, installDeb)
		verifyUnit(t, m)
	}
}

func TestLintian(t *testing.T) {
	t.Parallel()
	for _, file := range artifacts(t, "quorate_*.deb") {
		run(t, "lintian", "--allow-root", "--fail-on", "error,warning", file)
	}
}

// verifyUnit requires that systemd has no complaint about the installed unit.
func verifyUnit(t *testing.T, m *machine) {
	m.write(t, "/lib/systemd/system/sysinit.target", "[Unit]\n")
	complaints := run(t, "sh", "-c",
		`systemd-analyze verify --man=no --root="$0" etcd.service 2>&1 || echo failed`, m.root)
	if strings.TrimSpace(complaints) != "" {
		t.Fatal(complaints)
	}
}

func debBackToEtcdServer(t *testing.T, m *machine) {
	installEtcdServer(t, m)
	m.shell(t, installDeb)
	// The option gives the default answer to dpkg's question about the edited settings.
	m.shell(t, installEtcdDeb+" -o Dpkg::Options::=--force-confold; dpkg --purge quorate")
	m.requireFile(t, debSettings, editedSettings)
	if !m.exists(enabledLink) {
		t.Fatal("the unit is no longer enabled")
	}
	requireText(t, m.shell(t, "etcd --version"), "etcd Version: 3.4.")
	m.serve(t, editedPort, "back", "etcd")
}

func debUnfinishedInstallation(t *testing.T, m *machine) {
	installEtcdServer(t, m)
	m.shell(t, "dpkg --unpack "+debPath+"; dpkg --remove quorate")
	m.requireFile(t, debSettings, editedSettings)
	m.shell(t, "dpkg --unpack "+debPath+"; dpkg --install "+debPath)
	m.requireFile(t, debSettings, editedSettings)
	m.serve(t, editedPort, "quorate", "etcd")
}

// debInClusterOf34 replaces one member of three, and then follows the installation's message.
func debInClusterOf34(t *testing.T, first *machine) {
	n := first.network
	machines := []*machine{first, first.neighbour(t), first.neighbour(t)}
	ctl := func(at int) []string { return machines[at].etcdctl(2379 + 10*at) }
	var members []*process
	for at, m := range machines {
		m.shell(t, installEtcdDeb)
		m.requireServiceActions(t, "start")
		m.write(t, debSettings, fmt.Sprintf(`ETCD_NAME=m%d
ETCD_LISTEN_CLIENT_URLS=http://127.0.0.1:%[2]d
ETCD_ADVERTISE_CLIENT_URLS=http://127.0.0.1:%[2]d
ETCD_LISTEN_PEER_URLS=http://127.0.0.1:%[3]d
ETCD_INITIAL_ADVERTISE_PEER_URLS=http://127.0.0.1:%[3]d
DAEMON_ARGS="--initial-cluster %[4]s"
`, at, 2379+10*at, 2380+10*at,
			"m0=http://127.0.0.1:2380,m1=http://127.0.0.1:2390,m2=http://127.0.0.1:2400"))
	}
	for _, m := range machines {
		members = append(members, start(t, m.unitCommand(t)))
	}
	n.putAndGet(t, "before", ctl(0)...)
	replace := func(at int) {
		members[at].stop(t)
		requireText(t, machines[at].shell(t, installDeb), notStarted)
		machines[at].requireServiceActions(t, "stop")
	}

	// A reboot starts the replaced member too early.
	replace(0)
	const checksums = "find /var/lib/etcd -type f | sort | xargs sha256sum"
	before := first.shell(t, checksums)
	early := start(t, first.unitCommand(t))
	eventually(t, "Quorate refuses to start", func() error {
		if !strings.Contains(early.log(), "runs etcd 3.4") {
			return fmt.Errorf("its log is:\n%s", early.log())
		}
		return nil
	})
	if after := first.shell(t, checksums); after != before {
		t.Fatalf("the data changed from\n%s\nto\n%s", before, after)
	}
	n.putAndGet(t, "during", ctl(1)...)
	n.requireKey(t, "during", ctl(2)...)

	replace(1)
	replace(2)
	for _, m := range machines {
		start(t, m.unitCommand(t))
	}
	for at := range machines {
		n.putAndGet(t, fmt.Sprint("after", at), ctl(at)...)
		n.requireKey(t, "before", ctl(at)...)
		n.requireKey(t, "during", ctl(at)...)
	}
}
