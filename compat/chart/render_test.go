//go:build chart

package chart

import (
	"fmt"
	"os"
	"reflect"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"
)

func TestLint(t *testing.T) {
	t.Parallel()
	for _, chart := range [][]string{ours(), ours(everything...), ours(backedUp...), takeover(), ours(withReplicas...)} {
		run(t, append([]string{"helm", "lint", "--strict"}, chart...)...)
	}
}

func TestBadValuesAreRejected(t *testing.T) {
	t.Parallel()
	for value, reason := range map[string]string{
		"image.repository=":                              "set image.repository",
		"startupProbe=null":                              "startupProbe",
		"service.loadBalancerIP=10.0.0.1":                "service.type=LoadBalancer",
		"auth=null":                                      "auth",
		"fullnameOverride=1st":                           "not valid for a service",
		"tls.client.existingSecret=s":                    "set tls.client.enabled",
		"tls.certManager.issuerRef.name=ca":              "TLS is off",
		"persistence.enabled=false,replicaCount=2":       "two members",
		"readReplicas.count=10":                          "readReplicas",
		"readReplicas.count=1,persistence.enabled=false": "set persistence.enabled",
		"replicaCount=0":                                 "replicaCount",
		"replicaCount=10":                                "replicaCount",
		"tls.peer.enabled=true,auth.existingSecret=s":    "set tls.client.enabled",
		"image.repository=host:5000/quorate:1":           "image.tag",
		"extraArgs={--force-new-cluster}":                "its own cluster",
		"extraEnvVars[0].name=ETCD_FORCE_NEW_CLUSTER":    "its own cluster",
		"extraArgs={--config-file,/file}":                "ignore the chart's flags",
		"extraEnvVars[0].name=ETCD_DATA_DIR":             "ETCD_DATA_DIR and the same flag",
		"extraArgs={--initial-cluster=a}":                "ETCD_INITIAL_CLUSTER and the same flag",
		"auth.existingSecret=s":                          "tls.peer.protectedOtherwise",
		"tls.client.enabled=true":                        "tls.peer.protectedOtherwise",
		"auth.existingSecret=s,tls.peer.enabled=true,tls.peer.selfSigned=true": "tls.peer.protectedOtherwise",
		"service.type=LoadBalancer":      "service.protectedOtherwise",
		"service.externalIPs={10.0.0.1}": "service.protectedOtherwise",
		"service.type=NodePort,tls.client.enabled=true,tls.client.requireCertificate=false": "service.protectedOtherwise",
		"auth.token.type=jwt,auth.token.ttl=1d":                                             "auth.token.ttl",
		"auth.token.signMethod=rs256":                                                       "signMethod",
		"extraArgs={--peer-cert-allowed-cn=a}":                                              "checks no certificates",
		"service.type=NodePort,extraArgs={--trusted-ca-file=/ca}":                           "service.protectedOtherwise",
		"clusterDomain=a b":                                                                 "clusterDomain",
		"persistence.accessModes={ReadOnlyMany}":                                            "accessModes",
		"restore.from=/f,restore.id=a,restore.at=2026-02-30T00:00:00Z":                      "restore.at",
		"restore.from=/f,restore.id=a,restore.revision=99999999999999999999":                "revision",
		"auth.rbac.create=true":                                                             "rbac",
		"fullnameOverride=" + strings.Repeat("n", 53):                                       "52 characters",
	} {
		_, err := output(append([]string{"helm", "template", releaseName}, ours(value)...)...)
		// The first line of the error repeats the command.
		if _, message, _ := strings.Cut(fmt.Sprint(err), "\n"); !strings.Contains(message, reason) {
			t.Errorf("%s: got %v, want an error about %s", value, err, reason)
		}
	}
}

