//go:build chart && full

package chart

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const (
	apiURL   = "https://localhost:6443"
	apiToken = "test-token"
	// inNamespace is the part of an object's path between its API version and its resource.
	inNamespace = "/namespaces/" + namespace + "/"
)

// apiServer is a real kube-apiserver that stores its data in the packaged Quorate. No controller runs beside it.
type apiServer struct {
	t         *testing.T
	directory string
	client    *http.Client
}

func startAPIServer(t *testing.T) *apiServer {
	ca, roots := newAuthority(t), x509.NewCertPool()
	roots.AddCert(ca.certificate)
	s := &apiServer{t, t.TempDir(), &http.Client{
		Timeout: patience, Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}},
	}}
	for name, content := range ca.issue(t, []string{"localhost"}, []string{"server auth"}) {
		write(t, s.path(name), content)
	}
	write(t, s.path("tokens"), []byte(apiToken+",admin,admin,system:masters\n"))
	write(t, s.path("kubeconfig"), fmt.Appendf(nil, `{"apiVersion": "v1", "kind": "Config", "current-context": "c",
		"clusters": [{"name": "c", "cluster": {"server": %q, "certificate-authority": "ca.crt"}}],
		"users": [{"name": "u", "user": {"token": %q}}],
		"contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}]}`, apiURL, apiToken))
	must(t, os.Chmod(s.path("kubeconfig"), 0o600))

	s.start(packaged+"/etcd", "--data-dir", s.path("data"))
	s.start("kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", "--bind-address=127.0.0.1",
		"--advertise-address=10.77.0.1", "--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.96.0.0/24",
		"--tls-cert-file", s.path("tls.crt"), "--tls-private-key-file", s.path("tls.key"),
		"--token-auth-file", s.path("tokens"), "--service-account-issuer="+apiURL,
		"--service-account-key-file", s.path("tls.crt"), "--service-account-signing-key-file", s.path("tls.key"),
		"--disable-admission-plugins=ServiceAccount,StorageObjectInUseProtection")
	eventually(t, "kube-apiserver is ready", func() error { return s.send("GET", "/readyz", nil) })
	return s
}

func (s *apiServer) path(name string) string { return filepath.Join(s.directory, name) }

func (s *apiServer) start(program string, args ...string) {
	var log bytes.Buffer
	command := exec.Command(program, args...)
	command.Stdout, command.Stderr = &log, &log
	must(s.t, command.Start())
	s.t.Cleanup(func() {
		_ = command.Process.Kill()
		_ = command.Wait()
		if lines := strings.Split(log.String(), "\n"); s.t.Failed() {
			s.t.Logf("the log of %s ends:\n%s", program, strings.Join(lines[max(0, len(lines)-logLinesShown):], "\n"))
		}
	})
}

// send makes a request. A body that is a string is already JSON.
func (s *apiServer) send(method, path string, body any) error {
	text, isText := body.(string)
	if !isText && body != nil {
		encoded, err := json.Marshal(body)
		must(s.t, err)
		text = string(encoded)
	}
	request, err := http.NewRequest(method, apiURL+path, strings.NewReader(text))
	must(s.t, err)
	request.Header = http.Header{"Authorization": {"Bearer " + apiToken}, "Content-Type": {"application/json"}}
	if method == "PATCH" {
		request.Header.Set("Content-Type", "application/merge-patch+json")
	}
	response, err := s.client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if answer, _ := io.ReadAll(response.Body); response.StatusCode >= 300 {
		return fmt.Errorf("%s %s: %s", method, path, answer)
	}
	return nil
}

func (s *apiServer) helm(words ...string) (string, error) {
	return output(slices.Concat([]string{"helm", "--kubeconfig", s.path("kubeconfig"), "-n", namespace}, words)...)
}

// deploy installs or upgrades a release. Hooks are left out, because no controller would run their jobs.
func (s *apiServer) deploy(name string, chart []string) error {
	_, err := s.helm(append([]string{"upgrade", "--install", "--no-hooks", name}, chart...)...)
	return err
}

// define creates a custom resource without a schema, so only the metadata of its objects is validated.
func (s *apiServer) define(group, kind string) {
	plural := strings.ToLower(kind) + "s"
	must(s.t, s.send("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", fmt.Sprintf(
		`{"metadata": {"name": "%[1]s.%[2]s"}, "spec": {"group": %[2]q, "scope": "Namespaced",
		"names": {"plural": %[1]q, "kind": %[3]q}, "versions": [{"name": "v1", "served": true, "storage": true,
		"schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}}]}}`,
		plural, group, kind)))
	eventually(s.t, kind+" is served", func() error { return s.send("GET", "/apis/"+group+"/v1/"+plural, nil) })
}

