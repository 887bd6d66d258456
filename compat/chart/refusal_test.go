//go:build chart && full

package chart

import (
	"fmt"
	"strings"
)

const (
	claimsPath = "/api/v1" + inNamespace + "persistentvolumeclaims"
	podsPath   = "/api/v1" + inNamespace + "pods"
	setsPath   = "/apis/apps/v1" + inNamespace + "statefulsets"
)

// refuses requires that the chart itself stops a deployment, and does not advise deleting anything.
func (s *apiServer) refuses(name string, chart []string, reason string) {
	s.t.Helper()
	_, message, _ := strings.Cut(fmt.Sprint(s.deploy(name, chart)), "\n")
	if !strings.Contains(message, reason) || !strings.Contains(message, "skipCheck") || strings.Contains(message, "delete") {
		s.t.Errorf("%v: got %q, want a refusal about %q", chart, message, reason)
	}
}

// createPod creates the pod of a member, with the labels of the chart's selector except for a different component.
func (s *apiServer) createPod(release string, ordinal int, component string) {
	must(s.t, s.send("POST", podsPath, fmt.Sprintf(`{"metadata": {"name": "%[1]s-quorate-%[2]d", "labels": {
		"app.kubernetes.io/name": "quorate", "app.kubernetes.io/instance": %[1]q, "app.kubernetes.io/component": %[3]q}},
		"spec": {"securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
		"containers": [{"name": "c", "image": "i",
		"securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}}}]}}`,
		release, ordinal, component)))
}

func (s *apiServer) createClaim(name string) {
	must(s.t, s.send("POST", claimsPath, `{"metadata": {"name": "`+name+`"},
		"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}`))
}

func (s *apiServer) checkReadReplicas() {
	for _, step := range []struct {
		count   int
		shrinks bool
	}{{0, false}, {2, false}, {1, true}} {
		must(s.t, s.deploy("read", ours(fmt.Sprint("readReplicas.count=", step.count))))
		if step.count > 0 && s.runsShrinkJob("read") != step.shrinks {
			s.t.Errorf("the upgrade to %d read replicas runs the shrink job: %v", step.count, !step.shrinks)
		}
	}
	s.createClaim("data-read-quorate-replica-1")
	s.refuses("read", ours("readReplicas.count=2"), "may hold a removed replica")
}

func (s *apiServer) checkOldClaims() {
	const claim = "data-again-quorate-4"
	s.createClaim(claim)
	s.refuses("again", ours(), "skip this check if that cluster was scaled down to 3")
	must(s.t, s.deploy("again", append(ours("persistence.enabled=false"), "--dry-run=server")))
	must(s.t, s.deploy("again", ours("skipCheck.claims=1")))
	s.refuses("again", ours("skipCheck.claims=1", "replicaCount=5"), claim)
	must(s.t, s.send("DELETE", claimsPath+"/"+claim, nil))
	must(s.t, s.deploy("again", ours("replicaCount=5")))
}

// checkStaleJobs runs upgrades with their hooks. Each times out, because no controller completes a job.
func (s *apiServer) checkStaleJobs() {
	must(s.t, s.deploy("stale", ours("replicaCount=5")))
	for _, replicas := range []int{3, 5} {
		chart := ours(fmt.Sprint("replicaCount=", replicas), "skipCheck.shrink=2")
		_, err := s.helm(append([]string{"upgrade", "--timeout=3s", "stale"}, chart...)...)
		job := run(s.t, packaged+"/etcdctl", "get", "/registry/jobs/"+namespace+"/stale-quorate-shrink")
		// Only a job that removes members names the last possible pod.
		if removes := strings.Contains(job, "stale-quorate-8."); job == "" || removes != (replicas == 3) {
			s.t.Errorf("the upgrade to %d members returned %v, and left the job %q", replicas, err, job)
		}
	}
}

func (s *apiServer) checkImmutableFields() {
	// Kubernetes stores this size as 1536Mi.
	for range 2 {
		must(s.t, s.deploy("fixed", ours("persistence.size=1.5Gi")))
	}
	for value, reason := range map[string]string{
		"persistence.size=2Gi":                             "persistence.size",
		"persistence.enabled=false":                        "persistence.enabled",
		"persistence.storageClass=-":                       "persistence.storageClass",
		"nameOverride=etcd,fullnameOverride=fixed-quorate": "selector",
		"nameOverride=etcd":                                "from fixed-quorate to fixed-etcd",
		"fullnameOverride=other,jobs.shrink=false":         "from fixed-quorate to other",
		"tls.peer.enabled=true":                            "peer URL",
	} {
		s.refuses("fixed", ours("persistence.size=1.5Gi", "replicaCount=1", value), reason)
	}
	must(s.t, s.send("DELETE", setsPath+"/fixed-quorate", nil))
	must(s.t, s.deploy("fixed", ours("persistence.size=2Gi")))
	s.createPod("fixed", 0, "other")
	s.refuses("fixed", ours("persistence.size=2Gi"), "app.kubernetes.io/component=etcd")
}

