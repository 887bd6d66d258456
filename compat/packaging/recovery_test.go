//go:build packaging

package packaging

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"quorate/compat/internal/page"
)

const recoveryPage = "tasks/recovery.md"

func init() {
	packageTests["RecoveryWithArchive"] = func(t *testing.T, m *machine) {
		installArchive(t, m)
		followRecoveryPage(t, m, "archive", "ETCD_RESTORE_FROM=")
	}
	packageTests["RecoveryWithDeb"] = func(t *testing.T, m *machine) {
		m.shell(t, installDeb)
		followRecoveryPage(t, m, "deb", "ETCD_RESTORE_FROM=")
	}
	packageTests["RecoveryWithRpm"] = func(t *testing.T, m *machine) {
		m.rpm(t, "--install", artifact(t, rpmGlob))
		followRecoveryPage(t, m, "rpm", "ETCD_RESTORE_FROM=")
	}
	packageTests["RecoveryOverPercona"] = func(t *testing.T, m *machine) {
		v := vendors["Percona"]
		v.installDeb(t, m)
		m.write(t, v.configFile, "data-dir: "+v.dataDir+"\n")
		m.shell(t, "chown etcd "+v.dataDir+"; "+installDeb)
		followRecoveryPage(t, m, "Percona", "restore-from: /")
	}
}

// installArchive follows the steps at the top of quorate.service, for a cluster of one member.
func installArchive(t *testing.T, m *machine) {
	run(t, "install", filepath.Join(unpack(t, nativeArchive(t), "quorate"), "quorate"), m.path("/usr/local/bin"))
	deploy := filepath.Join(repository(t), "deploy/systemd")
	m.write(t, "/etc/systemd/system/quorate.service", readFile(deploy+"/quorate.service"))
	settings := regexp.MustCompile(`http://10.0.0.1:2379,|,infra[23]=[^,\n]*`).ReplaceAllString(readFile(deploy+"/quorate.env"), "")
	m.write(t, "/etc/quorate/quorate.env", strings.ReplaceAll(settings, "10.0.0.1", "127.0.0.1"))
	// systemd would create the directory, because of StateDirectory.
	m.shell(t, `useradd --system --user-group etcd; install -d -m 700 -o etcd -g etcd /var/lib/etcd
		ln -s /usr/local/bin/quorate /usr/bin/etcdctl; ln -s /usr/local/bin/quorate /usr/bin/`)
}

// followRecoveryPage restores and rescues a member with the page's commands, which root runs, while the member runs
// as the unit's user. installation selects a row of the page's table, and setting the form of the restore's source.
func followRecoveryPage(t *testing.T, m *machine, installation, setting string) {
	text := readFile(filepath.Join(repository(t), "docs", recoveryPage))
	row := regexp.MustCompile(`\[` + installation + ".* `(UNIT=(\\w+) .*)` \\| `(.*)` \\|").FindStringSubmatch(text)
	if row == nil {
		t.Fatal("the page has no row for this installation")
	}
	variables, unit, file := row[1], row[2], row[3]
	follow := func(marker string, placeholders ...string) {
		m.shell(t, variables+"\n"+page.Code(t, recoveryPage, marker, placeholders...))
	}
	etcdctl, settings := m.etcdctl(2379), m.read(t, file)
	restore := func(snapshot, key string) {
		m.shell(t, "chown etcd /var/backups/"+snapshot)
		m.write(t, file, settings+page.Code(t, recoveryPage, setting, "snapshot.db", snapshot)+"\n")
		follow("mv member")
		member := start(t, m.commandOfUnit(t, unit))
		m.network.requireKey(t, key, etcdctl...)
		follow("endpoint health")
		member.stop(t)
		m.write(t, file, settings)
	}

	member := start(t, m.commandOfUnit(t, unit))
	m.network.putAndGet(t, "saved", etcdctl...)
	m.shell(t, "etcdctl snapshot save /var/backups/snapshot.db")
	m.network.putAndGet(t, "unsaved", etcdctl...)
	member.stop(t)
	restore("snapshot.db", "saved")

	member = start(t, m.commandOfUnit(t, unit))
	m.network.putAndGet(t, "rescued", etcdctl...)
	if keys := strings.Fields(m.shell(t, "etcdctl get --prefix --keys-only ''")); fmt.Sprint(keys) != "[rescued saved]" {
		t.Fatalf("the restored member has the keys %q", keys)
	}
	member.stop(t)
	follow(`utl rescue "$DIR"`, " /copy/of/m2", "")
	// The name of the old directory has the time in seconds, so the first one must not be in the way.
	m.shell(t, variables+`; mv "$DIR"/old-* "$DIR/first"`)
	restore("rescued.db", "rescued")
}
