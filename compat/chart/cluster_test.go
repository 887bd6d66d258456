//go:build chart

package chart

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

const (
	rootSecret   = "root"
	rootPassword = "correct horse: battery"
	// logLinesShown is how much of each pod's log a failed test shows.
	logLinesShown = 25
)

// cluster does for one release what Helm, the StatefulSet controller and cluster DNS do.
type cluster struct {
	t                         *testing.T
	directory, bridge, subnet string
	addresses                 int               // the number of addresses that pods have been given
	images                    map[string]string // the program in each image repository
	secrets                   map[string]map[string][]byte
	authority                 *authority
	applied                   atomic.Pointer[manifest]

	// Only the test's goroutine changes pods; mu orders that with the writer's reads.
	mu   sync.Mutex
	pods map[int]*pod

	// replicas are the pods of the read replicas. The writer does not use them.
	replicas []*pod
}

var clusterCount atomic.Int32

func newCluster(t *testing.T) *cluster {
	number := clusterCount.Add(1)
	password := []byte(rootPassword + "\n")
	c := &cluster{
		t: t, bridge: fmt.Sprint("bridge", number), subnet: fmt.Sprintf("10.77.%d.", number),
		directory: fmt.Sprint(scratch, "/cluster", number), pods: map[int]*pod{}, authority: newAuthority(t),
		images:  map[string]string{quorateImage: packaged + "/quorate"},
		secrets: map[string]map[string][]byte{rootSecret: {"password": password, "etcd-root-password": password}},
	}
	// A bridge without a fixed hardware address changes it when a pod comes or goes.
	run(t, "ip", "link", "add", c.bridge, "address", fmt.Sprintf("02:00:00:00:00:%02x", number), "up", "type", "bridge")
	run(t, "ip", "address", "add", c.subnet+"1/24", "dev", c.bridge)
	write(t, c.directory+"/dns/nsswitch.conf", []byte("hosts: files dns\n"))
	write(t, c.directory+"/dns/resolv.conf", []byte("nameserver 127.0.0.1\n"))
	t.Cleanup(c.close)
	return c
}

func (c *cluster) close() {
	for _, p := range c.allPods() {
		p.stop(syscall.SIGKILL)
	}
	logs, _ := filepath.Glob(c.directory + "/*.log")
	for _, path := range logs {
		text, _ := os.ReadFile(path)
		if strings.Contains(string(text), rootPassword) || strings.Contains(string(text), "panicked") {
			c.t.Errorf("%s contains the root password or a panic", path)
		}
		if lines := strings.Split(string(text), "\n"); c.t.Failed() {
			c.t.Logf("%s ends:\n%s", path, strings.Join(lines[max(0, len(lines)-logLinesShown):], "\n"))
		}
	}
}

func (c *cluster) allPods() []*pod { return append(slices.Collect(maps.Values(c.pods)), c.replicas...) }

func (c *cluster) statefulSet() object { return c.applied.Load().voters() }

func (c *cluster) podName(ordinal int) string {
	return fmt.Sprint(c.statefulSet().Metadata.Name, "-", ordinal)
}

func (c *cluster) claim(name string) string { return filepath.Join(c.directory, "claims", name) }

// deleteClaim deletes the volume of a pod that does not exist.
func (c *cluster) deleteClaim(ordinal int) {
	path := c.claim("data-" + c.podName(ordinal))
	must(c.t, os.Rename(path, fmt.Sprint(path, ".deleted", podCount.Load())))
}

// apply stores the objects and issues their certificates, but creates no pod.
func (c *cluster) apply(objects manifest) {
	for _, certificate := range objects.all("Certificate") {
		if spec := certificate.Spec; c.secrets[spec.SecretName] == nil {
			c.secrets[spec.SecretName] = c.authority.issue(c.t, spec.DNSNames, spec.Usages)
		}
	}
	c.applied.Store(&objects)
	if policy := c.statefulSet().Spec.PodManagementPolicy; policy != "Parallel" {
		c.t.Fatalf("the tests imitate only the policy Parallel, not %q", policy)
	}
}