func (s *apiServer) checkQuorum() {
	setReady := func(statuses ...string) {
		for ordinal, status := range statuses {
			name := fmt.Sprint("rolled-quorate-", ordinal)
			_ = s.send("DELETE", podsPath+"/"+name, nil) // The pod does not exist the first time.
			s.createPod("rolled", ordinal, "etcd")
			must(s.t, s.send("PUT", podsPath+"/"+name+"/status", fmt.Sprintf(`{"metadata": {"name": %q, "labels": {
				"app.kubernetes.io/name": "quorate", "app.kubernetes.io/instance": "rolled",
				"app.kubernetes.io/component": "etcd"}},
				"status": {"conditions": [{"type": "Ready", "status": %q}]}}`, name, status)))
		}
	}
	must(s.t, s.deploy("rolled", ours()))
	setReady("False", "True", "True")
	must(s.t, s.deploy("rolled", ours("service.port=1")))
	s.refuses("rolled", ours("image.tag=new"), "repair rolled-quorate-0")
	must(s.t, s.deploy("rolled", ours("image.tag=new", "skipCheck.quorum=3")))
	setReady("True", "True", "False")
	must(s.t, s.deploy("rolled", ours("image.tag=repaired")))

	// Replacing the StatefulSet for larger volumes restarts no pod, unless the template changes too.
	setReady("False", "True", "True")
	must(s.t, s.send("DELETE", setsPath+"/rolled-quorate", nil))
	s.refuses("rolled", ours("image.tag=new", "persistence.size=16Gi"), "repair rolled-quorate-0")
	s.refuses("rolled", ours("nameOverride=other"), "from rolled-quorate to rolled-other")
	must(s.t, s.deploy("rolled", ours("image.tag=repaired", "persistence.size=16Gi")))
}

// checkConflicts scales as kubectl does. It needs Helm 4, which uses server-side apply.
func (s *apiServer) checkConflicts() {
	must(s.t, s.deploy("edited", ours()))
	for _, replicas := range []int{2, 3} {
		must(s.t, s.send("PUT", setsPath+"/edited-quorate/scale?fieldManager=kubectl",
			fmt.Sprintf(`{"metadata": {"name": "edited-quorate"}, "spec": {"replicas": %d}}`, replicas)))
	}
	s.refuses("edited", ours("replicaCount=1", "skipCheck.shrink=2"), "--force-conflicts")
	must(s.t, s.deploy("edited", ours()))
	s.refuses("edited", ours("replicaCount=1", "skipCheck.shrink=3"), "kubectl changed")
	confirmed := ours("replicaCount=1", "skipCheck.shrink=3", "skipCheck.conflicts=3")
	must(s.t, s.deploy("edited", append(confirmed, "--force-conflicts")))
}

func (s *apiServer) checkRestartIsNoConflict() {
	annotate := func(key string) {
		must(s.t, s.send("PATCH", setsPath+"/restarted-quorate?fieldManager=kubectl-rollout",
			`{"spec": {"template": {"metadata": {"annotations": {"`+key+`": "now"}}}}}`))
	}
	must(s.t, s.deploy("restarted", ours("podAnnotations.a=b")))
	annotate("kubectl.kubernetes.io/restartedAt")
	must(s.t, s.deploy("restarted", ours("podAnnotations.a=b", "replicaCount=2", "skipCheck.shrink=2")))
	annotate("a")
	s.refuses("restarted", ours("podAnnotations.a=b", "replicaCount=1", "skipCheck.shrink=3"), "kubectl-rollout changed")
}

