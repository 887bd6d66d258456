//go:build packaging

package packaging

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"go.etcd.io/etcd/api/v3/version"
	"sigs.k8s.io/yaml"
)

// imageSettings is the part of an image's configuration that an engine applies to a container.
type imageSettings struct {
	Entrypoint, Cmd, Env []string
	User, WorkingDir     string
}

// image names one tag of the archive of the image "etcd" or "quorate", in skopeo's syntax.
func image(t testing.TB, name, tag string) string {
	return "oci-archive:" + artifact(t, "quorate-*-image-"+name+".tar") + ":" + tag
}

func inspect(t testing.TB, image string) imageSettings {
	t.Helper()
	var configuration struct{ Config imageSettings }
	must(0, json.Unmarshal([]byte(run(t, "skopeo", "inspect", "--config", image)), &configuration))
	return configuration.Config
}

// unpackImage returns a runtime bundle of the image's variant for arch.
func unpackImage(t testing.TB, image, arch string) string {
	t.Helper()
	layout, bundle := filepath.Join(t.TempDir(), "layout")+":test", filepath.Join(t.TempDir(), "bundle")
	run(t, "skopeo", "--insecure-policy", "--override-arch", arch, "copy", image, "oci:"+layout)
	run(t, "umoci", "unpack", "--image", layout, bundle)
	return bundle
}

// container is an unpacked image that runs in a chroot with its own network, mounts and process
// IDs. Unlike a container runtime, this needs no cgroups.
type container struct {
	*network
	root string
	// settings are those that umoci derived from the image for a container runtime.
	settings struct {
		User struct{ UID, GID int }
		Env  []string
		Cwd  string
	}
	// program is the file that runs as process 1.
	program string
	// pid is the host's ID of the container's process 1.
	pid string
}

func newContainer(t testing.TB, image, arch string) *container {
	t.Helper()
	bundle := unpackImage(t, image, arch)
	c := &container{network: newNetwork(t), root: filepath.Join(bundle, "rootfs"), program: "/usr/local/bin/quorate"}
	spec := struct{ Process any }{&c.settings}
	must(0, json.Unmarshal([]byte(readFile(filepath.Join(bundle, "config.json"))), &spec))
	// Every engine provides this file.
	writeFile(t, filepath.Join(c.root, "etc/hosts"), "127.0.0.1 localhost\n")
	return c
}

// as returns a command line that runs unshare or nsenter with the image's variables and user.
func (c *container) as(tool string, args ...string) []string {
	user := c.settings.User
	return slices.Concat([]string{"env", "-i"}, c.settings.Env, []string{
		must(exec.LookPath(tool)), "--setuid=" + strconv.Itoa(user.UID), "--setgid=" + strconv.Itoa(user.GID),
	}, args)
}

// start runs command as process 1. Each volume maps a path in the container to one on the host.
func (c *container) start(t testing.TB, command []string, volumes map[string]string) *process {
	t.Helper()
	script := fmt.Sprintf("mount --mkdir -t proc proc '%s/proc'\n", c.root)
	for inside, outside := range volumes {
		script += fmt.Sprintf("mount --mkdir --bind '%s' '%s'\n", outside, c.root+inside)
	}
	cmd := c.command("unshare", slices.Concat(
		[]string{"--mount", "sh", "-ec", script + `exec "$@"`, "sh"},
		c.as("unshare", "--root="+c.root, "--wd="+c.settings.Cwd, "--"), command)...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID}
	p := start(t, cmd)
	c.pid = strconv.Itoa(cmd.Process.Pid)
	binary := must(os.Stat(filepath.Join(c.root, c.program)))
	eventually(t, "the container's start", func() error {
		running, err := os.Stat("/proc/" + c.pid + "/exe")
		if err != nil {
			t.Fatalf("the container has exited: %v", err)
		}
		if !os.SameFile(running, binary) {
			return errors.New("process 1 is not " + c.program)
		}
		return nil
	})
	return p
}

// exec returns the command line that runs a program in the container, like `docker exec`.
func (c *container) exec(command ...string) []string {
	return append(c.as("nsenter", "--target="+c.pid, "--mount", "--pid", "--root", "--wd", "--"), command...)
}

// requireCleanStop stops a container as an engine does.
func requireCleanStop(t testing.TB, p *process) {
	t.Helper()
	if p.stop(t); !p.cmd.ProcessState.Success() {
		t.Errorf("after SIGTERM, the container ended with %s", p.cmd.ProcessState)
	}
}

