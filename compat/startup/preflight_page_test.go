package startup

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/clusters"
	"quorate/compat/internal/fixture"
)

var shellBlock = regexp.MustCompile("(?s)```sh\n(.*?)```")

// serviceManagers stands in for systemd and the container engines. Each function records its call. The member is a
// child of the test, which restarts it after the commands have run.
const serviceManagers = `
pidof() { echo "$MEMBER_PID"; }
systemctl() { echo "systemctl $*"; }
crictl() { echo "crictl $*"; }
`

// endAtFirstWait ends a script when its loop waits for the first time.
const endAtFirstWait = "sleep() { echo still waiting; exit; }\n"

// TestMigrationGuideCommandsWork runs the commands of docs/getting-started/from-etcd.md on a cluster of etcd 3.6: one
// member is replaced as under systemd, and one as under kubeadm. The commands for containers need a container engine,
// and are not run.
func TestMigrationGuideCommandsWork(t *testing.T) {
	harness.Parallel(t)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	page, err := os.ReadFile(filepath.Join(harness.Root(), "..", "docs", "getting-started", "from-etcd.md"))
	must(err)
	root := t.TempDir()
	for _, dir := range []string{"archive", "bin", "path", "etc/kubernetes/manifests"} {
		must(os.MkdirAll(filepath.Join(root, dir), 0o700))
	}
	ours, err := filepath.Abs(ourBinary(t))
	must(err)
	old, err := harness.Etcd36()
	must(err)
	must(os.Symlink(ours, filepath.Join(root, "path/quorate")))
	// Scripts stand in for the binaries, which would take long to copy.
	for name, program := range map[string]string{"archive/etcd": ours, "bin/etcd": old} {
		must(os.WriteFile(filepath.Join(root, "script"), fmt.Appendf(nil, "#!/bin/sh\nexec %q \"$@\"\n", program), 0o600))
		must(exec.Command("install", filepath.Join(root, "script"), filepath.Join(root, name)).Run())
	}

	// run executes the block of the page that contains marker, after defining the shell functions.
	run := func(m *harness.Member, marker string, functions ...string) string {
		t.Helper()
		for _, block := range shellBlock.FindAllStringSubmatch(string(page), -1) {
			if !strings.Contains(block[1], marker) {
				continue
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			script := strings.ReplaceAll(block[1], "/etc/kubernetes", root+"/etc/kubernetes")
			cmd := exec.CommandContext(ctx, "sh", "-ec", serviceManagers+strings.Join(functions, "")+script)
			cmd.Dir = root
			cmd.Env = append(harness.CleanEnv(), "PATH="+root+"/path:"+os.Getenv("PATH"), "ETCDCTL_ENDPOINTS="+m.Endpoint(),
				fmt.Sprint("MEMBER_PID=", m.Pid()), "ARCHIVE="+root+"/archive", "BIN="+root+"/bin", "IMAGE=example/etcd:new")
			out, err := cmd.CombinedOutput()
			if err != nil {
				t.Fatalf("%s: %v\n%s", block[1], err, out)
			}
			return string(out)
		}
		t.Fatalf("the page has no commands with %q", marker)
		return ""
	}
	expect := func(text string, parts ...string) {
		t.Helper()
		for _, part := range parts {
			if !strings.Contains(text, part) {
				t.Fatalf("%q is missing from\n%s", part, text)
			}
		}
	}

	c := harness.NewCluster(t, false, clusters.Mix("666").Kinds(), "--strict-reconfig-check=false")
	unit, pod := c.Members[0], c.Members[1]
	unit.Bin = filepath.Join(root, "bin/etcd")
	c.Start(c.Members...)
	awaitFinding(t, "info", "cluster version 3.6", unit.Dir)
	fixture.PutKey(t, c.Client(), "before", "1")

	expect(run(unit, "preflight --pid"), "Procedure: in-place", "Verdict: ready", "before.db")
	expect(run(unit, "systemctl stop"), "systemctl start etcd")
	harness.MustStop(t, unit)
	// The other two voters are a quorum, which is not enough to go on.
	c.WaitLeader(c.Others(unit)...)
	expect(run(pod, "cluster status", endAtFirstWait), "still waiting")
	unit.Kind = harness.Ours
	must(unit.Spawn())
	expect(run(unit, "cluster status"), "Healthy voters: 3 of 3", "Verdict: ready")

	// The pod sees its data directory under another path than the host.
	command := strings.Replace(strings.Join(pod.Args(), "\n    - "), pod.Dir, "/var/lib/etcd", 1)
	manifest := filepath.Join(root, "etc/kubernetes/manifests/etcd.yaml")
	must(os.WriteFile(manifest, fmt.Appendf(nil, `spec:
  containers:
  - command:
    - etcd
    - %s
    image: example/etcd:old
    imagePullPolicy: IfNotPresent
    volumeMounts:
    - {mountPath: /var/lib/etcd, name: etcd-data}
  volumes:
  - {hostPath: {path: %q}, name: etcd-data}
`, command, pod.Dir), 0o600))
	expect(run(pod, "preflight --manifest"), pod.Dir+": member", unit.PeerURL()+" runs Quorate", "Verdict: ready")
	changed, err := os.ReadFile(manifest)
	must(err)
	expect(string(changed), "    image: example/etcd:new\n    imagePullPolicy: IfNotPresent\n")
	// A learner that is down must not keep the loop waiting.
	learner, err := c.ClientOf(pod).MemberAddAsLearner(t.Context(), []string{fixture.LocalURL("http", harness.FreePort())})
	must(err)
	harness.MustStop(t, pod)
	pod.Kind = harness.Ours
	must(pod.Spawn())
	expect(run(pod, "cluster status"), "unstarted", "Healthy voters: 3 of 3", "Verdict: ready")
	_, err = c.ClientOf(pod).MemberRemove(t.Context(), learner.Member.ID)
	must(err)
	c.Agree(10)
}
