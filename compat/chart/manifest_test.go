//go:build chart

package chart

import (
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"
)

const (
	chartPath = "../../deploy/helm/quorate"
	// The names of the release and its namespace, and the image that stands for the release archive.
	releaseName  = "kv"
	namespace    = "team"
	quorateImage = "quorate"
)

// object has the fields of Kubernetes objects that the tests interpret.
type object struct {
	Kind     string
	Metadata metadata
	Data     map[string]string
	Spec     struct {
		Replicas, MinReadySeconds        int
		Completions                      *int
		ActiveDeadlineSeconds            int
		ServiceName, PodManagementPolicy string
		Template                         podTemplate
		VolumeClaimTemplates             []struct{ Metadata metadata }
		Selector                         map[string]any
		PublishNotReadyAddresses         bool
		SecretName                       string
		DNSNames, Usages                 []string
	}
	// whole is the object with all its fields.
	whole map[string]any
}

type metadata struct {
	Name                string
	Labels, Annotations map[string]string
}

type podTemplate struct {
	Metadata metadata
	Spec     struct {
		SecurityContext struct{ RunAsUser, RunAsGroup, FSGroup int }
		Containers      []container
		Volumes         []volume
	}
}

type container struct {
	Image         string
	Command, Args []string
	Env           []struct {
		Name, Value string
		ValueFrom   struct {
			FieldRef        *struct{ FieldPath string }
			ConfigMapKeyRef *struct{ Name, Key string }
		}
	}
	Ports []struct {
		Name          string
		ContainerPort int
	}
	VolumeMounts                                []struct{ Name, MountPath string }
	StartupProbe, LivenessProbe, ReadinessProbe *probe
}

type probe struct {
	HTTPGet                         struct{ Path, Port string }
	PeriodSeconds, FailureThreshold int
}

type volume struct {
	Name     string
	EmptyDir *struct{}
	Secret   *struct {
		SecretName  string
		DefaultMode uint32
		Items       []struct{ Key, Path string }
	}
}

// manifest is a rendered release, including its hooks.
type manifest []object

// ours returns Helm's arguments for Quorate's chart with these values.
func ours(values ...string) []string {
	words := []string{chartPath, "--set", "image.repository=" + quorateImage}
	for _, value := range values {
		words = append(words, "--set", value)
	}
	return words
}

// takeover returns Helm's arguments for taking over from Bitnami's chart.
func takeover(values ...string) []string {
	return append(ours(values...), "--values", chartPath+"/../from-bitnami.yaml")
}

// secure holds the values for mutual TLS with certificates from cert-manager, and for a root password.
var secure = []string{
	"tls.client.enabled=true", "tls.peer.enabled=true", "tls.certManager.issuerRef.name=test",
	"auth.existingSecret=" + rootSecret,
}

// passwordOnly holds the values for a root password without TLS.
var passwordOnly = []string{"auth.existingSecret=" + rootSecret, "tls.peer.protectedOtherwise=true"}

// everything turns on every object of the chart.
var everything = slices.Concat(secure, []string{
	"metrics.serviceMonitor.enabled=true", "metrics.prometheusRule.enabled=true", "podAntiAffinityPreset=hard",
	"image.pullSecrets={registry}", "nodeSelector.disk=ssd", "tolerations[0].operator=Exists", "podLabels.a=b",
	"podAnnotations.a=b", "persistence.storageClass=-", "extraArgs={--auto-compaction-retention=1h}",
	"extraEnvVars[0].name=TZ", "extraEnvVars[0].value=UTC",
})

func render(t *testing.T, chart []string) manifest {
	t.Helper()
	text := run(t, append([]string{"helm", "template", "--namespace", namespace, releaseName}, chart...)...)
	var objects manifest
	for document := range strings.SplitSeq(text, "\n---\n") {
		var o object
		must(t, yaml.Unmarshal([]byte(document), &o))
		must(t, yaml.UnmarshalStrict([]byte(document), &o.whole))
		objects = append(objects, o)
	}
	return objects
}

func (m manifest) all(kind string) manifest {
	return slices.DeleteFunc(slices.Clone(m), func(o object) bool { return o.Kind != kind })
}

// voters returns the StatefulSet that is not that of the read replicas.
func (m manifest) voters() object {
	sets := m.all("StatefulSet")
	return sets[slices.IndexFunc(sets, func(o object) bool { return !strings.HasSuffix(o.Metadata.Name, "-replica") })]
}

// named returns the zero object if there is no such object.
func (m manifest) named(kind, name string) object {
	for _, o := range m.all(kind) {
		if o.Metadata.Name == name {
			return o
		}
	}
	return object{}
}

// selects reports whether the selector of a service matches a pod's labels.
func (o object) selects(labels map[string]string) bool {
	for key, value := range o.Spec.Selector {
		if labels[key] != value {
			return false
		}
	}
	return len(o.Spec.Selector) > 0
}
