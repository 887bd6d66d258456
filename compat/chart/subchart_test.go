//go:build chart

package chart

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// parentChart returns a chart that has the chart of the release as its dependency "etcd", and renders its secret.
func parentChart(t *testing.T) string {
	archives, _ := filepath.Glob(filepath.Join(os.Getenv("QUORATE_ARTIFACTS"), "quorate-*.tgz"))
	if len(archives) != 1 {
		t.Fatalf("the release has the charts %v", archives)
	}
	archive, err := os.ReadFile(archives[0])
	must(t, err)
	parent := t.TempDir()
	for name, content := range map[string]string{
		"charts/quorate.tgz": string(archive),
		"Chart.yaml": `{apiVersion: v2, name: parent, version: 1.0.0,
  dependencies: [{name: quorate, alias: etcd, version: "*", condition: etcd.enabled}]}`,
		"values.yaml":           "etcd: {enabled: true, image: {repository: quorate}, auth: {existingSecret: shared}, tls: {peer: {protectedOtherwise: true}}}",
		"templates/secret.yaml": "apiVersion: v1\nkind: Secret\nmetadata: {name: shared}",
	} {
		write(t, filepath.Join(parent, name), []byte(content))
	}
	return parent
}

func TestSubchartUsesTheGlobalRegistry(t *testing.T) {
	t.Parallel()
	parent := parentChart(t)
	for _, repository := range []string{"team/quorate", "registry.example/team/quorate", "host:5000/team/quorate"} {
		objects := render(t, []string{parent, "--set", "global.imageRegistry=mirror.example,etcd.image.tag=v1,etcd.image.repository=" + repository})
		for _, owner := range append(objects.all("Job"), objects.named("StatefulSet", "kv-etcd")) {
			if got := owner.Spec.Template.Spec.Containers[0].Image; got != "mirror.example/team/quorate:v1" {
				t.Errorf("%s has the image %s for %s", owner.Metadata.Name, got, repository)
			}
		}
	}
}

func TestSubchartUsesTheGlobalPullSecrets(t *testing.T) {
	t.Parallel()
	text := run(t, "helm", "template", parentChart(t), "--set-json", `global.imagePullSecrets=["a", {"name": "b"}]`)
	if !strings.Contains(strings.Join(strings.Fields(text), " "), `imagePullSecrets: - name: "a" - name: "b"`) {
		t.Errorf("the pods lack the secrets:\n%s", text)
	}
}

func TestOpenShiftCanChooseTheUser(t *testing.T) {
	t.Parallel()
	text := run(t, "helm", "template", parentChart(t), "--set", "etcd.openshift=true")
	if strings.Contains(text, " 65532") || !strings.Contains(text, "runAsNonRoot") {
		t.Errorf("the pods name a user, or may run as root:\n%s", text)
	}
}
