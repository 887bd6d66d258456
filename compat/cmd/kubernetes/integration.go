package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"quorate/compat/harness"
)

// integrationPackages lists the packages below test/integration whose subject is what the API server stores, lists and
// watches. The others test controllers, the scheduler or authorization.
var integrationPackages = []string{
	"apimachinery", "apiserver", "apiserver/storage", "client", "dryrun", "etcd", "events", "garbagecollector", "namespace",
}

// ownNetwork prepares a new network namespace, and then runs its arguments. The tests would otherwise use any store
// that listens on port 2379. An API server does not start without a default route.
const ownNetwork = `ip link set lo up && ip link add near type veth peer name far && ip link set far up &&
	ip address add 192.0.2.1/24 dev near && ip link set near up && ip route add default via 192.0.2.2 && exec "$@"`

// testIntegration runs the tests unmodified. They take long, so only those that fail or skip on Quorate run on etcd too.
func testIntegration(pattern string) error {
	tools, err := harness.LoadTools()
	if err != nil {
		return err
	}
	dir, err := source()
	if err != nil {
		return err
	}
	fmt.Printf("evidence: Kubernetes 1.%s on Quorate; the counts include subtests\n", release)
	fmt.Println("evidence: | package | passed | failed | skipped | failed on etcd too |")
	fmt.Println("evidence: |---|---|---|---|---|")
	var failures []error
	passed := 0
	for _, name := range integrationPackages {
		folder := filepath.Join(dir, "test", "integration", name)
		program := filepath.Join(kubernetesDir("tests"), strings.ReplaceAll(name, "/", "-"))
		if _, err := goTool(folder, append([]string{"test", "-c", "-vet=off", "-ldflags=-s", "-o", program}, buildFlags...)...); err != nil {
			return err
		}
		ours, etcd := integrate(folder, program, pattern, tools.Ours, "quorate"), results{}
		if doubtful := ours.notPassed(); len(doubtful) > 0 {
			etcd = integrate(folder, program, "^("+strings.Join(doubtful, "|")+")$", tools.Etcd, "etcd")
		}
		fmt.Printf("evidence: | %s | %s | %s |\n", name, ours.cells(), strings.Join(etcd.topLevel("FAIL"), ", "))
		for _, difference := range differences(etcd, ours) {
			failures = append(failures, fmt.Errorf("%s: %s", name, difference))
		}
		passed += len(ours.topLevel("PASS"))
	}
	if passed == 0 {
		failures = append(failures, errors.New("no test has passed"))
	}
	fmt.Printf("evidence: %d tests passed, without their subtests\n", passed)
	fmt.Println("the logs are in", kubernetesDir("tests"))
	return errors.Join(failures...)
}

// integrate runs a test program in its source folder. The program starts the `etcd` that it finds in the PATH.
func integrate(folder, program, pattern, server, name string) results {
	path, err := os.MkdirTemp("", "kubernetes")
	if err != nil {
		return results{err: err}
	}
	defer os.RemoveAll(path)
	if err := os.Symlink(server, filepath.Join(path, "etcd")); err != nil {
		return results{err: err}
	}
	cmd := exec.Command("unshare", "--map-root-user", "--net", "sh", "-c", ownNetwork, "sh",
		program, "-test.v", "-test.timeout=1h", "-test.run="+pattern)
	cmd.Dir = folder
	cmd.Env = append(harness.CleanEnv(), "KUBE_INTEGRATION_ETCD_URL=", "PATH="+path+":"+os.Getenv("PATH"))
	return record(cmd, program+"."+name+".log")
}
