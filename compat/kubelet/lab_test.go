//go:build kubelet

package kubelet

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/page"
)

const (
	kubernetes         = "1.34.3"
	previousKubernetes = "1.33.4"
)

var keepsLab = os.Getenv("COMPAT_KEEP_LAB") != ""

// A lab is a kubeadm cluster whose nodes run in namespaces; see lab/node.
type lab struct {
	t   *testing.T
	dir string
}

// newLab returns a lab without nodes, or the one that an earlier run has kept.
func newLab(t *testing.T) lab {
	if os.Geteuid() != 0 {
		t.Fatal("a lab needs root; run the test with go test -exec=../../scripts/as-root")
	}
	l := lab{t, filepath.Join(repository, "target/kubelet", t.Name())}
	if !keepsLab {
		l.control(1, "down")
		l.takeDownAtExit()
	}
	t.Cleanup(func() {
		for number := 1; t.Failed() && l.isRunning(number); number++ {
			l.node(number).show(`hostname; crictl ps -a; tail -n 10 /var/log/kubelet-unit.log /var/log/pods/*/etcd/*.log |
				cut -c -400`)
		}
	})
	local := localShell(t)
	local.run("%q runtime", scripts+"/fetch")
	local.run("rm -rf %q", l.shared("bin"))
	local.unpackPrograms(l.shared("bin"))
	return l
}

// takeDownAtExit starts a process that waits for the end of its input, so the nodes end even if the test is killed.
func (l lab) takeDownAtExit() {
	guard := exec.Command("sh", "-c", `read -r _; "$0" down && rm -rf --one-file-system "$LAB"`, scripts+"/node")
	guard.Env, guard.SysProcAttr = append(os.Environ(), "LAB="+l.dir), &syscall.SysProcAttr{Setsid: true}
	input := expect.ResultOf(guard.StdinPipe())(l.t)
	expect.Succeeds(l.t)(nil, guard.Start())
	l.t.Cleanup(func() {
		input.Close()
		expect.Succeeds(l.t)(nil, guard.Wait())
	})
}

// shared returns this machine's path of a file that the nodes have in /share.
func (l lab) shared(name string) string { return filepath.Join(l.dir, "share", name) }

// path returns this machine's path of a node's file.
func (l lab) path(number int, name string) string {
	return filepath.Join(l.dir, fmt.Sprint("node", number), "root", name)
}

func address(number int) string { return fmt.Sprint("10.77.0.", number) }

// script returns the command line of lab/node.
func (l lab) script(number int, words ...string) []string {
	return append([]string{"env", "LAB=" + l.dir, fmt.Sprint("NODE=", number), scripts + "/node"}, words...)
}

func (l lab) control(number int, words ...string) {
	l.t.Helper()
	localShell(l.t).run("'%s'", strings.Join(l.script(number, words...), "' '"))
}

// node returns root's shell on a node.
func (l lab) node(number int) shell {
	return shell{t: l.t, wrapper: l.script(number, "run"), setup: "cd\n"}
}

func (l lab) isRunning(number int) bool {
	_, err := l.node(number).try("true")
	return err == nil
}

// boot starts an empty node. The first one serves the release's image named etcd, and the others pull it from there.
func (l lab) boot(number int, version string) {
	l.control(number, "boot")
	l.install(number, version)
	if number > 1 {
		return
	}
	archive, _ := artifact(l.t, "quorate-", "-image-etcd.tar")
	fixture.CopyAll(l.t, archive, l.shared("etcd.tar"))
	fixture.CopyAll(l.t, "testdata/.", l.shared(""))
	l.control(1, "daemon", "docker-registry", "serve", "/share/registry.yaml")
	l.node(1).await("the registry has the image", "skopeo --insecure-policy copy --all --dest-tls-verify=false "+
		"oci-archive:/share/etcd.tar:%[1]s docker://%s:5000/etcd:%[1]s", l.releaseTag(), address(1))
}

func (l lab) install(number int, version string) {
	localShell(l.t).run("%q kubernetes %s", scripts+"/fetch", version)
	l.control(number, "install", version)
}

// recommendedTag returns the tag that the manual recommends for the image with this Quorate binary.
func recommendedTag(t *testing.T, binary string) string {
	etcd, quorate := versions(t, binary)
	block := page.Code(t, "tasks/kubernetes.md", "imageTag:", "ETCD_VERSION", etcd, "VERSION", quorate)
	_, tag, _ := strings.Cut(block, "imageTag:")
	return strings.TrimSpace(tag)
}

func (l lab) releaseTag() string { return recommendedTag(l.t, l.shared("bin/quorate")) }

// kubeadmInit founds the cluster on node 1, with the image etcd:TAG as its store.
func (l lab) kubeadmInit(version, tag string) {
	store := page.Code(l.t, "tasks/kubernetes.md", "imageTag:", "REPOSITORY", registry, "vETCD_VERSION-quorate.VERSION", tag)
	l.node(1).pipe(fmt.Sprint("kubernetesVersion: v", version, "\n", store), "cat >>/share/kubeadm.yaml")
	l.node(1).run("kubeadm init --config /share/kubeadm.yaml")
}

// join adds an empty node to the control plane.
func (l lab) join(number int) {
	command := l.node(1).run(`key=$(kubeadm init phase upload-certs --upload-certs --config /share/kubeadm.yaml | tail -n 1)
		kubeadm token create --print-join-command --certificate-key "$key"`)
	l.node(number).run("%s --skip-phases=preflight", command)
}
