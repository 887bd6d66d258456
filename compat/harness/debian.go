package harness

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
)

// Etcd34 unpacks Debian's etcd 3.4 once, and returns the path of etcd; etcdctl is in the same directory. 3.4 is the
// last release line with the v2 API, and its Go module cannot be built together with the others.
func Etcd34() (string, error) { return etcd34() }

var etcd34 = sync.OnceValues(func() (string, error) {
	defer lock("etcd-3.4")()
	bin := filepath.Join(Root(), "bin", "3.4")
	etcd := filepath.Join(bin, "etcd")
	if _, err := os.Stat(etcd); err == nil {
		return etcd, nil
	}
	if err := os.MkdirAll(filepath.Dir(bin), 0o755); err != nil {
		return "", err
	}
	dir, err := os.MkdirTemp(filepath.Dir(bin), "debian-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(dir)
	download := func() error { return run(dir, "apt-get", "download", "etcd-server", "etcd-client") }
	if err := download(); err != nil {
		// The package lists are empty on a machine that has never run apt-get update.
		if update := run(dir, "apt-get", "update"); update != nil {
			return "", fmt.Errorf("%w\n%w", err, update)
		}
		if err := download(); err != nil {
			return "", err
		}
	}
	packages, err := filepath.Glob(filepath.Join(dir, "*.deb"))
	if err != nil {
		return "", err
	}
	for _, file := range packages {
		if err := run(dir, "dpkg", "--extract", file, dir); err != nil {
			return "", err
		}
	}
	unpacked := filepath.Join(dir, "usr", "bin")
	told, err := exec.Command(filepath.Join(unpacked, "etcd"), "--version").Output()
	if err != nil || !strings.HasPrefix(string(told), "etcd Version: 3.4.") {
		return "", fmt.Errorf("Debian's etcd is not of 3.4: %q, %v", told, err)
	}
	return etcd, os.Rename(unpacked, bin)
})

func run(dir, name string, args ...string) error {
	cmd := exec.Command(name, args...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s %s: %w\n%s", name, strings.Join(args, " "), err, out)
	}
	return nil
}
