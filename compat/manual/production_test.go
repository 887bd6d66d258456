package manual

import (
	"fmt"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/page"
)

// Each machine is a directory. These functions stand in for its SSH server and for systemd.
const machines = `mkdir -p m{1,2,3}/etc/quorate bucket
rsync() { local to=${!#}; cp "${@:1:$#-1}" "${to/://}"; }
start() { (cd $1; unset "${!AWS_@}" "${!ETCDCTL_@}"; set -a; . etc/quorate/quorate.env; exec quorate >>log 2>&1) & echo $! >$1/pid; }
ssh() { case "${*:2}" in chown*) ;; "systemctl enable --now --no-block quorate") start $1 ;; *) false ;; esac; }
as() { ETCDCTL_CERT=certs/users/$1/user.crt ETCDCTL_KEY=certs/users/$1/user.key quorate ctl "${@:2}"; }
export ETCDCTL_COMMAND_TIMEOUT=1m`

// TestProductionPageGivesASecureClusterWithABackup runs all commands of the page, with a directory as the bucket. It then
// checks what the page promises: separate teams, an encrypted backup, and a member that returns after the loss of its disk.
func TestProductionPageGivesASecureClusterWithABackup(t *testing.T) {
	harness.Need(t, "age-keygen")
	harness.Parallel(t)
	changes := []string{
		"/etc/quorate", "etc/quorate", "/var/lib/etcd", "data",
		"'s3://my-bucket/production?region=eu-central-1'", "file://$PWD/bucket",
		// On a busy machine doctor may find a slow disk, and then exits with 1.
		"ctl doctor", "ctl doctor || [ $? = 1 ]",
	}
	for i := 1; i <= 3; i++ {
		address := fmt.Sprint("127.0.0.1:", harness.FreePort())
		changes = append(changes, fmt.Sprintf("10.0.0.%d:2379", i), address, fmt.Sprint("10.0.0.", i), fmt.Sprint(address, ":", harness.FreePort()))
	}
	shell, local := openTerminal(t), strings.NewReplacer(changes...)
	prints := func(commands, text string) {
		t.Helper()
		if output := shell.run(commands); !strings.Contains(output, text) {
			t.Fatalf("%s\ndoes not print %q, but\n%s", commands, text, output)
		}
	}
	shell.run(machines)
	for _, block := range page.Blocks(t, "getting-started/production.md") {
		t.Log(shell.run(local.Replace(block.Text)))
	}

	shell.run("as team-a put /team-a/color ultramarine")
	prints("as team-b get /team-a/color 2>&1 || true", "permission denied")
	prints(`until quorate backup get /team-a/color --backup-from "$BACKUP" --identity backup-key.txt | grep ultramarine
		do sleep 0.2; done`, "ultramarine")
	prints(`quorate backup get /team-a/color --backup-from "$BACKUP" 2>&1 || true`, "encrypted")

	shell.run("kill -9 $(cat m3/pid); wait $(cat m3/pid) || true; rm -r m3/data; start m3")
	prints(`until ETCDCTL_ENDPOINTS=${ETCDCTL_ENDPOINTS##*,} as team-a get /team-a/color --consistency s
		do sleep 0.2; done`, "ultramarine")
	shell.run("kill -9 $(cat m?/pid); wait")
	shell.close()
}