func TestSimilarValuesAreAccepted(t *testing.T) {
	t.Parallel()
	render(t, ours("image.repository=host:5000/quorate", "extraArgs={--log-level,warn}",
		"extraEnvVars[0].name=ETCD_QUOTA_BACKEND_BYTES"))
	for _, values := range []string{
		"tls.client.enabled=true,tls.client.requireCertificate=false",
		"service.type=NodePort,tls.client.enabled=true,tls.peer.enabled=true,extraArgs={--peer-cert-allowed-cn=a}",
		"service.type=LoadBalancer,auth.existingSecret=s,tls.peer.protectedOtherwise=true",
		"service.type=LoadBalancer,service.protectedOtherwise=true",
		"auth.token.type=jwt,auth.token.ttl=1h30m,auth.token.signMethod=EdDSA",
		"restore.from=/f,restore.id=a,restore.at=2026-02-28T00:00:00.5+01:00,restore.bumpRevision=1000000000",
	} {
		if service := render(t, ours(values)).named("Service", "kv-quorate"); strings.Contains(asYAML(t, service), "protected") {
			t.Errorf("%s: the service has a field that Kubernetes does not know", values)
		}
	}
}

func TestVersionIsTheWorkspaceVersion(t *testing.T) {
	t.Parallel()
	var chart struct{ Version, AppVersion string }
	text, err := os.ReadFile(chartPath + "/Chart.yaml")
	must(t, err)
	must(t, yaml.Unmarshal(text, &chart))
	cargo, err := os.ReadFile("../../Cargo.toml")
	must(t, err)
	line := fmt.Sprintf("[workspace.package]\nversion = %q\n", chart.Version)
	if chart.AppVersion != chart.Version || !strings.Contains(string(cargo), line) {
		t.Errorf("Chart.yaml has %+v; set both to the version in Cargo.toml", chart)
	}
}

func TestRulesEqualTheTestedAlerts(t *testing.T) {
	t.Parallel()
	var want any
	text, err := os.ReadFile("../../deploy/prometheus/alerts.yaml")
	must(t, err)
	must(t, yaml.Unmarshal(text, &want))
	rule := render(t, ours(everything...)).all("PrometheusRule")[0]
	if !reflect.DeepEqual(rule.whole["spec"], want) {
		t.Error("the rules differ; copy deploy/prometheus/alerts.yaml to deploy/helm/quorate/files/")
	}
}

func TestServicesDoNotSelectJobs(t *testing.T) {
	t.Parallel()
	objects := render(t, ours(everything...))
	for _, service := range objects.all("Service") {
		for _, owner := range append(objects.all("Job"), objects.all("StatefulSet")...) {
			if got := service.selects(owner.Spec.Template.Metadata.Labels); got != (owner.Kind == "StatefulSet") {
				t.Errorf("%s selects the pods of %s: %v", service.Metadata.Name, owner.Metadata.Name, got)
			}
		}
	}
}

func TestHelmTestUsesTheServiceAndIsNotPartOfIt(t *testing.T) {
	t.Parallel()
	objects := render(t, ours(append([]string{"service.port=12379"}, everything...)...))
	pod := objects.named("Pod", "kv-quorate-test")
	for _, part := range []string{"helm.sh/hook: test", "https://kv-quorate.team.svc.cluster.local:12379", "--password-file"} {
		if !strings.Contains(asYAML(t, pod), part) {
			t.Errorf("the pod lacks %q", part)
		}
	}
	for _, service := range objects.all("Service") {
		if service.selects(pod.Metadata.Labels) {
			t.Errorf("%s selects the pod", service.Metadata.Name)
		}
	}
}

func TestJobsHaveADeadline(t *testing.T) {
	t.Parallel()
	for _, job := range render(t, ours(append(passwordOnly, "jobs.wait=1m30s")...)).all("Job") {
		if got := job.Spec.ActiveDeadlineSeconds; got != 90+45 {
			t.Errorf("the deadline of %s is %d s", job.Metadata.Name, got)
		}
	}
}

func TestJobsHaveLabelsForNetworkPolicies(t *testing.T) {
	t.Parallel()
	for _, job := range render(t, takeover(append(passwordOnly, "jobs.podLabels.a=b")...)).all("Job") {
		if labels := job.Spec.Template.Metadata.Labels; labels["kv-etcd-client"] != "true" || labels["a"] != "b" {
			t.Errorf("the pod of %s has the labels %v", job.Metadata.Name, labels)
		}
	}
}

func TestRollbackTurnsAuthenticationOn(t *testing.T) {
	t.Parallel()
	job := render(t, ours(passwordOnly...)).named("Job", "kv-quorate-auth")
	if hooks := job.Metadata.Annotations["helm.sh/hook"]; !strings.Contains(hooks, "post-rollback") {
		t.Errorf("the job runs at %q", hooks)
	}
}
