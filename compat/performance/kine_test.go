//go:build soak

package performance

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/measure"
)

const (
	widgets = "/apis/example.com/v1/namespaces/default/widgets"
	// Without this flag, the API server would keep renewing a Lease object of its own.
	noOwnLease = "--feature-gates=APIServerIdentity=false"
	// eventTTL is the API server's default --event-ttl, plus the time for which it reuses a lease.
	eventTTL = 3600 + 60
)

// TestKubernetesLeavesKine moves a kube-apiserver from kine to three members, and then its events to a fourth.
func TestKubernetesLeavesKine(t *testing.T) {
	kine := filepath.Join(harness.Root(), "bin", "kine")
	build := exec.Command("go", "build", "-C", filepath.Join(harness.Root(), "kine"), "-ldflags=-w", "-o", kine, ".")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for name, database := range map[string]func(*testing.T) string{"SQLite": newSQLite, "PostgreSQL": newPostgres, "MariaDB": newMariaDB} {
		t.Run(name, func(t *testing.T) {
			url, p := database(t), newPlane(t)
			pid, address := p.startKine(kine, url)
			p.serve([]string{"http://" + address}, noOwnLease)
			p.populate(harness.Scaled(t, "objects", 200, 6000))
			before := p.stopAndList()
			// k3s stops its kine with the API server, so another kine serves the database for the copy.
			p.kill(pid)
			pid, address = p.startKine(kine, url)
			// kine counts the keys of the empty prefix, but does not list them.
			if out, err := p.ctl(address, "snapshot", "save", "--prefix=", "all.db"); err == nil || !strings.Contains(out, "ends in /") {
				t.Errorf("the empty prefix: %v\n%s", err, out)
			}
			main := p.move(address, "/", 3)
			p.kill(pid)
			p.serve(clientURLs(main), noOwnLease)
			p.expectContinuation(name+" to three members", before, "configmaps")

			before = p.stopAndList()
			events := p.move(main.Members[0].Endpoint(), "/registry/events/", 1)
			expect.Succeeds(t)(main.Client().Delete(t.Context(), "/registry/events/", clientv3.WithPrefix()))
			p.serve(clientURLs(main), noOwnLease, "--etcd-servers-overrides=/events#"+strings.Join(clientURLs(events), ";"))
			p.expectContinuation(name+", then events to their own cluster", before, "events")
			if left := fixture.CountKeys(main.Client(), "/registry/events/"); left != 0 {
				t.Errorf("%d events were written to the first cluster", left)
			}
			event := fixture.MustGet(t, events.Client(), "/registry/events/default/untouched").Kvs[0]
			lease := expect.ResultOf(events.Client().TimeToLive(t.Context(), clientv3.LeaseID(event.Lease)))(t)
			if lease.GrantedTTL != eventTTL || lease.TTL <= 0 {
				t.Errorf("the lease of an event from kine: %+v", lease)
			}
		})
	}
}

func newSQLite(t *testing.T) string {
	return "sqlite://" + filepath.Join(t.TempDir(), "state.db") + "?_journal_mode=WAL&_busy_timeout=30000&_txlock=immediate"
}

// newPostgres starts a server from the PATH or from Debian's package, and returns the URL of a database.
func newPostgres(t *testing.T) string {
	// The parent of t.TempDir may be closed to other users.
	dir, port := expect.ResultOf(os.MkdirTemp("", "postgres"))(t), harness.FreePort()
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	attributes := &syscall.SysProcAttr{Pdeathsig: syscall.SIGQUIT}
	if os.Geteuid() == 0 {
		// PostgreSQL refuses to run as root.
		const nobody = 65534
		attributes.Credential = &syscall.Credential{Uid: nobody, Gid: nobody}
		expect.Succeeds(t)(nil, os.Chown(dir, nobody, nobody))
	}
	command := func(name string, args ...string) *exec.Cmd {
		if debian, _ := filepath.Glob("/usr/lib/postgresql/*/bin/" + name); len(debian) > 0 {
			name = debian[len(debian)-1]
		}
		cmd := exec.Command(name, append(args, "-D", dir)...)
		cmd.Dir, cmd.SysProcAttr = dir, attributes
		return cmd
	}
	if out, err := command("initdb", "--username=kine", "--auth=trust", "--encoding=UTF8", "--no-sync").CombinedOutput(); err != nil {
		t.Fatalf("%v; install PostgreSQL\n%s", err, out)
	}
	server := command("postgres", "-h", "127.0.0.1", "-p", fmt.Sprint(port), "-k", dir, "-F")
	expect.Succeeds(t)(nil, server.Start())
	t.Cleanup(func() { _ = server.Process.Signal(syscall.SIGQUIT); _ = server.Wait() })
	expect.Eventually(t, "PostgreSQL is ready", func() bool {
		status, _ := os.ReadFile(filepath.Join(dir, "postmaster.pid"))
		return strings.Contains(string(status), "\nready")
	})
	return fmt.Sprintf("postgres://kine@127.0.0.1:%d/kubernetes?sslmode=disable", port)
}

