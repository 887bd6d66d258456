//go:build kubelet

package kubelet

import (
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"quorate/compat/internal/fixture"
	"quorate/compat/internal/testcert"
)

const (
	rootPassword = "correct horse: battery"
	// cpuRequest lets the pods of all tests fit on a node with two cores.
	cpuRequest = "40m"
)

// A namespace enforces the pod security level "restricted". Its shell has the release's programs, the release's chart
// in deploy/helm, and a kubeconfig that selects the namespace.
type namespace struct {
	shell
	name string
}

func (c cluster) newNamespace(t *testing.T) namespace {
	n := namespace{localShell(t), "quorate-test-" + strings.ToLower(rand.Text()[:6])}
	n.wrapper, n.env = c.wrapper, []string{
		"HOME=" + n.dir, "KUBECONFIG=" + n.dir + "/kubeconfig",
		"PATH=" + c.programs + ":" + tools + "/clients/bin:" + os.Getenv("PATH"),
	}
	chart, _ := artifact(t, "quorate-", ".tgz")
	n.run("mkdir -p deploy/helm; tar -xzf %q -C deploy/helm; cp deploy/helm/{quorate/,}volume-pod.yaml", chart)
	n.run(`umask 077; kubectl --kubeconfig %q config view --minify --flatten >"$KUBECONFIG"
		kubectl config set-context --current --namespace %[2]s
		kubectl create namespace %[2]s
		kubectl label namespace %[2]s pod-security.kubernetes.io/enforce=restricted`, c.kubeconfig, n.name)
	t.Cleanup(func() {
		if t.Failed() {
			n.show(`kubectl get pods,pvc -o wide; kubectl get events --field-selector type=Warning | tail -n 15
				for pod in $(kubectl get pods -o name); do echo "$pod:"; kubectl logs --tail 25 "$pod"; done`)
		}
		if !t.Failed() || !keepsLab {
			n.run("kubectl delete namespace %s --wait=false", n.name)
		}
	})
	n.await("pods can be created", "kubectl get serviceaccount default")
	// Like most files, this one ends with a newline, which is not part of the password.
	fixture.WriteFile(t, filepath.Join(n.dir, "password"), rootPassword+"\n")
	return n
}

// issueCertificate writes ca.crt, tls.crt and tls.key, with the names that docs/tasks/helm.md asks for.
func (n namespace) issueCertificate() {
	files := testcert.NewDir(n.t)
	files.Issue("members", nil, func(c *x509.Certificate) {
		// A common name would identify a user.
		c.Subject, c.IPAddresses = pkix.Name{Organization: []string{"members"}}, nil
		c.DNSNames = []string{"kv-quorate", "kv-quorate." + n.name + ".svc.cluster.local"}
		for ordinal := range 3 {
			c.DNSNames = append(c.DNSNames, fmt.Sprintf("kv-quorate-%d.kv-quorate-headless.%s.svc.cluster.local", ordinal, n.name))
		}
	})
	n.run("cp %q ca.crt; cp %q tls.crt; cp %q tls.key",
		files.Path("ca.pem"), files.Path("members.pem"), files.Path("members-key.pem"))
}

// startPod runs a script in the image of tools, with the secret kv-tls in /tls, if that secret exists.
func (n namespace) startPod(name, script string, port int) {
	n.pipe(fmt.Sprintf(`---
{apiVersion: v1, kind: Pod, metadata: {name: %[1]s, labels: {app: %[1]s}}, spec: {
  restartPolicy: Never, terminationGracePeriodSeconds: 1, enableServiceLinks: false,
  securityContext: {runAsNonRoot: true, runAsUser: 1000, seccompProfile: {type: RuntimeDefault}},
  volumes: [{name: tls, secret: {secretName: kv-tls, optional: true}}],
  containers: [{name: main, image: %q, command: [sh, -ec, %q], resources: {requests: {cpu: %s}},
    securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}},
    volumeMounts: [{name: tls, mountPath: /tls}], readinessProbe: {tcpSocket: {port: %d}, periodSeconds: 2}}]}}`,
		name, toolsImage, script, cpuRequest, port), "kubectl create -f -")
	n.run("kubectl wait --for=condition=Ready pod/%s --timeout=%s", name, patience)
}

// startClient starts a checker that uses the chart's service, as an application does.
func (n namespace) startClient(scheme string) client {
	script := fmt.Sprintf("exec checker -endpoints %s://kv-quorate:2379 -user root -password '%s'", scheme, rootPassword)
	if scheme == "https" {
		script += " -cacert /tls/ca.crt -cert /tls/tls.crt -key /tls/tls.key"
	}
	n.startPod("checker", script, 8080)
	return client{n.shell, "kubectl get --raw /api/v1/namespaces/" + n.name + "/pods/checker:8080/proxy"}
}

// awaitRollout waits until all pods of the StatefulSet are up to date and ready.
func (n namespace) awaitRollout() {
	n.t.Helper()
	n.run("kubectl rollout status statefulset/kv-quorate --timeout=%s", commandPatience)
}
