//go:build packaging && full

package packaging

import (
	"bytes"
	"debug/elf"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/version"
)

// emulators maps each architecture of a release to the program that runs it on any machine.
var emulators = map[string]string{"amd64": "qemu-x86_64-static", "arm64": "qemu-aarch64-static"}

func TestEveryArchitectureRuns(t *testing.T) {
	t.Parallel()
	for arch, qemu := range emulators {
		t.Run(arch, func(t *testing.T) {
			top, n := unpack(t, artifact(t, "etcd-v*-linux-"+arch+".tar.gz")), newNetwork(t)
			etcd := filepath.Join(top, "etcd")
			start(t, n.command(qemu, etcd, "--data-dir", filepath.Join(t.TempDir(), "data")))
			n.putAndGet(t, arch, qemu, filepath.Join(top, "etcdctl"))
			for name, tag := range map[string]string{"etcd": "v" + version.Version, "quorate": quorateVersion(t)} {
				bundle := unpackImage(t, image(t, name, tag), arch)
				run(t, "cmp", etcd, filepath.Join(bundle, "rootfs/usr/local/bin/etcd"))
			}
			t.Logf("evidence: %s: the archive serves a key under qemu, and both images contain its binary", arch)
		})
	}
}

func TestBinariesNameNoDirectoryOfTheBuildMachine(t *testing.T) {
	t.Parallel()
	for _, archive := range artifacts(t, "etcd-v*.tar.gz") {
		binary := must(os.ReadFile(filepath.Join(unpack(t, archive, "etcd"), "etcd")))
		for _, path := range []string{repository(t) + "/", "/.cargo/"} {
			if bytes.Contains(binary, []byte(path)) {
				t.Errorf("%s contains the path %s", filepath.Base(archive), path)
			}
		}
	}
}

func TestBinariesNameTheirPublishedSymbolFile(t *testing.T) {
	t.Parallel()
	for _, archive := range artifacts(t, "etcd-v*.tar.gz") {
		binary := must(elf.Open(filepath.Join(unpack(t, archive, "etcd"), "etcd")))
		defer binary.Close()
		link := binary.Section(".gnu_debuglink")
		if link == nil {
			t.Fatalf("the binary of %s has no debug link", filepath.Base(archive))
		}
		name, _, _ := strings.Cut(string(must(link.Data())), "\x00")
		run(t, "gzip", "--test", artifact(t, name+".gz"))
	}
}

func TestSyftReadsEveryComponentOfTheSBOM(t *testing.T) {
	t.Parallel()
	for _, path := range artifacts(t, "*.cdx.json") {
		found := run(t, "env", "SYFT_CHECK_FOR_APP_UPDATE=false", "syft", "convert", path, "-o", "purls")
		components := readSBOM(path).Components
		for _, component := range components {
			requireContains(t, "the output of syft", found, component.Purl+"\n")
		}
		t.Logf("evidence: syft reads all %d components of `%s`", len(components), filepath.Base(path))
	}
}