// checkEditedTemplate applies on the client's side, as Helm 3 does, where Helm undoes changes without a conflict.
func (s *apiServer) checkEditedTemplate() {
	clientSide := func(values ...string) []string { return append(ours(values...), "--server-side=false") }
	must(s.t, s.deploy("patched", clientSide()))
	must(s.t, s.deploy("patched", clientSide("replicaCount=2", "skipCheck.shrink=2")))
	must(s.t, s.send("PATCH", setsPath+"/patched-quorate?fieldManager=kubectl-edit",
		`{"spec": {"template": {"spec": {"terminationGracePeriodSeconds": 1}}}}`))
	s.refuses("patched", clientSide("replicaCount=1", "skipCheck.shrink=3"), "kubectl-edit changed the pod template")
	must(s.t, s.deploy("patched", clientSide("replicaCount=2")))
	must(s.t, s.deploy("patched", clientSide("replicaCount=1", "skipCheck.shrink=4")))

	must(s.t, s.deploy("reduced", ours("nodeSelector.a=b")))
	must(s.t, s.send("PATCH", setsPath+"/reduced-quorate", `{"spec": {"template": {"spec": {"nodeSelector": null}}}}`))
	s.refuses("reduced", reusing("replicaCount=1,skipCheck.shrink=2"), "another tool changed the pod template")
	// What Kubernetes itself leaves out of a template is no change.
	must(s.t, s.deploy("complete", ours(everything...)))
	must(s.t, s.deploy("complete", reusing("replicaCount=1,skipCheck.shrink=2")))
}

// checkUnusualTakeover covers data in another directory, a missing cluster, and more pods than replicaCount.
func (s *apiServer) checkUnusualTakeover() {
	must(s.t, s.deploy("odd", []string{"testdata/bitnami-layout", "--set", "dataDir=/bitnami/etcd/db"}))
	s.refuses("odd", takeover(), "the old data is in /bitnami/etcd/db")
	must(s.t, s.send("POST", "/api/v1"+inNamespace+"configmaps", `{"metadata": {"name": "odd-etcd-members"},
		"data": {"count": "3", "initial-cluster": ""}}`)) // as a failed takeover leaves it
	s.refuses("odd", takeover(), "the old data is in")
	must(s.t, s.send("DELETE", setsPath+"/odd-etcd", nil))
	must(s.t, s.send("DELETE", "/api/v1"+inNamespace+"services/odd-etcd-headless", nil))
	s.refuses("odd", takeover(), "no cluster odd-etcd to take over")
	s.createPod("odd", 4, "etcd")
	s.fails("odd", ours(), "from 5 to 3")
}

// reusing returns Helm's arguments for an upgrade that changes only these values.
func reusing(values string) []string { return []string{chartPath, "--reuse-values", "--set", values} }

// fails requires an error that no value can override.
func (s *apiServer) fails(name string, chart []string, reason string) {
	s.t.Helper()
	if _, message, _ := strings.Cut(fmt.Sprint(s.deploy(name, chart)), "\n"); !strings.Contains(message, reason) {
		s.t.Errorf("%v: got %q, want an error about %q", chart, message, reason)
	}
}

func (s *apiServer) checkShrink() {
	must(s.t, s.deploy("grown", ours("replicaCount=1")))
	// No pod becomes ready, so Helm applies the new size but then forgets the value.
	s.fails("grown", append(reusing("replicaCount=3"), "--wait", "--timeout=2s"), "deadline exceeded")
	s.refuses("grown", reusing("service.port=1"), "from 3 to 1")
	s.refuses("grown", reusing("jobs.shrink=false"), "can cost the quorum")
	s.fails("grown", reusing("replicaCount=2,skipCheck.shrink=3,resources.limits.memory=128Mi"), "separate upgrade")
	must(s.t, s.deploy("grown", reusing("replicaCount=2,skipCheck.shrink=3")))
	s.refuses("grown", reusing("replicaCount=1"), "skipCheck.shrink=4")
}

func (s *apiServer) checkSecurity() {
	must(s.t, s.deploy("guarded", ours("tls.peer.enabled=true")))
	must(s.t, s.deploy("guarded", ours(secure...)))
	s.fails("guarded", []string{chartPath, "--set", "replicaCount=4"}, "--reuse-values")
	s.refuses("guarded", ours("tls.peer.enabled=true"), "drop client TLS")
	for value, reason := range map[string]string{
		"tls.client.requireCertificate=false":                       "drop client certificate checks",
		"tls.peer.selfSigned=true,tls.peer.protectedOtherwise=true": "drop peer certificate checks",
		"auth.existingSecret=":                                      "drop the root password",
	} {
		s.refuses("guarded", reusing(value), reason)
	}
	must(s.t, s.deploy("guarded", reusing("auth.existingSecret=,skipCheck.security=3")))
}