// newMariaDB starts a server from the PATH or from Debian's package, and returns the URL of a database. The server
// listens only on a socket in a private directory, so it needs no table of users.
func newMariaDB(t *testing.T) string {
	program, err := exec.LookPath("mariadbd")
	if err != nil {
		program = "/usr/sbin/mariadbd"
	}
	// The path of t.TempDir may be too long for a socket.
	dir := expect.ResultOf(os.MkdirTemp("", "mariadb"))(t)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	socket := filepath.Join(dir, "socket")
	server := exec.Command(program, "--no-defaults", "--datadir="+dir, "--tmpdir="+dir, "--socket="+socket, "--skip-networking",
		"--skip-grant-tables", "--innodb-flush-log-at-trx-commit=0", "--user="+expect.ResultOf(user.Current())(t).Username)
	server.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	var log strings.Builder
	server.Stderr = &log
	if err := server.Start(); err != nil {
		t.Fatalf("%v; install mariadb-server-core", err)
	}
	t.Cleanup(func() {
		_ = server.Process.Kill()
		if _ = server.Wait(); t.Failed() {
			t.Logf("the log of MariaDB:\n%s", &log)
		}
	})
	expect.Eventually(t, "MariaDB listens", func() bool {
		conn, err := net.Dial("unix", socket)
		return err == nil && conn.Close() == nil
	})
	return "mysql://root@unix(" + socket + ")/kubernetes"
}

func (p *plane) startKine(program, database string) (pid int, address string) {
	address = fixture.LocalAddress(harness.FreePort())
	pid = p.start(program, "--listen-address", address, "--endpoint", database)
	expect.Eventually(p.t, "kine listens", func() bool {
		conn, err := net.Dial("tcp", address)
		return err == nil && conn.Close() == nil
	})
	return pid, address
}

func (p *plane) kill(pid int) {
	expect.Succeeds(p.t)(nil, syscall.Kill(pid, syscall.SIGKILL))
	expect.Succeeds(p.t)(syscall.Wait4(pid, nil, 0, nil))
}

