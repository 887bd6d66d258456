//go:build kubelet

package kubelet

import (
	"fmt"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/page"
)

// TestKubeadmUpgrade founds a control plane with the last releases of Kubernetes and Quorate, and upgrades both.
func TestKubeadmUpgrade(t *testing.T) {
	t.Parallel()
	p := controlPlane{newLab(t)}
	p.step("init and join", func(p controlPlane) {
		binary := expect.ResultOf(harness.ReleasedBinary())(p.t)
		tag := recommendedTag(p.t, binary)
		p.found(previousKubernetes, tag, buildImage(p.t, registry+"/etcd:"+tag, "{}", binary+"=etcd"))
	})
	p.step("upgrade", upgradeControlPlane)
	p.step("no shell", func(p controlPlane) {
		const name = "tasks/kubernetes.md"
		requireText(p.t, p.node(1).follow(name, "-- etcdctl ...", "NODE", "node1", "...", "version"), "etcdctl version")
		_, err := p.node(1).try("%s", page.Code(p.t, name, "-- sh -c ...", "NODE", "node1", "...", "true"))
		requireText(p.t, fmt.Sprint(err), "executable file not found")
	})
	p.step("reset and join", func(p controlPlane) {
		p.check("the earlier steps", 3)
		for _, number := range []int{3, 2} {
			p.node(number).run("kubeadm reset --force")
			p.node(1).await("the node is deleted", "kubectl delete node node%d --ignore-not-found", number)
			p.check(fmt.Sprint("the reset of node ", number), number-1)
		}
		p.join(2)
		p.check("joining again", 2)
		p.requireImage(2, p.releaseTag())
	})
}

func upgradeControlPlane(p controlPlane) {
	p.check("the earlier steps", 3)
	p.setImageTag("tasks/kubernetes.md", p.releaseTag())
	for _, number := range allNodes {
		const readCertificate = "cat /etc/kubernetes/pki/etcd/server.crt"
		node, command := p.node(number), "node"
		if number == 1 {
			command = "apply --yes v" + kubernetes
		}
		certificate := node.run(readCertificate)
		p.install(number, kubernetes)
		node.run("kubeadm upgrade %s --skip-phases=preflight,addon", command)
		// The new kubelet computes other IDs for the static pods, and replaces them some time after its start.
		const list = "crictl ps --quiet --name '^(etcd|kube-apiserver)$'"
		old := node.run(list)
		node.run("systemctl restart kubelet")
		node.await("the new kubelet has replaced the pods", `new=$(%s); [[ $new ]] && ! grep -qF '%s' <<<"$new"`, list, old)
		p.check(fmt.Sprint("the upgrade of node ", number), 3)
		p.requireImage(number, p.releaseTag())
		if node.run(readCertificate) == certificate {
			p.t.Fatalf("kubeadm has not renewed the member's certificate on node %d", number)
		}
	}
}

// TestKubeadmSwap replaces etcd 3.6 with Quorate, restores a snapshot, and returns to etcd.
func TestKubeadmSwap(t *testing.T) {
	t.Parallel()
	p := controlPlane{newLab(t)}
	etcd := expect.ResultOf(harness.Etcd36())(t)
	version, _ := versions(t, etcd)
	tag := version + "-0"
	p.step("init and join", func(p controlPlane) {
		p.found(kubernetes, tag, buildImage(p.t, registry+"/etcd:"+tag, "{}", etcd))
	})
	p.step("to Quorate", swapToQuorate)
	p.step("restore", restoreControlPlane)
	p.step("back to etcd", func(p controlPlane) { swapToEtcd(p, tag) })
}

func swapToQuorate(p controlPlane) {
	p.check("the earlier steps", 3)
	for _, number := range p.leaderLast() {
		s := p.operator(number)
		s.setup += fmt.Sprintf("IMAGE=%s/etcd:%s\n", registry, p.releaseTag())
		requireText(p.t, s.follow(swapPage, "snapshot save"), "Procedure: in-place", "Verdict: ready")
		requireText(p.t, s.follow(swapPage, "preflight --manifest"), "Verdict: ready")
		requireText(p.t, s.follow(swapPage, "cluster status"), "Verdict: ready")
		p.requireImage(number, p.releaseTag())
		p.check(fmt.Sprint("the swap on node ", number), 3)
	}
	p.setImageTag(swapPage, p.releaseTag())
}

func swapToEtcd(p controlPlane, tag string) {
	const name = "tasks/migration.md"
	p.check("the earlier steps", 3)
	s := p.operator(1)
	s.follow(name, "downgrade enable")
	s.await("the storage version is 3.6", `%s | jq -e '., all(.Status.storageVersion == "3.6.0")'`,
		page.Code(p.t, name, "endpoint status --cluster", "-w table", "-w json"))
	for _, number := range p.leaderLast() {
		p.changeManifest(number, func() { p.node(number).follow(swapPage, "cp etcd.yaml.before-quorate") })
		p.check(fmt.Sprint("the return on node ", number), 3)
		p.requireImage(number, tag)
	}
}

func restoreControlPlane(p controlPlane) {
	first := p.operator(1)
	first.run("kubectl create configmap saved")
	revision := p.check("the earlier steps", 3)
	first.run("etcdctl snapshot save /share/snapshot.db; kubectl create configmap unsaved")
	p.client().expectRestore(revision)

	var members []string
	for _, number := range allNodes {
		members = append(members, fmt.Sprintf("node%d=https://%s:2380", number, address(number)))
	}
	for _, marker := range []string{"mv manifests/etcd.yaml", "--initial-cluster=$MEMBERS"} {
		for _, number := range allNodes {
			s := p.node(number)
			s.setup += fmt.Sprintf("SNAPSHOT=/share/snapshot.db MEMBERS=%s\n", strings.Join(members, ","))
			s.follow(recoveryPage, marker)
		}
	}
	p.check("the restore", 3)
	if names := first.run("kubectl get configmap saved unsaved --ignore-not-found -o name"); names != "configmap/saved" {
		p.t.Fatalf("after the restore, Kubernetes has %q", names)
	}
	for _, number := range allNodes {
		p.node(number).follow(recoveryPage, "systemctl restart kubelet")
	}
	// The return to etcd replaces the other manifests.
	p.changeManifest(1, func() { first.follow(recoveryPage, "mv /etc/kubernetes/etcd.yaml") })
	p.check("removing the flag", 3)
}
