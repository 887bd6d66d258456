//go:build packaging && full

package packaging

import "testing"

// etcdSpec packages Debian's etcd binaries in Fedora's layout.
const etcdSpec = specHeader + `%install
for name in server client; do dpkg-deb -x %{packages}/etcd-${name}_*.deb files; done
install -D -t %{buildroot}/usr/bin files/usr/bin/*
install -D -t %{buildroot}/usr/lib/systemd/system %{packages}/etcd.service
install -D -m 644 -t %{buildroot}/etc/etcd %{packages}/etcd.conf
install -d %{buildroot}/var/lib/etcd
%files
/usr/bin/*
/usr/lib/systemd/system/etcd.service
%config(noreplace) /etc/etcd
%dir %attr(-, etcd, etcd) /var/lib/etcd
%files -n system
`

func init() {
	packageTests["RpmOverEtcd"] = rpmOverEtcd
	for name, v := range vendors {
		packageTests["RpmOver"+name] = func(t *testing.T, m *machine) {
			m.dnf(t, append([]string{"install"}, v.buildRpms(t, m)...)...)
			requireSameSettings(t, v.configure(t, m))
			v.requireTakeover(t, m, m.dnf(t, "install", "--allowerasing", artifact(t, rpmGlob)))
		}
	}
	packageTests["RpmUnit"] = func(t *testing.T, m *machine) {
		m.rpm(t, "--install", artifact(t, rpmGlob))
		verifyUnit(t, m)
	}
}

// dnf runs the host's dnf on the machine.
func (m *machine) dnf(t *testing.T, words ...string) string {
	t.Helper()
	options := []string{"-y", "--installroot", m.root, "--releasever=1", "--disablerepo=*"}
	return m.network.run(t, "dnf", append(options, words...)...)
}

func rpmOverEtcd(t *testing.T, m *machine) {
	const dataDir = "ETCD_DATA_DIR=/var/lib/etcd/default.etcd\n"
	m.write(t, "/packages/etcd.spec", etcdSpec)
	m.write(t, "/packages/etcd.conf", dataDir)
	m.write(t, "/packages/etcd.service",
		"User=etcd\nEnvironmentFile=-"+rpmSettings+"\nExecStart=/usr/bin/etcd\n")
	m.shell(t, "useradd --system --user-group etcd")
	m.dnf(t, append([]string{"install"}, m.buildEtcdRpms(t)...)...)
	m.shell(t, "chown etcd /var/lib/etcd")
	m.write(t, rpmSettings, dataDir+editedSettings)
	m.serve(t, editedPort, "etcd")

	requireText(t, m.dnf(t, "install", "--allowerasing", artifact(t, rpmGlob)), notStarted)
	m.requireServiceActions(t)
	m.requireFile(t, rpmSettings, dataDir+editedSettings)
	requireText(t, m.shell(t, "readlink /usr/bin/etcd"), "quorate")
	m.serve(t, editedPort, "quorate", "etcd")

	// The newer package conflicts with the name "etcd", which the installed one provides.
	requireText(t, m.dnf(t, "upgrade", newerRpm(t)), notRestarted)
	m.requireServiceActions(t)
	m.requireFile(t, rpmSettings, dataDir+editedSettings)
	m.serve(t, editedPort, "upgraded", "etcd", "quorate")
}

// newerRpm packages the files of the artifact again, under a higher version.
func newerRpm(t *testing.T) string {
	work := t.TempDir()
	run(t, "sh", "-ec", `mkdir "$0/files"; rpm2archive - <"$1" | tar -xz -C "$0/files"`,
		work, artifact(t, rpmGlob))
	run(t, "rpmbuild", "-bb", "--define", "_topdir "+work, "--define", "_binary_payload w1.gzdio",
		"--define", "quorate_version 999", "--define", "quorate_etcd_version 3.7",
		"--define", "quorate_files "+work+"/files", repository(t)+"/deploy/rpm/quorate.spec")
	return work + "/RPMS/x86_64/quorate-999-1.x86_64.rpm"
}