// setPod records or forgets a pod.
func (c *cluster) setPod(ordinal int, p *pod) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.pods[ordinal] = p; p == nil {
		delete(c.pods, ordinal)
	}
	c.publishNames()
}

// publishNames publishes the names that the headless services give to the pods.
func (c *cluster) publishNames() {
	hosts := "127.0.0.1 localhost\n"
	for _, set := range c.applied.Load().all("StatefulSet") {
		service := c.applied.Load().named("Service", set.Spec.ServiceName)
		for _, p := range c.allPods() {
			if service.Spec.PublishNotReadyAddresses && service.selects(p.template.Metadata.Labels) {
				hosts += fmt.Sprintf("%s %s.%s.%s.svc.cluster.local\n", p.address, p.name, service.Metadata.Name, namespace)
			}
		}
	}
	write(c.t, c.directory+"/dns/hosts.new", []byte(hosts))
	must(c.t, os.Rename(c.directory+"/dns/hosts.new", c.directory+"/dns/hosts"))
}

func (c *cluster) createPod(ordinal int) *pod {
	p := c.newPod(c.podName(ordinal), c.statefulSet())
	p.start()
	c.setPod(ordinal, p)
	return p
}

func (c *cluster) deletePod(ordinal int, signal syscall.Signal) {
	c.pods[ordinal].stop(signal)
	c.setPod(ordinal, nil)
}

// readyPods returns the pods to which the client service sends connections.
func (c *cluster) readyPods() []*pod {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.DeleteFunc(slices.Collect(maps.Values(c.pods)), func(p *pod) bool { return !p.isReady.Load() })
}

func (c *cluster) awaitReady() {
	c.t.Helper()
	eventually(c.t, "all pods are ready", func() error {
		if ready, want := len(c.readyPods()), c.statefulSet().Spec.Replicas; ready != want {
			return fmt.Errorf("%d of %d are ready", ready, want)
		}
		return nil
	})
}

// reconcile creates and deletes pods to match the StatefulSet, and then replaces outdated pods from the last one down.
func (c *cluster) reconcile() {
	c.t.Helper()
	set := c.statefulSet()
	for ordinal := range c.pods {
		if ordinal >= set.Spec.Replicas {
			c.deletePod(ordinal, syscall.SIGTERM)
		}
	}
	for ordinal := range set.Spec.Replicas {
		if c.pods[ordinal] == nil {
			c.createPod(ordinal)
		}
	}
	c.awaitReady()
	for ordinal := set.Spec.Replicas - 1; ordinal >= 0; ordinal-- {
		if !reflect.DeepEqual(c.pods[ordinal].revision, set.whole["spec"].(map[string]any)["template"]) {
			c.deletePod(ordinal, syscall.SIGTERM)
			c.createPod(ordinal)
			c.awaitReady()
			time.Sleep(time.Duration(set.Spec.MinReadySeconds) * time.Second)
		}
	}
}

// runHooks runs the jobs for one of Helm's events, and returns their output.
func (c *cluster) runHooks(objects manifest, event string) (string, error) {
	var all []byte
	for _, job := range objects.all("Job") {
		hasPod := job.Spec.Completions == nil || *job.Spec.Completions > 0
		if hasPod && slices.Contains(strings.Split(job.Metadata.Annotations["helm.sh/hook"], ","), event) {
			p := c.newPod(job.Metadata.Name, job)
			text, err := p.command().CombinedOutput()
			all = append(all, text...)
			write(c.t, p.logPath(), text)
			if err != nil {
				return string(all), fmt.Errorf("the job %s failed: %w\n%s", p.name, err, text)
			}
		}
	}
	return string(all), nil
}

// helm does what `helm install` or `upgrade` does with --wait.
func (c *cluster) helm(action string, chart []string) {
	c.t.Helper()
	objects := render(c.t, chart)
	for ordinal, p := range c.pods {
		p.mayExit.Store(ordinal >= objects.voters().Spec.Replicas)
	}
	_, err := c.runHooks(objects, "pre-"+action)
	must(c.t, err)
	c.apply(objects)
	c.reconcile()
	_, err = c.runHooks(objects, "post-"+action)
	must(c.t, err)
}