func (s *apiServer) checkTakeover() {
	must(s.t, s.deploy("taken", []string{"testdata/bitnami-layout", "--set", "secure=true"}))
	const matching = "tls.peer.enabled=true,tls.peer.selfSigned=true,auth.existingSecret=taken-etcd," +
		"tls.client.enabled=true,tls.client.requireCertificate=false,tls.peer.protectedOtherwise=true"
	for value, reason := range map[string]string{
		"tls.peer.enabled=false,tls.peer.selfSigned=false": "peer URL",
		"clusterDomain=other":                              "peer URL",
		"tls.client.enabled=false":                         "drop client TLS",
		"tls.client.requireCertificate=true":               "add client certificate checks",
		"auth.existingSecret=":                             "only if authentication is on",
		"replicaCount=3":                                   "Secret taken-etcd",
	} {
		s.refuses("taken", takeover(matching, value), reason)
	}
	const secret = "/api/v1" + inNamespace + "secrets/taken-etcd"
	must(s.t, s.send("PATCH", secret, `{"metadata": {"annotations": {"helm.sh/resource-policy": "keep"}}}`))
	s.fails("taken", takeover(matching, "replicaCount=1"), "from 3 to 1")
	must(s.t, s.deploy("taken", takeover(matching)))
	must(s.t, s.send("GET", secret, nil))
}

func (s *apiServer) checkTokensAndPreStop() {
	old := func(value string) { must(s.t, s.deploy("hooked", []string{"testdata/bitnami-layout", "--set", value})) }
	old("preStop=true")
	s.refuses("hooked", takeover(), "removeMemberOnContainerTermination=false")
	old("preStop=false")
	// This pod is left from before the hook was turned off.
	must(s.t, s.send("POST", podsPath, `{"metadata": {"name": "hooked-etcd-1"},
		"spec": {"securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
		"containers": [{"name": "etcd", "image": "i", "lifecycle": {"preStop": {"exec": {"command": ["prestop.sh"]}}},
		"securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}}}]}}`))
	s.refuses("hooked", takeover(), "preStop hook")
	must(s.t, s.send("DELETE", podsPath+"/hooked-etcd-1", nil))
	s.refuses("hooked", takeover("auth.token.type=jwt"), "add signed tokens")
	old("jwt=true")
	s.refuses("hooked", takeover(), "drop signed tokens")
	must(s.t, s.deploy("hooked", append(takeover("extraArgs={--auth-token,jwt}"), "--dry-run=server")))
	must(s.t, s.deploy("hooked", takeover("auth.token.type=jwt")))
	s.refuses("hooked", takeover(), "drop signed tokens")
}

func (s *apiServer) checkExposedTakeover() {
	must(s.t, s.deploy("open", []string{"testdata/bitnami-layout", "--set", "exposed=true"}))
	s.refuses("open", takeover(), "podManagementPolicy cannot change from \"OrderedReady\" to \"Parallel\"; no value")
	s.refuses("open", takeover("skipCheck.immutable=2"), "drop ETCD_CIPHER_SUITES")
	must(s.t, s.send("DELETE", setsPath+"/open-etcd", nil))
	s.refuses("open", takeover(), "service.type")
	const balancer = "service.type=LoadBalancer,service.protectedOtherwise=true"
	s.refuses("open", takeover(balancer), `service.loadBalancerSourceRanges (now ["10.0.0.0/8"])`)
	const ranges = balancer + ",service.loadBalancerSourceRanges={10.0.0.0/8}"
	s.refuses("open", takeover(ranges), "scheme in service.annotations")
	matching := takeover(ranges, "service.annotations.scheme=internal")
	s.refuses("open", matching, "NetworkPolicy open-etcd")
	const policy = "/apis/networking.k8s.io/v1" + inNamespace + "networkpolicies/open-etcd"
	must(s.t, s.send("PATCH", policy, `{"metadata": {"annotations": {"helm.sh/resource-policy": "keep"}}}`))
	must(s.t, s.deploy("open", matching))
	must(s.t, s.send("GET", policy, nil))
	s.refuses("open", takeover(balancer), "service.loadBalancerSourceRanges")
}

