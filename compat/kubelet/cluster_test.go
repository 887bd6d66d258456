//go:build kubelet

package kubelet

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"quorate/compat/internal/expect"
)

const (
	// toolsImage has the checker, MinIO and BusyBox.
	toolsImage = registry + "/tools:1"
	// volumeCount is the number of volumes in a lab. Each is used once.
	volumeCount = 100
)

// A cluster is where the chart's tests install their releases.
type cluster struct {
	kubeconfig string
	// wrapper is the beginning of a command line that can reach the API server.
	wrapper []string
	// loader is the command that gives the nodes an image archive.
	loader string
	// programs is the directory of the release's programs.
	programs string
}

// newCluster returns the cluster of COMPAT_KUBECONFIG, or else a lab. Its nodes have the release's image.
func newCluster(t *testing.T) cluster {
	c := cluster{kubeconfig: os.Getenv("COMPAT_KUBECONFIG"), loader: os.Getenv("COMPAT_LOAD_IMAGE")}
	if (c.kubeconfig == "") != (c.loader == "") {
		t.Fatal("set both COMPAT_KUBECONFIG and COMPAT_LOAD_IMAGE, or neither")
	}
	if c.kubeconfig == "" {
		c = newLab(t).asCluster()
	}
	c.kubeconfig, c.programs = expect.ResultOf(filepath.Abs(c.kubeconfig))(t), t.TempDir()
	local := localShell(t)
	local.run("%q clients", scripts+"/fetch")
	local.unpackPrograms(c.programs)

	archive, version := artifact(t, "quorate-", "-image-quorate.tar")
	local.run("skopeo --insecure-policy copy oci-archive:%q:%[2]s docker-archive:image.tar:%[3]s/quorate:%[2]s",
		archive, version, registry)
	c.load(t, filepath.Join(local.dir, "image.tar"))
	bin := tools + "/clients/bin/"
	c.load(t, buildImage(t, toolsImage, "{}", buildChecker(t), bin+"minio", bin+"busybox=sh,mkdir,sleep,tar,test"))
	return c
}

func (c cluster) load(t *testing.T, archive string) { localShell(t).run("%s %q", c.loader, archive) }

// asCluster starts one node that can run pods with services and volumes.
func (l lab) asCluster() cluster {
	if !l.isRunning(1) {
		l.boot(1, kubernetes)
		l.kubeadmInit(kubernetes, l.releaseTag())
		// These run as plain processes, because a privileged pod could change machine-wide settings.
		l.control(1, "daemon", "kube-proxy", "--kubeconfig=/etc/kubernetes/admin.conf", "--proxy-mode=nftables",
			"--cluster-cidr=10.244.0.0/16", "--conntrack-max-per-core=0", "--oom-score-adj=0")
		l.control(1, "daemon", "coredns", "-conf", "/share/Corefile")
		l.createVolumes()
	}
	return cluster{
		kubeconfig: l.path(1, "etc/kubernetes/admin.conf"), wrapper: l.script(1, "net"),
		loader: "'" + strings.Join(l.script(1, "load"), "' '") + "'",
	}
}

// createVolumes creates local volumes, which get the pod's fsGroup, unlike hostPath volumes.
func (l lab) createVolumes() {
	objects := `---
{apiVersion: storage.k8s.io/v1, kind: StorageClass, provisioner: kubernetes.io/no-provisioner,
  volumeBindingMode: WaitForFirstConsumer,
  metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}}`
	for number := 1; number <= volumeCount; number++ {
		objects += fmt.Sprintf(`
---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: local-%[1]d}, spec: {storageClassName: local,
  capacity: {storage: 8Gi}, accessModes: [ReadWriteOnce], local: {path: /var/volumes/%[1]d},
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [
    {key: kubernetes.io/hostname, operator: In, values: [node1]}]}]}}}}`, number)
	}
	l.node(1).run("mkdir -p /var/volumes/{1..%d}", volumeCount)
	l.node(1).pipe(objects, "kubectl create -f -")
}
