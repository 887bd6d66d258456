package ctl

import (
	"io"
	"os/exec"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
)

const twoTeams = `roles:
- name: a
  permissions: [{prefix: /a/, access: readwrite}, {key: /a/, access: read}]
- name: b
  permissions: [{prefix: /b/, access: readwrite}]
users:
- {name: root, roles: [root], passwordFile: password}
- {name: admin, roles: [root], passwordFile: password}
- {name: ann, roles: [a], passwordFile: password}
- {name: bob, roles: [b]}
`

func TestAuthFileIsAppliedExportedAndPruned(t *testing.T) {
	onBothProducts(t, func(t *testing.T, m *harness.Member) {
		e, words := newExplorer(t, m.Endpoint()), strings.Fields
		e.tree("git/teams.yaml", "\ufeff"+strings.ReplaceAll(twoTeams, "\n", "\r\n"))
		e.expect(1, words("auth apply git/teams.yaml --exit-code"), "create user ann, with a password", "create user bob, without a password")
		e.expect(3, words("auth apply git/teams.yaml -y"), "passwordFile git/password: no such file")
		e.tree("locked", "users: [{name: root, roles: [root]}]")
		e.expect(3, words("auth apply locked -y"), "root could never log in")
		e.expect(0, words("auth export"), "roles:\nusers:\n")
		e.tree("git/password", "a-long-one\r\n")
		e.expect(0, words("auth apply git/teams.yaml -y"), "Made 13 of 13")
		e.expect(0, words("auth e"), "Enabled")
		admin, ann := e.with("--user=admin:a-long-one"), e.with("--user=ann:a-long-one")
		ann.expect(0, words("put /a/k v"))
		ann.expect(1, words("put /b/k v"), "permission denied")
		ann.expect(2, words("auth apply git/teams.yaml --exit-code"), "permission denied")
		e.tree("exported", admin.expect(0, words("auth export"), `{prefix: "/a/", access: readwrite}`))
		for _, file := range []string{"git/teams.yaml", "exported"} {
			admin.expect(0, words("auth apply --prune --exit-code "+file), "nothing to change")
		}

		// A grant cannot narrow the second permission with one start key.
		e.tree("narrow", "roles: [{name: a, permissions: [{prefix: /a/, access: read}, {key: /a/, access: read}]}]\nusers: [{name: ann, roles: [a]}]")
		admin.expect(0, words("auth apply narrow -y"), "interrupt user ann")
		ann.expect(0, words("get /a/k"))
		ann.expect(1, words("put /a/k v"), "permission denied")
		admin.expect(0, words("auth apply narrow --prune -y"), "delete user bob\ndelete role b\n", "skip user admin", "skip user root")
		admin.expect(0, words("user list"), "admin\nann\nroot\n")

		for text, cause := range map[string]string{
			"users: [{name: admin}]":                              "would lose the role root",
			"users: [{name: root, roles: [a]}]\nroles: {name: a}": "would lose the role root",
			"users: [{name: ann, roles: [a]}]":                    `has the role "a"`,
			"users: [{name: ann}]\nusers: [{name: other}]":        "given twice",
			"# nothing": "would delete all",
		} {
			e.tree("wrong", text)
			admin.expect(3, words("auth apply wrong --prune -y"), cause)
		}

		cmd := exec.Command("script", "-qec", strings.Join(admin.Tool, " ")+" auth apply exported", "/dev/null")
		input, printed := e.follow(cmd)
		expect.Eventually(t, "the command asks", func() bool { return strings.Contains(printed(), "Type yes") })
		admin.expect(0, words("role add other"))
		orPanic(io.WriteString(input, "yes\n"))
		if cmd.Wait() == nil || !strings.Contains(printed(), "changed after the preview") {
			t.Errorf("the conflict is not reported:\n%s", printed())
		}
		admin.expect(0, words("user list"), "admin\nann\nroot\n")
	})
}
