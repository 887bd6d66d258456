// Package envtest runs controller-runtime's test environment on the Quorate binary that TEST_ASSET_ETCD names.
// It is a separate module, so that the other tests do not compile Kubernetes' client.
package envtest

import (
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	apiextensions "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/dynamic"
	"sigs.k8s.io/controller-runtime/pkg/envtest"
)

const patience = 2 * time.Minute

var widgets = schema.GroupVersionResource{Group: "example.com", Version: "v1", Resource: "widgets"}

func TestEnvtestServesACustomResource(t *testing.T) {
	env := start(t)
	if !strings.Contains(metrics(t, env), "\nquorate_") {
		t.Fatal("envtest has started another server than Quorate; set TEST_ASSET_ETCD")
	}
	// envtest passes this flag only if it finds the flag in the output of --help.
	if args := arguments(t, env); !strings.Contains(args, "--unsafe-no-fsync=true") {
		t.Errorf("envtest has not turned off syncs: %s", args)
	}

	client, err := dynamic.NewForConfig(env.Config)
	must(t, err)
	resource, ctx := client.Resource(widgets), t.Context()
	list, err := resource.List(ctx, meta.ListOptions{})
	must(t, err)
	watcher, err := resource.Watch(ctx, meta.ListOptions{ResourceVersion: list.GetResourceVersion()})
	must(t, err)
	defer watcher.Stop()

	created, err := resource.Create(ctx, &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "example.com/v1", "kind": "Widget", "metadata": map[string]any{"name": "first"},
	}}, meta.CreateOptions{})
	must(t, err)
	created.SetLabels(map[string]string{"state": "changed"})
	_, err = resource.Update(ctx, created, meta.UpdateOptions{})
	must(t, err)
	if _, err = resource.Update(ctx, created, meta.UpdateOptions{}); !apierrors.IsConflict(err) {
		t.Errorf("an update of an old version returned %v, want a conflict", err)
	}
	must(t, resource.Delete(ctx, "first", meta.DeleteOptions{}))

	for _, want := range []watch.EventType{watch.Added, watch.Modified, watch.Deleted} {
		select {
		case event := <-watcher.ResultChan():
			if event.Type != want {
				t.Fatalf("received %+v, want %s", event, want)
			}
		case <-time.After(patience):
			t.Fatalf("no event %s", want)
		}
	}
}

// start runs the environment, with the definition of widgets, until the test ends.
func start(t *testing.T) *envtest.Environment {
	program, err := exec.LookPath("kube-apiserver")
	must(t, err)
	t.Setenv("TEST_ASSET_KUBE_APISERVER", program)
	env := &envtest.Environment{
		UseExistingCluster: new(false), ControlPlaneStartTimeout: patience, ControlPlaneStopTimeout: patience,
		CRDInstallOptions: envtest.CRDInstallOptions{MaxTime: patience},
		CRDs: []*apiextensions.CustomResourceDefinition{{
			ObjectMeta: meta.ObjectMeta{Name: widgets.GroupResource().String()},
			Spec: apiextensions.CustomResourceDefinitionSpec{
				Group: widgets.Group, Scope: apiextensions.ClusterScoped,
				Names: apiextensions.CustomResourceDefinitionNames{Plural: widgets.Resource, Kind: "Widget"},
				Versions: []apiextensions.CustomResourceDefinitionVersion{{
					Name: widgets.Version, Served: true, Storage: true,
					Schema: &apiextensions.CustomResourceValidation{OpenAPIV3Schema: &apiextensions.JSONSchemaProps{Type: "object"}},
				}},
			},
		}},
	}
	// Otherwise the API server needs a default route, to choose its address.
	env.ControlPlane.GetAPIServer().Configure().Set("advertise-address", "127.0.0.1").Set("endpoint-reconciler-type", "none")
	t.Cleanup(func() { must(t, env.Stop()) })
	_, err = env.Start()
	must(t, err)
	return env
}

func metrics(t *testing.T, env *envtest.Environment) string {
	response, err := http.Get(env.ControlPlane.Etcd.URL.JoinPath("metrics").String())
	must(t, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	must(t, err)
	return string(text)
}

// arguments returns the command line of the process that uses the environment's data directory.
func arguments(t *testing.T, env *envtest.Environment) string {
	files, err := filepath.Glob("/proc/[0-9]*/cmdline")
	must(t, err)
	for _, file := range files {
		text, _ := os.ReadFile(file) // fails if the process has exited
		if args := strings.ReplaceAll(string(text), "\x00", " "); strings.Contains(args, "--data-dir="+env.ControlPlane.Etcd.DataDir+" ") {
			return args
		}
	}
	return "no such process"
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
