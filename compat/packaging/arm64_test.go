//go:build packaging && full

package packaging

import (
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"go.etcd.io/etcd/api/v3/version"
)

// The packages are installed in the amd64 Debian, whose shell runs their scripts. Only their programs run under QEMU.
func init() {
	packageTests["DebArm64"] = func(t *testing.T, m *machine) {
		run(t, "cp", artifact(t, "quorate_*_arm64.deb"), m.path(debPath))
		m.shell(t, "dpkg --add-architecture arm64; dpkg --install "+debPath)
		m.requireServiceActions(t, "start")
		m.emulator = []string{addEmulator(t, m.root)}
		m.serve(t, 2379, "installed")
	}
	packageTests["RpmArm64"] = func(t *testing.T, m *machine) {
		m.rpm(t, "--install", "--ignorearch", artifact(t, "quorate-*.aarch64.rpm"))
		m.emulator = []string{addEmulator(t, m.root)}
		m.serve(t, 2379, "installed")
	}
}

// addEmulator copies QEMU into a root directory, and returns its path there.
func addEmulator(t *testing.T, root string) string {
	run(t, "cp", must(exec.LookPath(emulators["arm64"])), filepath.Join(root, "qemu"))
	return "/qemu"
}

func TestArm64ImagesServeAKey(t *testing.T) {
	t.Parallel()
	for name, tag := range map[string]string{"etcd": "v" + version.Version, "quorate": quorateVersion(t)} {
		t.Run(name, func(t *testing.T) {
			tagged := image(t, name, tag)
			settings, c := inspect(t, tagged), newContainer(t, tagged, "arm64")
			c.program = addEmulator(t, c.root)
			command := slices.Concat(settings.Entrypoint, settings.Cmd, []string{"--data-dir", "/tmp/data"})
			// QEMU does not search the PATH.
			command[0] = filepath.Join("/usr/local/bin", filepath.Base(command[0]))
			member := c.start(t, append([]string{c.program}, command...), nil)
			c.putAndGet(t, name, c.exec(c.program, "/usr/local/bin/etcdctl")...)
			requireCleanStop(t, member)
		})
	}
}

// jemalloc aborts at startup on a kernel whose pages are larger than those it was built for.
func TestArm64RunsWithLargePages(t *testing.T) {
	t.Parallel()
	etcd := filepath.Join(unpack(t, artifact(t, "etcd-v*-linux-arm64.tar.gz"), "etcd"), "etcd")
	text := run(t, emulators["arm64"], "-p", "65536", etcd, "--version")
	requireContains(t, "--version", text, "linux/arm64")
}
