//go:build kubelet

package kubelet

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/checker"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/page"
)

const (
	helmPage = "tasks/helm.md"
	// repositoryValue replaces REGISTRY/quorate in the page's commands.
	repositoryValue = registry + "/quorate,resources.requests.cpu=" + cpuRequest
)

// TestChart follows docs/tasks/helm.md. Each scenario has its own release, named kv, in its own namespace.
// The scenarios keep two cores busy, so kubeadm's tests wait for them.
func TestChart(t *testing.T) {
	c := newCluster(t)
	for name, scenario := range map[string]func(*release){
		"scaling": scaleUpAndDown, "failures": surviveFailures, "upgrade": c.upgradeLastRelease, "subchart": runAsSubchart,
		"backup": restoreFromBackup, "rescue": restoreFromSurvivor,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			scenario(&release{namespace: c.newNamespace(t)})
		})
	}
}

// A release is the installed chart with its checking client.
type release struct {
	namespace
	client client
	last   checker.Report
}

func (r *release) install() {
	requireText(r.t, r.follow(helmPage, "etcdctl cluster status", "REGISTRY/quorate", repositoryValue), "kv-quorate-2")
	r.client = r.startClient("http")
	r.check("the installation", 3, 0)
}

func (r *release) installWithTLS(placeholders ...string) {
	r.issueCertificate()
	r.follow(helmPage, "existingSecret=kv-tls", append(placeholders, "REGISTRY/quorate", repositoryValue)...)
	r.client = r.startClient("https")
	r.check("the installation", 3, 0)
}

// check also requires that exactly the named pods have become other members.
func (r *release) check(after string, voters, learners int, replaced ...string) {
	r.t.Helper()
	before := r.last.Voters
	r.last = r.client.check(after, voters, learners)
	for name, id := range r.last.Voters {
		if old, existed := before[name]; existed && (id != old) != slices.Contains(replaced, name) {
			r.t.Fatalf("after %s, the member IDs went from %x to %x", after, before, r.last.Voters)
		}
	}
}

func (r *release) helmTest() {
	r.t.Helper()
	requireText(r.t, r.follow(helmPage, "helm test kv"), "Succeeded", "Healthy voters")
}

// enableAuthentication also checks that the members then reject a client without a password.
func (r *release) enableAuthentication() {
	r.follow(helmPage, "generic kv-root", "FILE", "password")
	r.awaitRollout()
	r.check("turning authentication on", 3, 0)
	_, err := r.try("kubectl exec kv-quorate-0 -- etcdctl get key")
	if !regexp.MustCompile("user name is empty|permission denied").MatchString(fmt.Sprint(err)) {
		r.t.Fatalf("a read without a login returned %v", err)
	}
}

// evictAll evicts the pods as fast as the disruption budget allows.
func (r *release) evictAll() {
	for ordinal := range 3 {
		r.await("the budget allows an eviction", `kubectl create --raw /api/v1/namespaces/%s/pods/kv-quorate-%[2]d/eviction \
			-f - <<<'{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "kv-quorate-%[2]d"}}'`, r.name, ordinal)
	}
	r.await("the last evicted pod is gone",
		`kubectl get pod kv-quorate-2 -o json | jq -e '.metadata.deletionTimestamp == null'`)
	r.awaitRollout()
	r.check("three evictions", 3, 0)
}

func (r *release) loseVolume(pod string) {
	r.run("kubectl delete pvc data-%[1]s --wait=false; kubectl delete pod %[1]s", pod)
	r.check("the loss of a volume", 3, 0, pod)
	r.awaitRollout()
}

func scaleUpAndDown(r *release) {
	r.install()
	r.helmTest()
	r.follow(helmPage, "replicaCount=5")
	r.awaitRollout()
	r.check("scaling to 5", 5, 0)

	shrink := strings.TrimSpace(page.Code(r.t, helmPage, "replicaCount=5", "=5", "=3"))
	_, refusal := r.try("%s", shrink)
	confirmation := regexp.MustCompile(`--set skipCheck\.shrink=\d+`).FindString(fmt.Sprint(refusal))
	if confirmation == "" {
		r.t.Fatalf("the first attempt to scale down returned %v", refusal)
	}
	r.run("%s %s", shrink, confirmation)
	r.awaitRollout()
	r.check("scaling to 3", 3, 0)

	r.run("kubectl delete pvc data-kv-quorate-{3,4} --timeout=%s", patience)
	r.follow(helmPage, "replicaCount=5")
	r.check("scaling to 5 again", 5, 0)
	r.run("helm rollback kv --wait")
	r.check("a rollback to 3", 3, 0)

	r.follow(helmPage, "readReplicas.count=2")
	r.awaitRollout()
	r.check("adding read replicas", 3, 2)
	r.helmTest()
}