func TestEtcdImage(t *testing.T) {
	t.Parallel()
	tagged := image(t, "etcd", "v"+version.Version)
	settings, c := inspect(t, tagged), newContainer(t, tagged, runtime.GOARCH)
	if len(settings.Entrypoint) > 0 || settings.User != "0" || settings.WorkingDir != "/var/lib/etcd/" {
		t.Errorf("the settings differ from etcd's: %+v", settings)
	}
	// `docker cp` would copy a symbolic link as a link.
	for _, name := range []string{"etcd", "etcdctl", "etcdutl"} {
		if !must(os.Lstat(filepath.Join(c.root, "usr/local/bin", name))).Mode().IsRegular() {
			t.Errorf("%s is not a regular file", name)
		}
	}
	authorities := readFile(filepath.Join(c.root, "etc/ssl/certs/ca-certificates.crt"))
	requireContains(t, "the root certificates", authorities, "-----BEGIN CERTIFICATE-----")

	t.Run("without arguments", func(t *testing.T) {
		member := c.start(t, settings.Cmd, nil)
		c.putAndGet(t, "default", c.exec("etcdctl")...)
		requireCleanStop(t, member)
		must(os.Stat(filepath.Join(c.root, "var/lib/etcd/default.etcd/member/wal")))
	})

	t.Run("with the command of etcd's release notes", func(t *testing.T) {
		command := strings.Fields(`/usr/local/bin/etcd --name s1 --data-dir /etcd-data
			--listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://0.0.0.0:2379
			--listen-peer-urls http://0.0.0.0:2380 --initial-advertise-peer-urls http://0.0.0.0:2380
			--initial-cluster s1=http://0.0.0.0:2380 --initial-cluster-token tkn
			--initial-cluster-state new --log-level info --logger zap --log-outputs stderr`)
		volumes := map[string]string{"/etcd-data": t.TempDir()}
		member := c.start(t, command, volumes)
		c.putAndGet(t, "documented", c.exec("/usr/local/bin/etcdctl")...)
		requireCleanStop(t, member)
		c.start(t, command, volumes)
		c.requireKey(t, "documented", c.exec("/usr/local/bin/etcdctl")...)
	})
}

// staticPod has the fields of a pod that the tests read.
type staticPod struct {
	Spec struct {
		Containers []struct {
			Image        string
			Command      []string
			VolumeMounts []struct{ MountPath string }
		}
	}
}

func readPod(path string) (pod staticPod) {
	must(0, yaml.Unmarshal([]byte(readFile(path)), &pod))
	return pod
}

const kubeadmConfiguration = `
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: 192.0.2.1}
nodeRegistration: {name: node1, criSocket: "unix:///unused.sock"}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: KUBERNETES
etcd: {local: {imageRepository: registry.example/quorate, imageTag: TAG}}
`

// Real kubeadm writes the certificates and the static pod, and the image runs that pod.
func TestEtcdImageRunsThePodOfKubeadm(t *testing.T) {
	t.Parallel()
	// The tag comes from the example in deploy/, which must therefore name an existing one.
	example := readPod(filepath.Join(repository(t), "deploy/kubernetes/etcd.yaml"))
	_, tag, _ := strings.Cut(example.Spec.Containers[0].Image, "/etcd:")
	c, node := newContainer(t, image(t, "etcd", tag), runtime.GOARCH), t.TempDir()
	c.run(t, "ip", "address", "add", "192.0.2.1/32", "dev", "lo")
	kubernetes := strings.TrimSpace(run(t, "kubeadm", "version", "-o", "short"))
	configuration := strings.NewReplacer("KUBERNETES", kubernetes, "TAG", tag).Replace(kubeadmConfiguration)
	writeFile(t, filepath.Join(node, "kubeadm.yaml"), configuration)
	for _, phase := range []string{
		"certs etcd-ca", "certs etcd-server", "certs etcd-peer", "certs etcd-healthcheck-client", "etcd local",
	} {
		args := strings.Fields("init phase " + phase + " --config /kubeadm.yaml --rootfs")
		c.run(t, "kubeadm", append(args, node)...)
	}
	pod := readPod(filepath.Join(node, "etc/kubernetes/manifests/etcd.yaml")).Spec.Containers[0]
	if pod.Image != "registry.example/quorate/etcd:"+tag {
		t.Errorf("kubeadm chose the image %s", pod.Image)
	}
	volumes := map[string]string{}
	for _, mount := range pod.VolumeMounts {
		volumes[mount.MountPath] = filepath.Join(node, mount.MountPath)
	}
	c.start(t, pod.Command, volumes)
	const pki = "/etc/kubernetes/pki/etcd/"
	c.putAndGet(t, "kubeadm", c.exec("etcdctl", "--endpoints=https://192.0.2.1:2379", "--cacert="+pki+"ca.crt",
		"--cert="+pki+"healthcheck-client.crt", "--key="+pki+"healthcheck-client.key")...)
	for _, probe := range []string{"/livez", "/readyz"} {
		c.run(t, "curl", "--fail", "--noproxy", "*", "http://127.0.0.1:2381"+probe)
	}
}

