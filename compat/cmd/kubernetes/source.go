package main

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"quorate/compat/harness"
)

// release is the newest one that the Go proxy has as the module k8s.io/kubernetes, without its major version.
const release = "38.0-rc.0"

// stagedModule matches a module of Kubernetes' repository that is published on its own.
var stagedModule = regexp.MustCompile(`=> \./staging/src/(\S+)`)

func kubernetesDir(name string) string {
	return filepath.Join(harness.Root(), "bin", "kubernetes", name)
}

// download returns the read-only directory of a module.
func download(module string) (string, error) {
	output, err := goTool(os.TempDir(), "mod", "download", "-json", module)
	if err != nil {
		return "", err
	}
	var downloaded struct{ Dir string }
	err = json.Unmarshal(output, &downloaded)
	return downloaded.Dir, err
}

// copyModule downloads a module into an empty directory.
func copyModule(dir, module string) error {
	downloaded, err := download(module)
	if err != nil {
		return err
	}
	return os.CopyFS(dir, os.DirFS(downloaded))
}

// source returns a directory that equals a checkout of Kubernetes, as far as its build and its tests notice.
func source() (string, error) {
	dir := kubernetesDir("v1." + release)
	if _, err := os.Stat(dir); err == nil {
		return dir, nil
	}
	partial := dir + ".new"
	if err := os.RemoveAll(partial); err != nil {
		return "", err
	}
	if err := copyModule(partial, "k8s.io/kubernetes@v1."+release); err != nil {
		return "", err
	}
	if err := linkStagedModules(partial); err != nil {
		return "", err
	}
	if err := allowScripts(filepath.Join(partial, "test", "integration")); err != nil {
		return "", err
	}
	return dir, os.Rename(partial, dir)
}

// linkStagedModules puts the published modules where the repository has their sources.
func linkStagedModules(dir string) error {
	manifest, err := os.ReadFile(filepath.Join(dir, "go.mod"))
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Join(dir, "staging/src/k8s.io"), 0o755); err != nil {
		return err
	}
	for _, match := range stagedModule.FindAllStringSubmatch(string(manifest), -1) {
		if !strings.Contains(string(manifest), match[1]+" v0.0.0") {
			continue // nothing imports it
		}
		downloaded, err := download(match[1] + "@v0." + release)
		if err != nil {
			return err
		}
		if err := os.Symlink(downloaded, filepath.Join(dir, "staging/src", match[1])); err != nil {
			return err
		}
	}
	return nil
}

// allowScripts restores the executable bits, which a module does not keep.
func allowScripts(dir string) error {
	return filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".sh" || strings.Contains(entry.Name(), "not-executable") {
			return err
		}
		return os.Chmod(path, 0o755)
	})
}

// buildFlags are the same for the servers and the tests, so that Go compiles their common packages once.
var buildFlags = []string{"-mod=mod", "-gcflags=all=-dwarf=false"}

func buildServers() error {
	dir, err := source()
	if err != nil {
		return err
	}
	minor, _, _ := strings.Cut(release, ".")
	version := fmt.Sprintf("-X %[1]s.gitMajor=1 -X %[1]s.gitMinor=%[2]s -X %[1]s.gitVersion=v1.%[3]s",
		"k8s.io/component-base/version", minor, release)
	args := append([]string{"build", "-ldflags=-s " + version, "-o", kubernetesDir("bin") + "/"}, buildFlags...)
	_, err = goTool(dir, append(args, "./cmd/kube-apiserver", "./cmd/kube-controller-manager")...)
	return err
}
