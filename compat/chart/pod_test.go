//go:build chart

package chart

import (
	"debug/elf"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	restartDelay = 500 * time.Millisecond
	probeTimeout = 5 * time.Second
)

// pod does for one pod what the kubelet does: it prepares the sandbox, runs the container and probes it.
type pod struct {
	cluster  *cluster
	name     string
	template podTemplate
	revision any    // the complete template, by which a rolling upgrade recognizes outdated pods
	id       string // the name of the network namespace and of its link to the bridge
	address  string
	root     string

	isReady atomic.Bool
	// mayExit is set when the member is being removed. Any other exit fails the test.
	mayExit atomic.Bool
	signals chan syscall.Signal
	running sync.WaitGroup
}

var podCount atomic.Int32

// newPod creates the sandbox, with an address that no earlier pod has had.
func (c *cluster) newPod(name string, owner object) *pod {
	t := c.t
	c.addresses++
	p := &pod{
		cluster: c, name: name, template: owner.Spec.Template,
		revision: owner.whole["spec"].(map[string]any)["template"],
		id:       fmt.Sprint("pod", podCount.Add(1)), address: fmt.Sprint(c.subnet, c.addresses+1),
		signals: make(chan syscall.Signal, 1),
	}
	run(t, "ip", "netns", "add", p.id)
	run(t, "ip", "link", "add", p.id, "master", c.bridge, "up", "type", "veth", "peer", "name", "eth0", "netns", p.id)
	run(t, "ip", "-n", p.id, "address", "add", p.address+"/24", "dev", "eth0")
	run(t, "ip", "-n", p.id, "link", "set", "eth0", "up")
	run(t, "ip", "-n", p.id, "link", "set", "lo", "up")

	// The root directory belongs to root, so the pod can write only to its volumes.
	p.root = filepath.Join(c.directory, p.id, "root")
	p.mountImage()
	for _, path := range []string{"/proc", "/dev/null", "/dev/urandom"} {
		p.mount(path, path)
	}
	p.mount(c.directory+"/dns", "/etc")
	for _, mount := range p.container().VolumeMounts {
		p.mount(p.volume(mount.Name, owner), mount.MountPath)
	}
	return p
}

func (p *pod) container() container { return p.template.Spec.Containers[0] }

func (p *pod) logPath() string { return filepath.Join(p.cluster.directory, p.name+".log") }

func (p *pod) mount(source, target string) {
	t, target := p.cluster.t, filepath.Join(p.root, target)
	info, err := os.Stat(source)
	must(t, err)
	if info.IsDir() {
		must(t, os.MkdirAll(target, 0o755))
	} else {
		write(t, target, nil)
	}
	must(t, syscall.Mount(source, target, "", syscall.MS_BIND, ""))
}

// mountImage provides the container's program, and the machine's libraries only if the program is not static.
func (p *pod) mountImage() {
	t, program := p.cluster.t, p.container().Command[0]
	repository, _, _ := strings.Cut(p.container().Image, ":")
	source := p.cluster.images[repository]
	file, err := elf.Open(source)
	must(t, err)
	defer file.Close()
	p.mount(source, "/usr/local/bin/"+program)
	if file.Section(".interp") != nil {
		libraries, _ := filepath.Glob("/lib*")
		for _, path := range libraries {
			p.mount(path, path)
		}
	}
}

// volume returns the directory that backs a volume. A claim keeps its directory, and the owners of the files in it.
func (p *pod) volume(name string, owner object) string {
	t, group := p.cluster.t, p.template.Spec.SecurityContext.FSGroup
	directory := filepath.Join(p.cluster.directory, p.id, name)
	at := slices.IndexFunc(p.template.Spec.Volumes, func(v volume) bool { return v.Name == name })
	if at < 0 {
		claims := owner.Spec.VolumeClaimTemplates
		if len(claims) != 1 || claims[0].Metadata.Name != name {
			t.Fatalf("%s mounts the unknown volume %s", p.name, name)
		}
		directory = p.cluster.claim(name + "-" + p.name)
	} else if secret := p.template.Spec.Volumes[at].Secret; secret != nil {
		for _, item := range secret.Items {
			content, ok := p.cluster.secrets[secret.SecretName][item.Key]
			if !ok {
				t.Fatalf("the secret %s has no key %s", secret.SecretName, item.Key)
			}
			path := filepath.Join(directory, item.Path)
			write(t, path, content)
			must(t, errors.Join(os.Chown(path, 0, group), os.Chmod(path, os.FileMode(secret.DefaultMode))))
		}
		return directory
	}
	must(t, errors.Join(os.MkdirAll(directory, 0o755), os.Chown(directory, 0, group), os.Chmod(directory, 0o775)))
	return directory
}

