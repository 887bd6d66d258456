//go:build soak

package performance

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/measure"
	"quorate/compat/internal/observe"
	"quorate/compat/internal/page"
)

// TestMeasurePlan compares the CPU of each source's plan with that of one `get --prefix` and the bare transactions, at
// two sizes. Each figure includes the client and the member.
func TestMeasurePlan(t *testing.T) {
	keys, rounds := harness.Scaled(t, "keys", 20_000, 100_000), harness.Scaled(t, "rounds", 3, 5)
	costs := map[int]map[string][]float64{keys / 10: {}, keys: {}}
	for range rounds {
		for size, all := range costs {
			// A subtest removes its files when it ends.
			if !t.Run(fmt.Sprint(size), func(t *testing.T) {
				for step, cost := range planCosts(t, size) {
					all[step] = append(all[step], cost.Seconds())
				}
			}) {
				return
			}
		}
	}
	median := func(size int, step string) float64 { return measure.MedianOf(costs[size][step]) }
	floor := median(keys, "get") + median(keys, "transactions")
	t.Logf("\nevidence: | step | CPU, s | against get and transactions | against a tenth of the keys |\nevidence: |---|---|---|---|")
	for _, step := range []string{"get", "transactions", "import", "undo", "backup undo", "export", "backup diff"} {
		cost := median(keys, step)
		growth := cost / median(keys/10, step)
		t.Logf("\nevidence: | %s | %.3f | %.2f | %.1f |", step, cost, cost/floor, growth)
		// The commands of the backup also restore it, which depends on its history rather than on the plan.
		if (step == "import" || step == "undo") && (cost > 3*floor || growth > 12) {
			t.Errorf("%s costs %.2f times the floor, and grows %.1f times", step, cost/floor, growth)
		}
	}
}

// planCosts measures each step once. Every plan overwrites all keys.
func planCosts(t *testing.T, keys int) map[string]time.Duration {
	dir, costs := t.TempDir(), map[string]time.Duration{}
	backup := "file://" + dir + "/backup"
	m := harness.Launch(t, harness.Ours, "--backup-to="+backup, "--backup-interval=100ms")
	defer harness.MustStop(t, m)
	client, endpoint := fixture.Client(t, m), "--endpoints="+m.Endpoint()
	command := func(args ...string) *exec.Cmd {
		cmd := exec.Command(fixture.OwnTools(t).Ours, args...)
		cmd.Dir, cmd.Env = dir, append(harness.CleanEnv(), "ETCD_BACKUP_TO="+backup)
		return cmd
	}
	// settle waits for the upload, so that its CPU counts for the step that has caused it.
	settle := func() {
		revision := float64(fixture.MustGet(t, client, "none").Header.Revision)
		expect.Eventually(t, "the backup is current", func() bool { return observe.Scrape(m)["quorate_backup_restorable_revision"] >= revision })
	}
	run := func(step string, args ...string) {
		before, cmd := measure.CPUTime(t, m), command(args...)
		cmd.Stderr = t.Output()
		expect.Succeeds(t)(nil, cmd.Run())
		settle()
		costs[step] = measure.CPUTime(t, m) - before + cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	}
	// write returns the revision afterwards, and the CPU of this process.
	write := func(letter string) (revision string, own time.Duration) {
		value, before := strings.Repeat(letter, 256), measure.ProcessCPUTime(t, os.Getpid())
		for first := 0; first < keys; first += 128 {
			var puts []clientv3.Op
			for i := first; i < min(first+128, keys); i++ {
				puts = append(puts, clientv3.OpPut(fmt.Sprintf("/app/service-%04d/key-%03d", i/100, i%100), value))
			}
			revision = fmt.Sprint(expect.ResultOf(client.Txn(t.Context()).Then(puts...).Commit())(t).Header.Revision)
		}
		own = measure.ProcessCPUTime(t, os.Getpid()) - before
		settle()
		return revision, own
	}
	first, _ := write("a")
	run("get", "ctl", endpoint, "get", "--prefix", "/app/")
	run("export", "ctl", endpoint, "export", "/app/", "first.jsonl")
	before := measure.CPUTime(t, m)
	second, own := write("b")
	costs["transactions"] = measure.CPUTime(t, m) - before + own
	run("backup diff", "backup", "diff", "--prefix=/app/", "--from-revision="+first)
	run("backup undo", "backup", "undo", endpoint, "--prefix=/app/", "--revision="+first, "--yes")
	run("undo", "ctl", endpoint, "undo", "--prefix=/app/", "--rev="+second, "--yes")
	run("import", "ctl", endpoint, "import", "first.jsonl", "--prune", "--yes")
	if last := fixture.MustGet(t, client, "/app/service-0000/key-000").Kvs[0]; last.Version != 5 || last.Value[0] != 'a' {
		t.Fatalf("a plan has not overwritten %v", last)
	}
	return costs
}

