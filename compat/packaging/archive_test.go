//go:build packaging

package packaging

import (
	"crypto/sha256"
	"debug/elf"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/version"
)

// quorateVersion reads the version of the workspace.
func quorateVersion(t testing.TB) string {
	manifest := must(os.ReadFile(filepath.Join(repository(t), "Cargo.toml")))
	return string(regexp.MustCompile(`(?m)^version = "(.+)"$`).FindSubmatch(manifest)[1])
}

// unpack extracts an archive as kubespray does, or only the named files of it.
func unpack(t testing.TB, archive string, names ...string) string {
	t.Helper()
	directory := t.TempDir()
	args := []string{"-xzf", archive, "-C", directory, "--strip-components=1"}
	for _, name := range names {
		args = append(args, strings.TrimSuffix(filepath.Base(archive), ".tar.gz")+"/"+name)
	}
	run(t, "tar", args...)
	return directory
}

func requireContains(t testing.TB, what, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%s lacks %q", what, part)
		}
	}
}

func TestChecksumsCoverEveryArtifact(t *testing.T) {
	t.Parallel()
	sums := artifact(t, "SHA256SUMS")
	check := exec.Command("sha256sum", "--check", "--strict", sums)
	check.Dir = filepath.Dir(sums)
	if checked, all := strings.Count(succeed(t, check), "\n"), artifacts(t, "*"); checked != len(all)-1 {
		t.Errorf("SHA256SUMS has %d lines for %v", checked, all)
	}
}

func TestArchive(t *testing.T) {
	t.Parallel()
	archive := nativeArchive(t)
	if !strings.HasPrefix(filepath.Base(archive), "etcd-v"+version.Version+"-linux-") {
		t.Errorf("%s is not named after etcd %s", archive, version.Version)
	}
	top := unpack(t, archive)
	etcd, etcdctl := filepath.Join(top, "etcd"), filepath.Join(top, "etcdctl")

	t.Run("programs copied by name work in an empty root", func(t *testing.T) {
		root, n := t.TempDir(), newNetwork(t)
		for _, name := range []string{"etcd", "etcdctl", "etcdutl"} {
			run(t, "cp", "--no-dereference", filepath.Join(top, name), root)
		}
		run(t, "install", "-D", "/etc/hosts", filepath.Join(root, "etc/hosts"))
		start(t, n.command("chroot", root, "/etcd"))
		n.putAndGet(t, "archive", "chroot", root, "/etcdctl")
		n.run(t, "chroot", root, "/etcdctl", "snapshot", "save", "/backup.db")
		n.run(t, "chroot", root, "/etcdutl", "snapshot", "status", "/backup.db")
	})

	t.Run("one program can be extracted alone", func(t *testing.T) {
		alone := filepath.Join(unpack(t, archive, "etcdutl"), "etcdutl")
		requireContains(t, "version", run(t, alone, "version"), "etcdutl version: "+version.Version)
	})

	t.Run("installers can parse the version", func(t *testing.T) {
		text := run(t, etcd, "--version")
		// kubespray matches this line, and Kubernetes takes its third word.
		if first, _, _ := strings.Cut(text, "\n"); first != "etcd Version: "+version.Version {
			t.Errorf("the first line is %q", first)
		}
		requireContains(t, "--version", text, "quorate-"+quorateVersion(t)+"\n")
	})

	t.Run("names resolve without the host's NSS modules", func(t *testing.T) {
		// If glibc followed this configuration, it would load a module and never read /etc/hosts.
		root, n := t.TempDir(), newNetwork(t)
		writeFile(t, filepath.Join(root, "etc/nsswitch.conf"), "hosts: myhostname mdns4 resolve\n")
		writeFile(t, filepath.Join(root, "etc/hosts"), "127.0.0.1 member.test\n")
		run(t, "cp", etcdctl, root)
		start(t, n.command(etcd, "--data-dir", filepath.Join(t.TempDir(), "data")))
		n.putAndGet(t, "name", etcdctl)
		n.run(t, "chroot", root, "/etcdctl", "--endpoints=member.test:2379", "get", "name")
	})

	t.Run("manual pages", func(t *testing.T) {
		for name, parts := range map[string][]string{
			"quorate": {"--listen-client-urls", "quorate grpc-proxy start", "quorate cert renew"},
			"etcd":    {"--listen-client-urls", "etcd gateway start"},
			"etcdctl": {"etcdctl member add", "--peer-urls", "--dial-timeout"},
			"etcdutl": {"etcdutl snapshot restore", "--bump-revision"},
		} {
			page := filepath.Join(top, "share/man/man1", name+".1")
			warnings := must(exec.Command("groff", "-man", "-Tutf8", "-ww", "-z", page).CombinedOutput())
			if len(warnings) > 0 {
				t.Errorf("%s", warnings)
			}
			requireContains(t, page, run(t, "groff", "-man", "-Tascii", "-P-cbou", page), parts...)
		}
	})

	t.Run("completion", func(t *testing.T) {
		script := `source "$1"; COMP_WORDS=("$2" member prom); COMP_CWORD=2; _etcdctl; echo "${COMPREPLY[@]}"`
		file := filepath.Join(top, "share/bash-completion/completions/etcdctl")
		if words := run(t, "bash", "-c", script, "bash", file, etcdctl); words != "promote\n" {
			t.Errorf("`etcdctl member prom` is completed to %q", words)
		}
		script = `source "$1"; COMP_WORDS=("$2" cert ren); COMP_CWORD=2; _quorate; echo "${COMPREPLY[@]}"`
		if words := run(t, "bash", "-c", script, "bash", filepath.Join(file, "../quorate"), etcd); words != "renew\n" {
			t.Errorf("`quorate cert ren` is completed to %q", words)
		}
	})

	t.Run("licences and SBOM", func(t *testing.T) {
		requireContains(t, "LICENSE", readFile(filepath.Join(top, "LICENSE")), "Apache License")
		notices := readFile(filepath.Join(top, "THIRD-PARTY-LICENSES"))
		requireContains(t, "the notices", notices, "GNU LESSER GENERAL PUBLIC LICENSE", "Tokio Contributors")
		requireContains(t, "the SBOM", readFile(artifact(t, "*-"+runtime.GOARCH+".cdx.json")), "pkg:npm/preact@", "pkg:npm/%40codemirror/view@")
		checkSBOM(t, etcd, notices)
	})
}