func (p *plane) ctl(endpoint string, args ...string) (string, error) {
	cmd := exec.Command(fixture.OwnTools(p.t).Ours, append([]string{"ctl", "--command-timeout=1m", "--endpoints", endpoint}, args...)...)
	cmd.Dir, cmd.Env = p.files.Dir, harness.CleanEnv()
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// move founds a cluster from a snapshot of the prefix, and compares the checksums of both sides, as the manual does.
func (p *plane) move(source, prefix string, members int) *harness.Cluster {
	if out, err := p.ctl(source, "snapshot", "save", "--prefix", prefix, "moved.db"); err != nil || strings.Contains(out, "Warning") {
		p.t.Fatalf("%v\n%s", err, out)
	}
	kinds := slices.Repeat([]harness.Kind{harness.Ours}, members)
	c := harness.LaunchCluster(p.t, false, kinds, "--restore-from="+p.files.Path("moved.db"), "--watch-progress-notify-interval=5s")
	trailer := func(endpoint string) string {
		_, rest, _ := strings.Cut(expect.ResultOf(p.ctl(endpoint, "export", prefix))(p.t), "\n"+`{"keys":`)
		return expect.SplitLines(rest)[0]
	}
	if old, moved := trailer(source), trailer(c.Members[0].Endpoint()); old == "" || old != moved {
		p.t.Errorf("the exports end with %s and %s", old, moved)
	}
	const roles = "/registry/clusterroles/"
	if strings.HasPrefix(roles, prefix) {
		names := func(endpoint string) string {
			var list struct{ Entries []struct{ Key []byte } }
			out := expect.ResultOf(p.ctl(endpoint, "ls", roles, "-w=json"))(p.t)
			expect.Succeeds(p.t)(nil, json.NewDecoder(strings.NewReader(out)).Decode(&list))
			return fmt.Sprintf("%q", list.Entries)
		}
		if old, moved := names(source), names(c.Members[0].Endpoint()); old != moved || !strings.Contains(old, "Platform-Admin") {
			p.t.Errorf("ls prints\n%s\nand\n%s", old, moved)
		}
	}
	return c
}

func clientURLs(c *harness.Cluster) (urls []string) {
	for _, m := range c.Members {
		urls = append(urls, m.ClientURL())
	}
	return urls
}

func eventNamed(name string) string {
	return fmt.Sprintf(`{"metadata": {"name": %q}, "involvedObject": {"namespace": "default"}}`, name)
}

// populate creates, updates and deletes built-in and custom objects, and events, which have leases.
func (p *plane) populate(objects int) {
	p.call("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", `{"metadata": {"name": "widgets.example.com"},
		"spec": {"group": "example.com", "scope": "Namespaced", "names": {"plural": "widgets", "kind": "Widget"},
		"versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}}]}}`)
	p.waitFor(widgets)
	p.call("POST", widgets, `{"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "custom"}}`)
	p.call("POST", inDefault+"services", `{"metadata": {"name": "web"}, "spec": {"ports": [{"port": 80}]}}`)
	p.call("POST", inDefault+"events", eventNamed("untouched"))
	p.call("POST", inDefault+"events", eventNamed("written"))
	// MySQL sorts these names in another order than their bytes. The others are so many that one ends a page of a copy.
	names := []string{"Platform-Admin", "admins", "_internal", "Zed"}
	for name := "a"; len(name) < 120; name += "!" {
		names = append(names, name)
	}
	for _, name := range names {
		p.create("/apis/rbac.authorization.k8s.io/v1/clusterroles", name)
	}
	for _, resource := range []string{"secrets", "configmaps"} {
		p.create(inDefault+resource, "written")
		p.write(resource)
	}
	measure.Concurrently(p.t, 8, objects, func(i int) error {
		body, err := p.open("POST", inDefault+"configmaps", fmt.Sprintf(`{"metadata": {"name": "c%d"}, "data": {"n": "%d"}}`, i, i))
		if err == nil {
			err = body.Close()
		}
		return err
	})
	p.read("DELETE", inDefault+"configmaps/c1", "")
}

// A state is what clients have read from an API server.
type state struct {
	objects  map[string]string // the JSON of each object, by its collection, namespace and name
	versions map[string]int64  // the resourceVersion of each collection
}

// list reads all stored objects. Only resources that can be watched are stored.
func (p *plane) list() state {
	get := func(path string, into any) { expect.Succeeds(p.t)(nil, json.Unmarshal(p.read("GET", path, ""), into)) }
	var discovery struct {
		Groups []struct{ PreferredVersion struct{ GroupVersion string } }
	}
	p.waitFor("/apis/example.com/v1")
	get("/apis", &discovery)
	groups := []string{"/api/v1", "/apis/example.com/v1"}
	for _, group := range discovery.Groups {
		groups = append(groups, "/apis/"+group.PreferredVersion.GroupVersion)
	}
	all := state{map[string]string{}, map[string]int64{}}
	for _, group := range groups {
		var listed struct {
			Resources []struct {
				Name  string
				Verbs []string
			}
		}
		get(group, &listed)
		for _, resource := range listed.Resources {
			if !slices.Contains(resource.Verbs, "watch") {
				continue
			}
			var list struct {
				object
				Items []json.RawMessage
			}
			collection := group + "/" + resource.Name
			// The API server rejects lists while it fills the cache of a resource.
			p.waitFor(collection)
			get(collection, &list)
			all.versions[collection] = list.Metadata.ResourceVersion
			for _, item := range list.Items {
				var named struct {
					Metadata struct{ Namespace, Name string }
				}
				expect.Succeeds(p.t)(nil, json.Unmarshal(item, &named))
				all.objects[collection+"/"+named.Metadata.Namespace+"/"+named.Metadata.Name] = string(item)
			}
		}
	}
	return all
}

// stopAndList waits until the API server's own controllers write no more, and stops it.
func (p *plane) stopAndList() (last state) {
	expect.Eventually(p.t, "two lists are equal", func() bool {
		previous := last
		last = p.list()
		return maps.Equal(previous.objects, last.objects)
	})
	p.kill(p.pid)
	return last
}

// expectContinuation checks the objects, and then an update and a watch that are based on the state before a move.
func (p *plane) expectContinuation(move string, before state, resource string) {
	after := p.list()
	for name, old := range before.objects {
		if after.objects[name] != old {
			p.t.Errorf("%s was\n%s\nand is\n%s", name, old, after.objects[name])
		}
	}
	for name := range after.objects {
		if before.objects[name] == "" {
			p.t.Errorf("%s has appeared", name)
		}
	}
	collection := "/api/v1/" + resource
	// The object has its old resourceVersion, which the update must match.
	changed := strings.Replace(before.objects[collection+"/default/written"], `"metadata":{`, `"metadata":{"labels":{"moved":"yes"},`, 1)
	p.call("PUT", inDefault+resource+"/written", changed)
	kind, code := p.firstEvent(collection, before.versions[collection])
	outcome := "resumes"
	if kind == "ERROR" && code == 410 {
		outcome = "is told to list again"
		kind, _ = p.firstEvent(collection, after.versions[collection])
	}
	if kind != "MODIFIED" {
		p.t.Errorf("a watch misses the update; it gets %q, code %d", kind, code)
	}
	if !p.t.Failed() {
		p.t.Logf("evidence: %s: all %d objects are equal, an update of an old object is accepted, and an old watch %s",
			move, len(before.objects), outcome)
	}
}

// firstEvent watches a collection from a resourceVersion. A silent watch ends with an empty result.
func (p *plane) firstEvent(collection string, version int64) (kind string, code int) {
	path := fmt.Sprintf("%s?watch=true&timeoutSeconds=60&resourceVersion=%d", collection, version)
	body := expect.ResultOf(p.open("GET", path, ""))(p.t)
	defer body.Close()
	var event struct {
		Type   string
		Object struct{ Code int }
	}
	if err := json.NewDecoder(body).Decode(&event); err != nil && err != io.EOF {
		p.t.Fatal(err)
	}
	return event.Type, event.Object.Code
}