// TestKubernetesGetsObjectsBack deletes a Secret and a namespace through a real API server, and runs the manual's commands.
func TestKubernetesGetsObjectsBack(t *testing.T) {
	m, p := harness.Launch(t, harness.Ours), newPlane(t)
	client := fixture.Client(t, m)
	p.serve([]string{m.ClientURL()})
	controllers := p.startControllers()
	follow := func(marker string, revision int64) {
		shell := exec.Command("bash", "-ec", page.Code(t, "tasks/kubernetes.md", marker, "--rev 1200", fmt.Sprint("--yes --rev ", revision)))
		shell.Env = append(page.Environment(t), "ETCDCTL_ENDPOINTS="+m.Endpoint())
		out, err := shell.CombinedOutput()
		if err != nil || strings.Contains(string(out), "hunter") {
			t.Fatalf("%v\n%s", err, out)
		}
	}
	// contents lists the name, the UID and the data of each object.
	contents := func(namespace string) (all []string) {
		for _, path := range []string{"/api/v1/namespaces?fieldSelector=metadata.name=%s", "/api/v1/namespaces/%s/secrets", "/api/v1/namespaces/%s/configmaps",
			"/api/v1/namespaces/%s/pods", "/api/v1/namespaces/%s/services", "/apis/apps/v1/namespaces/%s/deployments", "/apis/apps/v1/namespaces/%s/replicasets"} {
			var list struct {
				Items []struct {
					Metadata struct{ Name, UID, DeletionTimestamp string }
					Data     map[string]string
				}
			}
			expect.Succeeds(t)(nil, json.Unmarshal(p.read("GET", fmt.Sprintf(path, namespace), ""), &list))
			for _, item := range list.Items {
				all = append(all, fmt.Sprint(path, item))
			}
		}
		return all
	}
	await := func(what, namespace string, want []string) {
		expect.Eventually(t, what, func() bool { return slices.Equal(contents(namespace), want) })
	}
	secret := func(method, path, name, password string) {
		p.call(method, path, fmt.Sprintf(`{"metadata": {"name": %q}, "stringData": {"password": %q}}`, name, password))
	}
	const shop, other = namespaces + "/shop", namespaces + "/shop-2"
	for _, name := range []string{"shop", "shop-2"} {
		p.create(namespaces, name)
		p.waitFor(namespaces + "/" + name + "/configmaps/kube-root-ca.crt")
		secret("POST", namespaces+"/"+name+"/secrets", "db", "hunter1")
		p.create(namespaces+"/"+name+"/configmaps", "shop")
		p.call("POST", namespaces+"/"+name+"/services", `{"metadata": {"name": "web"}, "spec": {"ports": [{"port": 80}]}}`)
		p.call("POST", "/apis/apps/v1/namespaces/"+name+"/deployments", `{"metadata": {"name": "web"}, "spec": {"replicas": 2,
			"selector": {"matchLabels": {"app": "web"}}, "template": {"metadata": {"labels": {"app": "web"}},
			"spec": {"containers": [{"name": "web", "image": "web"}]}}}}`)
		expect.Eventually(t, "the pods exist", func() bool { return len(p.call("GET", namespaces+"/"+name+"/pods", "").Items) == 2 })
	}

	secret("POST", shop+"/secrets", "db-replica", "hunter2")
	revision := fixture.MustGet(t, client, "none").Header.Revision
	secret("PUT", shop+"/secrets/db-replica", "db-replica", "hunter3")
	secret("POST", shop+"/secrets", "db-new", "hunter4")
	complete := contents("shop")
	p.read("DELETE", shop+"/secrets/db", "")
	follow("--only-key /registry/secrets/", revision)
	await("only the Secret is back", "shop", complete)

	revision = fixture.MustGet(t, client, "none").Header.Revision
	p.read("DELETE", shop, "")
	await("the namespace is gone", "shop", nil)
	secret("PUT", other+"/secrets/db", "db", "hunter5")
	p.read("DELETE", other+"/configmaps/shop", "")
	untouched := contents("shop-2")
	p.kill(controllers)
	follow("--match", revision)
	await("the namespace is back", "shop", complete)
	p.startControllers()
	await("the controllers leave the objects", "shop", complete)
	await("the other namespace is untouched", "shop-2", untouched)
}