// checkWorkloads requires that the jobs are valid, and that all pods meet the "restricted" security standard.
func (s *apiServer) checkWorkloads(objects manifest) {
	const dryRun = "?dryRun=All&fieldValidation=Strict"
	for _, job := range objects.all("Job") {
		must(s.t, s.send("POST", "/apis/batch/v1"+inNamespace+"jobs"+dryRun, job.whole))
	}
	for _, owner := range append(objects.all("Job"), objects.all("StatefulSet")...) {
		spec := owner.whole["spec"].(map[string]any)["template"].(map[string]any)["spec"].(map[string]any)
		for _, claim := range owner.Spec.VolumeClaimTemplates {
			spec["volumes"] = append(spec["volumes"].([]any), map[string]any{"name": claim.Metadata.Name})
		}
		pod := map[string]any{"metadata": map[string]any{"name": "pod"}, "spec": spec}
		must(s.t, s.send("POST", "/api/v1"+inNamespace+"pods"+dryRun, pod))
	}
}

// runsShrinkJob reports whether the latest upgrade of a release has a hook that removes members.
func (s *apiServer) runsShrinkJob(release string) bool {
	hooks, err := s.helm("get", "hooks", release)
	must(s.t, err)
	return strings.Contains(hooks, "pre-upgrade,pre-rollback")
}

// checkScaling checks the decisions for which the chart looks at the installed release.
func (s *apiServer) checkScaling() {
	t := s.t
	shrinks := func(replicas int) bool {
		must(t, s.deploy("scaled", ours(fmt.Sprint("replicaCount=", replicas), "skipCheck.shrink=4")))
		return s.runsShrinkJob("scaled")
	}
	shrinks(3)
	if got := []bool{shrinks(3), shrinks(5), shrinks(3)}; !slices.Equal(got, []bool{false, false, true}) {
		t.Errorf("the upgrades from 3 to 3, 5 and 3 members run the shrink job: %v", got)
	}
}

func TestAPIServerAcceptsTheChart(t *testing.T) {
	s := startAPIServer(t)
	must(t, s.send("POST", "/api/v1/namespaces", `{"metadata": {"name": "`+namespace+`",
		"labels": {"pod-security.kubernetes.io/enforce": "restricted"}}}`))
	s.define("monitoring.coreos.com", "ServiceMonitor")
	s.define("monitoring.coreos.com", "PrometheusRule")
	s.define("cert-manager.io", "Certificate")
	for name, chart := range map[string][]string{
		"plain": ours(), "everything": ours(everything...), "ephemeral": ours("persistence.enabled=false"),
		"replicated": ours(withReplicas...),
	} {
		must(t, s.deploy(name, chart))
		s.checkWorkloads(render(t, chart))
	}
	s.checkScaling()
	s.checkReadReplicas()
	s.checkOldClaims()
	s.checkStaleJobs()
	s.checkImmutableFields()
	s.checkQuorum()
	s.checkConflicts()
	s.checkRestartIsNoConflict()
	s.checkEditedTemplate()
	s.checkUnusualTakeover()
	s.checkShrink()
	s.checkSecurity()
	s.checkTakeover()
	s.checkTokensAndPreStop()
	s.checkExposedTakeover()
	s.checkUnfinishedRollout()
	s.checkSelfSignedPeers()
	s.checkNewDependency()
	s.checkRestore()
	s.checkScheduledSnapshots()

	// The server rejects an upgrade that changes an immutable field of the StatefulSet.
	must(t, s.deploy("old", []string{"testdata/bitnami-layout"}))
	s.refuses("old", ours(), "from old-etcd to old-quorate")
	// The StatefulSet shows that this claim is left from an earlier, larger size.
	s.createClaim("data-old-etcd-3")
	must(t, s.deploy("old", takeover()))
	if s.runsShrinkJob("old") {
		t.Error("a takeover of the same size runs the shrink job")
	}

	keys := run(t, packaged+"/etcdctl", "get", "--prefix", "--keys-only", "/registry/statefulsets/")
	if !strings.Contains(keys, "/"+namespace+"/everything-quorate\n") {
		t.Errorf("Quorate does not have the StatefulSet; its keys are:\n%s", keys)
	}
}