func TestQuorateImage(t *testing.T) {
	t.Parallel()
	tagged := image(t, "quorate", quorateVersion(t))
	settings, c := inspect(t, tagged), newContainer(t, tagged, runtime.GOARCH)
	requireContains(t, "the Containerfile", readFile(filepath.Join(repository(t), "deploy/Containerfile")),
		"ENV "+settings.Env[0]+"\n", "ENV "+settings.Env[1]+"\n", "USER "+settings.User+"\n",
		"ENTRYPOINT "+string(must(json.Marshal(settings.Entrypoint)))+"\n")
	// An engine fills a new volume from the image, so the image's /data stands for the volume.
	flags := strings.Fields(`--data-dir /data --enable-pprof
		--listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://localhost:2379`)
	member := c.start(t, slices.Concat(settings.Entrypoint, flags), nil)
	c.putAndGet(t, "unprivileged", c.exec("etcdctl")...)
	c.requireKey(t, "unprivileged", c.exec("quorate", "ctl")...)
	// The profiler needs /tmp, and must be able to walk the stacks of a static binary.
	c.run(t, "curl", "--fail", "--noproxy", "*", "http://127.0.0.1:2379/debug/pprof/profile?seconds=1")
	requireCleanStop(t, member)
	if owner := run(t, "stat", "--format=%u", filepath.Join(c.root, "data/member")); owner != "65532\n" {
		t.Errorf("the member ran as user %s", owner)
	}
}

// Testcontainers begins its command with the program, names no data directory, and waits for a log line.
func TestQuorateImageRunsTheCommandOfTestcontainers(t *testing.T) {
	t.Parallel()
	tagged := image(t, "quorate", quorateVersion(t))
	settings, c := inspect(t, tagged), newContainer(t, tagged, runtime.GOARCH)
	command := strings.Fields(`etcd --name etcd-test
		--initial-advertise-peer-urls http://0.0.0.0:2380 --listen-peer-urls http://0.0.0.0:2380
		--advertise-client-urls http://0.0.0.0:2379 --listen-client-urls http://0.0.0.0:2379`)
	member := c.start(t, slices.Concat(settings.Entrypoint, command), nil)
	c.putAndGet(t, "container", c.exec("etcdctl")...)
	requireCleanStop(t, member)
	requireContains(t, "the log", member.log(), `"status":"SERVING"`)
	must(os.Stat(filepath.Join(c.root, "data/etcd-test.etcd/member/wal")))
}

func TestAllTagsNameOneImageWithEveryArchitecture(t *testing.T) {
	t.Parallel()
	etcd := version.Version
	index := run(t, "skopeo", "inspect", "--raw", image(t, "etcd", "v"+etcd))
	for _, tag := range []string{etcd + "-0", "v" + etcd + "-quorate." + quorateVersion(t)} {
		if run(t, "skopeo", "inspect", "--raw", image(t, "etcd", tag)) != index {
			t.Errorf("the tag %s names another image", tag)
		}
	}
	for _, archive := range artifacts(t, "etcd-v*.tar.gz") {
		_, arch, _ := strings.Cut(strings.TrimSuffix(filepath.Base(archive), ".tar.gz"), "-linux-")
		found := run(t, "skopeo", "--override-arch", arch, "inspect", "--format={{.Os}}/{{.Architecture}}",
			image(t, "etcd", "v"+etcd))
		if found != "linux/"+arch+"\n" {
			t.Errorf("the image for %s is for %s", arch, found)
		}
	}
}
