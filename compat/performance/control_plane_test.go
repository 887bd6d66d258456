//go:build soak

package performance

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/testcert"
)

const (
	token         = "test-token"
	namespaces    = "/api/v1/namespaces"
	inDefault     = namespaces + "/default/"
	patience      = 2 * time.Minute
	logBytesShown = 2000
)

// A plane is a kube-apiserver that uses all members of its own cluster as endpoints.
type plane struct {
	t       *testing.T
	files   *testcert.Dir
	url     string
	client  *http.Client
	pid     int
	members int
	writes  int
}

// An object has the fields of Kubernetes objects and lists that the measurements need.
type object struct {
	Metadata struct {
		Name            string
		ResourceVersion int64 `json:",string"`
	}
	Items []object
}

func startPlane(t *testing.T, kind harness.Kind, members int) *plane {
	// The interval is the one that kubeadm sets.
	c := harness.NewCluster(t, false, slices.Repeat([]harness.Kind{kind}, members), "--watch-progress-notify-interval=5s")
	var endpoints []string
	for _, m := range c.Members {
		m.Env = append(m.Env, "ETCD_VERIFY=")
		endpoints = append(endpoints, m.ClientURL())
	}
	c.Start(c.Members...)
	p := newPlane(t)
	p.members = members
	p.serve(endpoints)
	p.create(inDefault+"secrets", "written")
	p.create(inDefault+"configmaps", "written")
	return p
}

func newPlane(t *testing.T) *plane {
	files := testcert.NewDir(t)
	files.Write("tokens", []byte(token+",admin,admin,system:masters\n"))
	return &plane{t: t, files: files, client: &http.Client{
		Timeout: patience, Transport: &http.Transport{TLSClientConfig: files.Config(""), ForceAttemptHTTP2: true},
	}}
}

// serve starts the API server on a new port, and waits until it is ready.
func (p *plane) serve(endpoints []string, flags ...string) {
	port := harness.FreePort()
	p.url = fmt.Sprint("https://127.0.0.1:", port)
	p.pid = p.start("kube-apiserver", append(flags, "--etcd-servers="+strings.Join(endpoints, ","), fmt.Sprint("--secure-port=", port),
		"--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none",
		"--service-cluster-ip-range=10.96.0.0/24", "--tls-cert-file=good.pem", "--tls-private-key-file=good-key.pem",
		"--token-auth-file=tokens", "--service-account-issuer="+p.url,
		"--service-account-key-file=good.pem", "--service-account-signing-key-file=good-key.pem")...)
	p.waitFor("/readyz")
	p.waitFor(namespaces + "/default")
}

// startControllers runs a controller manager with its default controllers, and waits until it deletes namespaces. It returns
// the process ID.
func (p *plane) startControllers() int {
	p.files.Write("kubeconfig", fmt.Appendf(nil, `{"apiVersion": "v1", "kind": "Config", "current-context": "c",
		"clusters": [{"name": "c", "cluster": {"server": %q, "certificate-authority": "ca.pem"}}],
		"users": [{"name": "u", "user": {"token": %q}}],
		"contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}]}`, p.url, token))
	pid := p.start("kube-controller-manager", "--kubeconfig=kubeconfig", "--secure-port=0", "--leader-elect=false",
		"--flex-volume-plugin-dir="+p.files.Path("plugins"))
	p.deleteNamespaces(1)
	return pid
}

// start runs a program until the test ends, and returns its process ID.
func (p *plane) start(program string, args ...string) int {
	log := expect.ResultOf(os.Create(p.files.Path(filepath.Base(program) + ".log")))(p.t)
	defer log.Close()
	command := exec.Command(program, args...)
	command.Dir, command.Stdout, command.Stderr = p.files.Dir, log, log
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := command.Start(); err != nil {
		p.t.Fatalf("%v; run `go run ./cmd/kubernetes build`, and add bin/kubernetes/bin to the PATH", err)
	}
	p.t.Cleanup(func() {
		_ = command.Process.Kill()
		_ = command.Wait()
		if text, _ := os.ReadFile(log.Name()); p.t.Failed() {
			p.t.Logf("the log of %s ends:\n%s", program, text[max(0, len(text)-logBytesShown):])
		}
	})
	return command.Process.Pid
}

// open sends a request, and returns the body of a successful response.
func (p *plane) open(method, path, body string) (io.ReadCloser, error) {
	request := expect.ResultOf(http.NewRequest(method, p.url+path, strings.NewReader(body)))(p.t)
	request.Header = http.Header{"Authorization": {"Bearer " + token}, "Content-Type": {"application/json"}}
	response, err := p.client.Do(request)
	if err != nil {
		return nil, err
	}
	if response.StatusCode >= 300 {
		defer response.Body.Close()
		text, _ := io.ReadAll(response.Body)
		return nil, fmt.Errorf("%s %s: %s", method, path, text)
	}
	return response.Body, nil
}

func (p *plane) waitFor(path string) {
	for deadline := time.Now().Add(patience); ; time.Sleep(50 * time.Millisecond) {
		body, err := p.open("GET", path, "")
		if err == nil {
			body.Close()
			return
		}
		if time.Now().After(deadline) {
			p.t.Fatal(err)
		}
	}
}

func (p *plane) read(method, path, body string) []byte {
	response := expect.ResultOf(p.open(method, path, body))(p.t)
	defer response.Close()
	return expect.ResultOf(io.ReadAll(response))(p.t)
}

func (p *plane) call(method, path, body string) (result object) {
	expect.Succeeds(p.t)(nil, json.Unmarshal(p.read(method, path, body), &result))
	return result
}

func (p *plane) create(collection, name string) {
	p.call("POST", collection, fmt.Sprintf(`{"metadata": {"name": %q}}`, name))
}

// write changes the object "written" of a resource, and returns its new revision.
func (p *plane) write(resource string) int64 {
	p.writes++
	body := fmt.Sprintf(`{"metadata": {"name": "written", "annotations": {"count": "%d"}}}`, p.writes)
	return p.call("PUT", inDefault+resource+"/written", body).Metadata.ResourceVersion
}

// notifications returns how many progress notifications the API server has received.
func (p *plane) notifications() (total int) {
	for line := range strings.Lines(string(p.read("GET", "/metrics", ""))) {
		if strings.HasPrefix(line, "etcd_bookmark_total{") {
			total += int(expect.ResultOf(strconv.ParseFloat(strings.Fields(line)[1], 64))(p.t))
		}
	}
	return total
}
