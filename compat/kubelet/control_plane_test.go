//go:build kubelet

package kubelet

import (
	"fmt"
	"strings"
	"testing"

	"quorate/compat/internal/fixture"
	"quorate/compat/internal/page"
)

const (
	swapPage = "getting-started/from-etcd.md"
)

var allNodes = []int{1, 2, 3}

// A controlPlane is a lab of up to three nodes, with a checking client that uses the store directly.
type controlPlane struct{ lab }

// step runs a subtest. Each step needs the state that the earlier ones have left, so a failure ends the test.
func (p controlPlane) step(name string, do func(controlPlane)) {
	if !p.t.Run(name, func(t *testing.T) { do(controlPlane{lab{t, p.dir}}) }) {
		p.t.FailNow()
	}
}

// startClient starts the checker on node 1. It uses the members of all nodes, as soon as they exist.
func (p controlPlane) startClient() {
	const files = "/etc/kubernetes/pki/etcd/"
	var endpoints []string
	for _, number := range allNodes {
		endpoints = append(endpoints, fmt.Sprintf("https://%s:2379", address(number)))
	}
	fixture.CopyAll(p.t, buildChecker(p.t), p.shared("checker"))
	p.control(1, "daemon", "/share/checker", "-endpoints", strings.Join(endpoints, ","), "-cacert", files+"ca.crt",
		"-cert", files+"healthcheck-client.crt", "-key", files+"healthcheck-client.key")
}

func (p controlPlane) client() client {
	return client{p.node(1), "curl --silent --show-error --fail http://127.0.0.1:8080"}
}

// check verifies the members on the first nodes, and waits until the API servers of those nodes are ready.
func (p controlPlane) check(after string, nodes int) (revision int64) {
	p.t.Helper()
	revision = p.client().check(after, nodes, 0).Revision
	for _, number := range allNodes[:nodes] {
		p.node(number).await("the API server is ready", "kubectl --server https://%s:6443 get --raw /readyz", address(number))
	}
	return revision
}

// operator returns a node's shell, in which etcdctl connects to the node's member.
func (p controlPlane) operator(number int) shell {
	s := p.node(number)
	s.setup += page.Code(p.t, swapPage, "export ETCDCTL_ENDPOINTS")
	return s
}

// found starts three nodes with kubeadm init and kubeadm join. The nodes get the image etcd:TAG from an archive.
func (p controlPlane) found(version, tag, archive string) {
	for _, number := range allNodes {
		p.boot(number, version)
		p.control(number, "load", archive)
		if number == 1 {
			p.kubeadmInit(version, tag)
			p.startClient()
		} else {
			p.join(number)
		}
		p.check(fmt.Sprint("the start of node ", number), number)
	}
}

// leaderLast returns the nodes in the order in which the manual replaces their members.
func (p controlPlane) leaderLast() (order []int) {
	var last []int
	for _, number := range allNodes {
		if p.operator(number).run("etcdctl endpoint status -w json | jq '.[0].Status | .leader == .header.member_id'") == "true" {
			last = append(last, number)
		} else {
			order = append(order, number)
		}
	}
	return append(order, last...)
}

// changeManifest calls change, and waits until the kubelet has replaced the member's container.
func (p controlPlane) changeManifest(number int, change func()) {
	const list = "crictl ps --quiet --name '^etcd$'"
	old := p.node(number).run(list)
	change()
	p.node(number).await("the member has a new container", `new=$(%s); [[ $new && $new != %q ]]`, list, old)
}

// setImageTag edits the ConfigMap kubeadm-config with the command of a page.
func (p controlPlane) setImageTag(name, tag string) {
	s := p.node(1)
	s.setup += fmt.Sprintf("export KUBE_EDITOR='sed -i s/imageTag:.*/imageTag:\\\\x20%s/'\n", tag)
	s.follow(name, "edit configmap kubeadm-config")
	requireText(p.t, s.run("kubectl -n kube-system get configmap kubeadm-config -o yaml"), "imageTag: "+tag)
}

// requireImage checks which image a node's member runs.
func (p controlPlane) requireImage(number int, tag string) {
	p.t.Helper()
	image := registry + "/etcd:" + tag
	if running := p.node(number).run("crictl ps --quiet --image %s", image); len(strings.Fields(running)) != 1 {
		p.t.Fatalf("node %d does not run %s:\n%s", number, image, p.node(number).run("crictl ps"))
	}
}