// command resolves the container's variables and their references, as the kubelet does at every start.
func (p *pod) command() *exec.Cmd {
	var environment, references []string
	expand := func(text string) string { return strings.NewReplacer(references...).Replace(text) }
	for _, variable := range p.container().Env {
		value := expand(variable.Value)
		if field := variable.ValueFrom.FieldRef; field != nil && field.FieldPath == "metadata.name" {
			value = p.name
		}
		if key := variable.ValueFrom.ConfigMapKeyRef; key != nil {
			// The kubelet leaves out the variable for an optional key that is missing.
			if value = p.cluster.applied.Load().named("ConfigMap", key.Name).Data[key.Key]; value == "" {
				continue
			}
		}
		environment = append(environment, variable.Name+"="+value)
		references = append(references, "$("+variable.Name+")", value)
	}
	chroot, _ := exec.LookPath("chroot")
	user := p.template.Spec.SecurityContext
	command := exec.Command("nsenter", "--net=/run/netns/"+p.id, chroot,
		fmt.Sprintf("--userspec=+%d:+%d", user.RunAsUser, user.RunAsGroup), fmt.Sprint("--groups=+", user.FSGroup), p.root)
	for _, word := range slices.Concat(p.container().Command, p.container().Args) {
		command.Args = append(command.Args, expand(word))
	}
	command.Env = append(environment, "PATH=/usr/local/bin")
	return command
}

// start runs the container, and restarts it until stop is called.
func (p *pod) start() {
	t := p.cluster.t
	log, err := os.OpenFile(p.logPath(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	must(t, err)
	p.running.Go(func() {
		defer log.Close()
		for !p.runOnce(log) {
			select {
			case <-p.signals:
				return
			case <-time.After(restartDelay):
			}
		}
	})
}

// runOnce runs and probes the container until it exits, and reports whether the pod is finished.
func (p *pod) runOnce(log *os.File) bool {
	t, command := p.cluster.t, p.command()
	command.Stdout, command.Stderr = log, log
	if err := command.Start(); err != nil {
		t.Error(err)
		return true
	}
	defer p.isReady.Store(false)
	exited := make(chan error, 1)
	go func() { exited <- command.Wait() }()
	// The startup probe must succeed once, and then the liveness probe takes its place.
	vital, aliveAt := p.container().StartupProbe, time.Now()
	for {
		select {
		case signal := <-p.signals:
			p.isReady.Store(false)
			_ = command.Process.Signal(signal)
			select {
			case <-exited:
			case <-time.After(patience):
				t.Errorf("%s ignores the signal %v", p.name, signal)
			}
			return true
		case err := <-exited:
			if !p.mayExit.Load() {
				t.Errorf("%s exited by itself: %v", p.name, err)
			}
			return t.Failed()
		case <-time.After(2 * pollInterval):
		}
		if vital == nil || p.probe(vital) == nil {
			vital, aliveAt = p.container().LivenessProbe, time.Now()
		} else if time.Since(aliveAt) > time.Duration(vital.PeriodSeconds*vital.FailureThreshold)*time.Second {
			t.Errorf("the kubelet would kill %s, because %s fails", p.name, vital.HTTPGet.Path)
		}
		p.isReady.Store(p.probe(p.container().ReadinessProbe) == nil)
	}
}

func (p *pod) probe(probe *probe) error {
	for _, port := range p.container().Ports {
		if port.Name != probe.HTTPGet.Port {
			continue
		}
		client := http.Client{Timeout: probeTimeout, Transport: &http.Transport{DisableKeepAlives: true}}
		response, err := client.Get(fmt.Sprintf("http://%s:%d%s", p.address, port.ContainerPort, probe.HTTPGet.Path))
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if response.StatusCode != http.StatusOK {
			return fmt.Errorf("%s of %s: %s", probe.HTTPGet.Path, p.name, response.Status)
		}
		return nil
	}
	return fmt.Errorf("%s has no port named %s", p.name, probe.HTTPGet.Port)
}

// stop ends the container and disconnects the pod. Packets for its address are then lost, as in a real cluster.
func (p *pod) stop(signal syscall.Signal) {
	p.signals <- signal
	p.running.Wait()
	run(p.cluster.t, "ip", "link", "delete", p.id)
}
