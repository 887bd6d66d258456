// Command kubestorage runs the tests of Kubernetes' etcd3 store and watch cache against real etcd and against Quorate.
// It fails if a test that passes with etcd does not pass with Quorate.
//
// The tests are compiled in a temporary copy of k8s.io/apiserver, in which testdata/server.go replaces the code that
// starts etcd. The test programs and their logs stay in compat/bin/kubestorage.
//
// Run it on an idle machine: some of Kubernetes' tests wait only 150 ms for a watch event.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"

	"quorate/compat/harness"
)

// packages lists the tested packages below pkg/storage.
var packages = []string{"etcd3", "cacher", "cacher/delegator"}

func main() {
	pattern := flag.String("run", "", "run only the tests that match this pattern")
	flag.Parse()
	if err := run(*pattern); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(pattern string) error {
	tools, err := harness.LoadTools()
	if err != nil {
		return err
	}
	dir, err := build()
	if err != nil {
		return err
	}
	// The tests mostly wait, so all runs share the time.
	var group sync.WaitGroup
	etcd, ours := make([]results, len(packages)), make([]results, len(packages))
	for i, name := range packages {
		program := filepath.Join(dir, filepath.Base(name)+".test")
		group.Go(func() { etcd[i] = test(program, pattern, tools.Etcd, program+".etcd.log") })
		group.Go(func() { ours[i] = test(program, pattern, tools.Ours, program+".quorate.log") })
	}
	group.Wait()

	fmt.Printf("evidence: %s; the counts include subtests\n", module)
	fmt.Println("evidence: | package | server | passed | failed | skipped | servers started |")
	fmt.Println("evidence: |---|---|---|---|---|---|")
	var failures []error
	servers := 0
	for i, name := range packages {
		fmt.Printf("evidence: | %s | etcd | %s |\n", name, etcd[i].cells())
		fmt.Printf("evidence: | %s | Quorate | %s |\n", name, ours[i].cells())
		for _, difference := range differences(etcd[i], ours[i]) {
			failures = append(failures, fmt.Errorf("%s: %s", name, difference))
		}
		servers += etcd[i].servers
	}
	if servers == 0 {
		failures = append(failures, errors.New("no test has started etcd, so nothing was compared"))
	}
	fmt.Println("the logs are in", dir)
	return errors.Join(failures...)
}

// test runs one test program against one server binary, and saves its output.
func test(program, pattern, server, log string) results {
	cmd := exec.Command(program, "-test.v", "-test.timeout=30m", "-test.parallel=8", "-test.run="+pattern)
	cmd.Env = append(harness.CleanEnv(), "KUBESTORAGE_SERVER="+server)
	file, err := os.Create(log)
	if err != nil {
		return results{err: err}
	}
	defer file.Close()
	cmd.Stdout, cmd.Stderr = file, file
	// Failed tests also make the program fail. The output says whether it ran to its end.
	if err := cmd.Run(); cmd.ProcessState == nil {
		return results{err: err}
	}
	output, err := os.ReadFile(log)
	if err != nil {
		return results{err: err}
	}
	return parse(string(output))
}