// sbom has the fields of a CycloneDX document that the tests read.
type sbom struct {
	Metadata struct {
		Component struct{ Hashes []struct{ Content string } }
	}
	Components []struct{ Name, Version, Purl string }
}

func readSBOM(path string) (document sbom) {
	must(0, json.Unmarshal([]byte(readFile(path)), &document))
	return document
}

// checkSBOM compares the SBOM with the notices, and with the source paths of crates that panic
// messages leave in the binary.
func checkSBOM(t *testing.T, binary, notices string) {
	document := readSBOM(artifact(t, "*-"+runtime.GOARCH+".cdx.json"))
	content := must(os.ReadFile(binary))
	if hash := document.Metadata.Component.Hashes[0].Content; hash != fmt.Sprintf("%x", sha256.Sum256(content)) {
		t.Errorf("the SBOM describes another binary, %s", hash)
	}
	var listed []string
	for _, component := range document.Components {
		listed = append(listed, component.Name+"-"+component.Version)
		requireContains(t, "the notices", notices, component.Name+" "+component.Version+": ")
	}
	file := must(elf.Open(binary))
	defer file.Close()
	paths := regexp.MustCompile(`/registry/src/[^/]+/([^/]+)/`)
	linked := map[string]bool{}
	for _, match := range paths.FindAllSubmatch(must(file.Section(".rodata").Data()), -1) {
		linked[string(match[1])] = true
	}
	if len(linked) == 0 {
		t.Error("the binary names no crate")
	}
	for crate := range linked {
		if !slices.Contains(listed, crate) {
			t.Errorf("the binary contains %s, but the SBOM does not", crate)
		}
	}
}

func readFile(path string) string {
	return string(must(os.ReadFile(path)))
}

func writeFile(t testing.TB, path, text string) {
	t.Helper()
	must(0, os.MkdirAll(filepath.Dir(path), 0o755))
	must(0, os.WriteFile(path, []byte(text), 0o644))
}
