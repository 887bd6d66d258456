package main

import (
	"crypto/sha256"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"sync"

	"quorate/compat/harness"
)

const module = "k8s.io/apiserver@v0.38.0"

// packages lists the tested packages below pkg/storage.
var packages = []string{"etcd3", "cacher", "cacher/delegator"}

// testStorage runs the tests on both servers, with testdata/server.go in place of the code that starts etcd.
func testStorage(pattern string) error {
	tools, err := harness.LoadTools()
	if err != nil {
		return err
	}
	dir, err := buildStorageTests()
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
		fmt.Printf("evidence: | %s | etcd | %s | %d |\n", name, etcd[i].cells(), etcd[i].servers)
		fmt.Printf("evidence: | %s | Quorate | %s | %d |\n", name, ours[i].cells(), ours[i].servers)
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

// test runs one test program against one server binary.
func test(program, pattern, server, log string) results {
	cmd := exec.Command(program, "-test.v", "-test.timeout=30m", "-test.parallel=8", "-test.run="+pattern)
	cmd.Env = append(harness.CleanEnv(), "KUBESTORAGE_SERVER="+server)
	return record(cmd, log)
}

//go:embed testdata/server.go
var serverSource []byte

// buildStorageTests returns the directory of the test programs. It compiles them once for each version of their sources.
func buildStorageTests() (string, error) {
	digest := sha256.Sum256(fmt.Append(nil, module, runtime.Version(), packages, serverSource))
	dir := kubernetesDir(fmt.Sprintf("storage-%x", digest[:6]))
	if _, err := os.Stat(dir); err == nil {
		return dir, nil
	}
	source, err := os.MkdirTemp("", "kubestorage")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(source)
	if err := copyModule(source, module); err != nil {
		return "", err
	}
	if err := os.WriteFile(filepath.Join(source, "pkg/storage/etcd3/testserver/test_server.go"), serverSource, 0o644); err != nil {
		return "", err
	}
	// -trimpath lets Go's cache serve a later copy. Without inlining and debug information, the build is much shorter.
	args := []string{"test", "-c", "-vet=off", "-trimpath", "-gcflags=all=-l -dwarf=false", "-ldflags=-w", "-o", dir + ".new/"}
	for _, name := range packages {
		args = append(args, "./pkg/storage/"+name)
	}
	if _, err := goTool(source, args...); err != nil {
		return "", err
	}
	return dir, os.Rename(dir+".new", dir)
}