func (s *apiServer) checkUnfinishedRollout() {
	must(s.t, s.deploy("stuck", ours()))
	s.createPod("stuck", 0, "etcd")
	must(s.t, s.send("PATCH", podsPath+"/stuck-quorate-0", `{"metadata": {"labels": {"controller-revision-hash": "a"}}}`))
	rollOut := func(revision string) {
		must(s.t, s.send("PATCH", setsPath+"/stuck-quorate/status", `{"status": {"updateRevision": "`+revision+`"}}`))
	}
	rollOut("b")
	s.fails("stuck", ours("replicaCount=1", "skipCheck.shrink=2"), "would then replace stuck-quorate-0")
	rollOut("a")
	must(s.t, s.deploy("stuck", ours("replicaCount=1", "skipCheck.shrink=2")))
}

func (s *apiServer) checkSelfSignedPeers() {
	must(s.t, s.deploy("signed", ours("tls.peer.enabled=true", "tls.peer.selfSigned=true")))
	s.refuses("signed", reusing("tls.peer.selfSigned=false"), "cannot finish")
	must(s.t, s.deploy("signed", reusing("tls.peer.selfSigned=false,skipCheck.security=2")))
	s.refuses("signed", reusing("tls.peer.selfSigned=true"), "to undo an upgrade")
}

// checkNewDependency adds the chart to a release that has no members yet.
func (s *apiServer) checkNewDependency() {
	parent := parentChart(s.t)
	must(s.t, s.deploy("parent", []string{parent, "--set", "etcd.enabled=false"}))
	must(s.t, s.deploy("parent", []string{parent, "--reset-values"}))
	must(s.t, s.deploy("parent", []string{parent, "--set", "global.imageRegistry=mirror.example"}))
	s.refuses("parent", []string{parent, "--set", "etcd.auth.existingSecret="}, "--set etcd.skipCheck.security=4")
	if s.runsShrinkJob("parent") {
		s.t.Error("the shrink job would wait for pods that do not exist")
	}
}

// checkRestore skips and repeats the steps of docs/tasks/recovery.md.
func (s *apiServer) checkRestore() {
	const restore = "restore.from=s3://bucket/kv,restore.id=monday"
	must(s.t, s.deploy("lost", ours()))
	s.fails("lost", reusing("restore.from=s3://bucket/kv"), "needs restore.id")
	s.refuses("lost", reusing("restore.id=monday"), "would leave their data")
	s.fails("lost", reusing(restore), "all members must stop")
	must(s.t, s.send("PATCH", "/apis/apps/v1/namespaces/"+namespace+"/statefulsets/lost-quorate", `{"spec": {"replicas": 0}}`))
	must(s.t, s.deploy("lost", append(reusing(restore), "--force-conflicts")))
	must(s.t, s.deploy("lost", reusing(restore)))
	s.fails("lost", reusing("restore.from=,restore.timeline=ab"), "would apply to the next restore")
	must(s.t, s.deploy("lost", reusing("restore.from=")))
	s.refuses("lost", reusing(restore), "choose a new restore.id")
	s.refuses("lost", append(ours(), "--reset-values"), "would leave their data")

	s.createClaim("data-lost-quorate-1")
	_, err := s.helm("uninstall", "lost")
	must(s.t, err)
	s.refuses("lost", ours(), "would leave their data in /data/restored-monday")
	must(s.t, s.deploy("lost", ours("restore.id=monday")))
	must(s.t, s.send("PATCH", setsPath+"/lost-quorate", `{"spec": {"replicas": 0}}`))
	must(s.t, s.deploy("lost", append(ours("restore.from=/file,restore.id=friday"), "--force-conflicts")))
	objects, err := s.helm("get", "manifest", "lost")
	must(s.t, err)
	if !strings.Contains(objects, "restored-monday: --a-restore-has") || strings.Contains(objects, "restored-friday:") {
		s.t.Errorf("the record must name the first restore as replaced, and not the second:\n%s", objects)
	}
}

func (s *apiServer) checkScheduledSnapshots() {
	must(s.t, s.deploy("saved", []string{"testdata/bitnami-layout", "--set", "snapshots=true"}))
	s.refuses("saved", takeover(), "stop the scheduled snapshots")
	s.refuses("saved", takeover("backup.to=s3://bucket"), "PersistentVolumeClaim saved-etcd-snapshotter")
	const claim = claimsPath + "/saved-etcd-snapshotter"
	must(s.t, s.send("PATCH", claim, `{"metadata": {"annotations": {"helm.sh/resource-policy": "keep"}}}`))
	must(s.t, s.deploy("saved", takeover("backup.to=s3://bucket")))
	must(s.t, s.send("GET", claim, nil))
}
