//go:build kubelet

package kubelet

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
)

// registry is the made-up registry in the names of all images.
const registry = "lab.test"

var (
	repository = filepath.Dir(harness.Root())
	scripts    = filepath.Join(harness.Root(), "kubelet/lab")
	tools      = filepath.Join(repository, "target/tools/kubelet")
)

// artifact returns the path of the release's file that is named PREFIX*SUFFIX, and the text between the two.
func artifact(t *testing.T, prefix, suffix string) (path, between string) {
	t.Helper()
	pattern := filepath.Join(os.Getenv("QUORATE_ARTIFACTS"), prefix+"*"+suffix)
	paths, _ := filepath.Glob(pattern)
	if len(paths) != 1 {
		t.Fatalf("%d files match %s; set QUORATE_ARTIFACTS to the output of cargo xtask release", len(paths), pattern)
	}
	between = strings.TrimSuffix(strings.TrimPrefix(filepath.Base(paths[0]), prefix), suffix)
	return expect.ResultOf(filepath.Abs(paths[0]))(t), between
}

// unpackPrograms puts the programs of the release archive into a directory.
func (s shell) unpackPrograms(directory string) {
	archive, _ := artifact(s.t, "etcd-v", "-linux-amd64.tar.gz")
	s.run("mkdir -p %[1]q; tar -xzf %q -C %[1]q --strip-components=1", directory, archive)
}

// versions returns the version of etcd that a binary announces, and its own if the binary is Quorate.
func versions(t *testing.T, binary string) (etcd, quorate string) {
	for line := range strings.Lines(localShell(t).run("%q --version", binary)) {
		if rest, found := strings.CutPrefix(line, "etcd Version: "); found {
			etcd = strings.TrimSpace(rest)
		} else if rest, found := strings.CutPrefix(line, "Git SHA: quorate-"); found {
			quorate = strings.TrimSpace(rest)
		}
	}
	return etcd, quorate
}

// buildImage returns the archive of an image that is not part of the release. See lab/image for the arguments.
func buildImage(t *testing.T, name, settings string, programs ...string) string {
	s := localShell(t)
	s.run("%q image.tar %q '%s' '%s'", scripts+"/image", name, settings, strings.Join(programs, "' '"))
	return filepath.Join(s.dir, "image.tar")
}

// buildChecker returns the path of cmd/checker.
func buildChecker(t *testing.T) string {
	s := localShell(t)
	s.run(`go build -C %q -buildvcs=false -ldflags=-w -o "$PWD/checker" ./cmd/checker`, harness.Root())
	return filepath.Join(s.dir, "checker")
}
