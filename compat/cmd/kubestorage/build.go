package main

import (
	"crypto/sha256"
	_ "embed"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"quorate/compat/harness"
)

const (
	module = "k8s.io/apiserver@v0.38.0"
	// The module needs a newer Go than the rest of compat/. The go command downloads this toolchain as a module.
	toolchain = "go1.27.3"
)

//go:embed testdata/server.go
var serverSource []byte

// build returns the directory of the test programs. It compiles them once for each version of their sources.
func build() (string, error) {
	digest := sha256.Sum256(fmt.Append(nil, module, toolchain, packages, serverSource))
	dir := filepath.Join(harness.Root(), "bin", "kubestorage", fmt.Sprintf("%x", digest[:6]))
	if _, err := os.Stat(dir); err == nil {
		return dir, nil
	}
	source, err := os.MkdirTemp("", "kubestorage")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(source)
	if err := copyModule(source); err != nil {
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

// copyModule downloads the module into an empty directory, and replaces its test server.
func copyModule(dir string) error {
	output, err := goTool(dir, "mod", "download", "-json", module)
	if err != nil {
		return err
	}
	var downloaded struct{ Dir string }
	if err := json.Unmarshal(output, &downloaded); err != nil {
		return err
	}
	if err := os.CopyFS(dir, os.DirFS(downloaded.Dir)); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "pkg/storage/etcd3/testserver/test_server.go"), serverSource, 0o644)
}

func goTool(dir string, args ...string) ([]byte, error) {
	cmd := exec.Command("go", args...)
	cmd.Dir, cmd.Stderr = dir, os.Stderr
	cmd.Env = append(os.Environ(), "GOTOOLCHAIN="+toolchain)
	output, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s: %w\n%s", cmd, err, output)
	}
	return output, nil
}
