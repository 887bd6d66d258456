// Command kubernetes builds Kubernetes from its Go modules, and runs its tests on Quorate.
//
//	build                  builds kube-apiserver and kube-controller-manager into compat/bin/kubernetes/bin
//	storage [PATTERN]      runs the tests of the etcd3 store and the watch cache
//	integration [PATTERN]  runs the integration tests that concern the store
//
// A run fails if a test that passes with etcd does not pass with Quorate. PATTERN selects tests, as for `go test -run`.
// Use an idle machine: some of the tests wait only 150 ms for a watch event.
package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
)

func main() {
	if err := run(append(os.Args[1:], "", "")); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(words []string) error {
	switch command, pattern := words[0], words[1]; command {
	case "build":
		return buildServers()
	case "storage":
		return testStorage(pattern)
	case "integration":
		return testIntegration(pattern)
	}
	return errors.New("usage: kubernetes build | storage [PATTERN] | integration [PATTERN]")
}

func goTool(dir string, args ...string) ([]byte, error) {
	cmd := exec.Command("go", args...)
	cmd.Dir, cmd.Stderr = dir, os.Stderr
	cmd.Env = append(os.Environ(), "GOWORK=off")
	output, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s: %w\n%s", cmd, err, output)
	}
	return output, nil
}