func surviveFailures(r *release) {
	r.installWithTLS()
	r.helmTest()
	r.enableAuthentication()
	r.helmTest()
	r.evictAll()
	r.loseVolume("kv-quorate-0")
	r.run("kubectl delete pod kv-quorate-{0,1,2}")
	r.check("deleting all pods", 3, 0)
}

// upgradeLastRelease begins with the chart and the binary of the last release, with TLS, a password and a backup.
func (c cluster) upgradeLastRelease(r *release) {
	t := r.t
	binary := expect.ResultOf(harness.ReleasedBinary())(t)
	_, old := versions(t, binary)
	_, current := versions(t, c.programs+"/quorate")
	if old == current {
		t.Fatalf("the last release has the current version, %s, so the upgrade would not change the image", old)
	}
	c.load(t, buildImage(t, registry+"/quorate:"+old, "{}", binary+"=etcdctl"))
	r.run("git -C %q archive --prefix=old/ %s:deploy/helm/quorate | tar -x", repository, harness.ReleasedCommit)
	r.startStore()
	r.run("%s", firstLine(page.Code(t, helmPage, "generic kv-root", "FILE", "password")))
	r.run("%s", firstLine(page.Code(t, helmPage, "generic backup-store", "...", storeKey)))
	r.installWithTLS("deploy/helm/quorate", fmt.Sprintf(
		"old --set 'auth.existingSecret=kv-root,backup.credentialsSecret=backup-store,backup.to=%s'", storeURL))
	r.requireVersion(old)

	chart, _ := artifact(t, "quorate-", ".tgz")
	r.follow(helmPage, "upgrade kv quorate-VERSION.tgz", "quorate-VERSION.tgz", chart)
	r.requireVersion(current)
	r.check("the upgrade from "+old, 3, 0)
	r.awaitBackup(fmt.Sprintf("--user 'root:%s'", rootPassword))
	r.helmTest()
}

func firstLine(text string) string {
	line, _, _ := strings.Cut(text, "\n")
	return line
}

func (r *release) requireVersion(version string) {
	for ordinal := range 3 {
		requireText(r.t, r.run("kubectl exec kv-quorate-%d -- quorate --version", ordinal), "quorate-"+version)
	}
}

// runAsSubchart also shows that the checker and `helm test` can fail.
func runAsSubchart(r *release) {
	r.run("mkdir -p parent/charts; cp -r deploy/helm/quorate parent/charts/")
	r.pipe(`{apiVersion: v2, name: parent, version: 1.0.0, dependencies: [{name: quorate, version: "*"}]}`, "cat >parent/Chart.yaml")
	r.pipe(page.Code(r.t, helmPage, "externalEtcd", "REGISTRY", registry), "cat >parent/values.yaml")
	r.run("helm install kv parent --wait --set quorate.resources.requests.cpu=%s", cpuRequest)
	r.client = r.startClient("http")
	r.check("the installation", 3, 0)
	r.helmTest()

	// Revoking a lease also deletes its key.
	r.run(`lease=$(kubectl exec kv-quorate-0 -- etcdctl lease list | tail -n 1)
		kubectl exec kv-quorate-0 -- etcdctl lease revoke "$lease"`)
	expect.Retry(r.t, patience, pollInterval, "the checker reports the damage", func() error {
		report, err := r.client.report()
		if !expect.ContainsAll(fmt.Sprint(report.Violations), []string{"lost the write", "lost the lease"}) {
			return errors.Join(err, fmt.Errorf("its report is %v", report))
		}
		return nil
	})

	r.run("kubectl scale statefulset kv-quorate --replicas=1; kubectl wait --for=delete pod/kv-quorate-{1,2} --timeout=%s", patience)
	output, err := r.try("%s", page.Code(r.t, helmPage, "helm test kv"))
	if err == nil {
		r.t.Fatalf("helm test passed without a quorum:\n%s", output)
	}
	requireText(r.t, output, "Failed")
}
