package manual

import (
	"fmt"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/page"
)

const fromGit = "tasks/from-git.md"

// prints runs commands, and requires that their output contains text.
func (s *terminal) prints(commands, text string) {
	s.t.Helper()
	if output := s.run(commands); !strings.Contains(output, text) {
		s.t.Errorf("%s\nprints\n%s\nwithout\n%s", commands, output, text)
	}
}

func TestConfigurationAndAccessComeFromFiles(t *testing.T) {
	harness.Parallel(t)
	shell, _ := terminalAt(t, fixture.CheapBcrypt...)
	shell.run("mkdir -p config/db; printf db-1 >config/db/url; printf fast >config/mode; echo a-long-one | tee root.password >bob.password")
	shell.prints(page.Code(t, fromGit, "--atomic"), "create /app/db/url\n+ db-1\n")
	shell.prints(page.Code(t, fromGit, "--if-mod-revision"), "revert /app/db/url\n")
	shell.prints("quorate ctl get --prefix /app/", "/app/db/url\ndb-1\n/app/mode\nfast\n")

	shell.run("cat >access.yaml <<END\n" + page.Code(t, fromGit, "passwordFile") + "END\nquorate ctl user add former --no-password")
	shell.prints(page.Code(t, fromGit, "auth apply"), "delete user former\n")
	shell.prints(page.Code(t, fromGit, "auth export"), `{name: "ann", roles: ["team-a"]}`)
	shell.run("quorate ctl auth enable; export ETCDCTL_USER=bob:a-long-one; quorate ctl put /team-b/color blue")
	shell.prints("quorate ctl put /team-a/color red 2>&1 || true", "permission denied")
	shell.close()
}

// TestRestoreAtANewSite keeps the certificate of an API server's user, which must be able to compact.
func TestRestoreAtANewSite(t *testing.T) {
	harness.Parallel(t)
	shell, address := openTerminal(t), map[string]string{}
	member := func(name string) string {
		address[name] = fixture.LocalAddress(harness.FreePort())
		return fmt.Sprint(name, "=", address[name], ":", harness.FreePort())
	}
	as := func(user, name string) string {
		return fmt.Sprintf(`export ETCDCTL_ENDPOINTS=https://%s ETCDCTL_CACERT=certs/ca.crt ETCDCTL_CERT=certs/users/%s/user.crt \
			ETCDCTL_KEY=certs/users/%[2]s/user.key ETCDCTL_COMMAND_TIMEOUT=1m
			until quorate ctl get /registry/k; do sleep 0.2; done`, address[name], user)
	}
	const user = "kube-apiserver-etcd-client"
	shell.run("quorate cert init " + member("m1") + "\nquorate cert add-user " + user)
	shell.run("quorate --config-file certs/members/m1/config.yaml >m1.log 2>&1 &\n" + as("root", "m1"))
	shell.run("quorate ctl put /registry/k saved; echo 'users: [{name: root, roles: [root]}]' >access.yaml")
	shell.run("quorate ctl auth apply access.yaml --yes; quorate ctl auth enable")
	shell.run(page.Code(t, "tasks/kubernetes.md", "user grant-role"))
	shell.run("SOURCE=$PWD/snapshot.db; quorate ctl snapshot save $SOURCE; kill $!; wait; cp -r certs before")

	create := page.Code(t, "tasks/recovery.md", "--ca-from", "n1=10.1.0.1", member("n1"), "n2=10.1.0.2", member("n2"), "n3=10.1.0.3", member("n3"))
	shell.run(create)
	shell.run("for file in new-site/members/*/config.yaml; do quorate --config-file $file >>new.log 2>&1 & done")
	shell.prints(as(user, "n2"), "saved")
	shell.run(`quorate ctl compaction $(quorate ctl put compact_rev_key 1 -w fields | sed -n 's/"Revision" : //p')`)
	for _, directory := range []string{"certs", "new-site"} {
		shell.prints("quorate cert init --ca-from certs x=127.0.0.1 --dir "+directory+" 2>&1 || true", "already exists")
	}
	shell.run("diff -r certs before; kill $(jobs -p); wait")
	shell.close()
}
