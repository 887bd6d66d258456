package harness

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
)

// Tools holds the paths of the binaries under test.
type Tools struct {
	Etcd    string // real etcd, built from the pinned module
	Etcdctl string
	Etcdutl string
	Ours    string // the Quorate binary
}

// oracleToolchain is the Go version that etcd's release was built with. The go command downloads it. A newer version
// changes some of etcd's answers, such as its errors for bad JSON. The modules of the references must not require one.
const oracleToolchain = "GOTOOLCHAIN=go1.26.12"

// goBuild builds packages of the module in dir with the variables of env, unless COMPAT_PREPARED says that cmd/prepare
// has built everything.
func goBuild(dir string, env []string, output string, packages ...string) error {
	if os.Getenv("COMPAT_PREPARED") != "" {
		return nil
	}
	// The first process writes the programs. The others then find them up to date, and leave them in place.
	defer lock("build")()
	// Omit debug information, which cuts the link time by a third.
	return run(dir, "env", slices.Concat(env, []string{"go", "build", "-ldflags=-w", "-o", output}, packages)...)
}

// buildReference builds the commands in the module of an etcd release, and more packages, into the directory bin.
func buildReference(module, bin string, more ...string) error {
	if err := os.MkdirAll(bin, 0o755); err != nil {
		return err
	}
	return goBuild(filepath.Join(Root(), module), []string{oracleToolchain}, bin+string(filepath.Separator), append(more, "./cmd/...")...)
}

var tools = sync.OnceValues(loadTools)

// LoadTools builds the etcd binaries once and finds the Quorate binary. A missing binary is an error, never a reason to
// skip: a comparison that did not run must not look like one that passed.
func LoadTools() (*Tools, error) { return tools() }

// Root is the directory of this Go module.
func Root() string {
	_, file, _, ok := runtime.Caller(0)
	if !ok {
		panic("no caller information")
	}
	return filepath.Dir(filepath.Dir(file))
}

// BuildPrograms builds the programs of other projects that the tests run. It needs no Quorate binary.
func BuildPrograms() error {
	builds := []func() (string, error){buildEtcd, etcd34, etcd35, etcd36, etcd38, promql, Benchmark, H2spec}
	for _, build := range builds {
		if _, err := build(); err != nil {
			return err
		}
	}
	// Go builds this tool on its first use.
	return run(Root(), "go", "tool", "-n", "pprof")
}

// buildEtcd builds etcd, etcdctl and etcdutl, and returns their directory.
func buildEtcd() (string, error) {
	if bin := os.Getenv("COMPAT_ETCD"); bin != "" {
		return bin, nil // another release, built by `cargo xtask upstream`
	}
	bin := filepath.Join(Root(), "bin")
	return bin, buildReference("etcd37", bin, "go.etcd.io/etcd/etcdutl/v3")
}

// program builds a main package of this module or of its dependencies once.
func program(name, source string) func() (string, error) {
	return sync.OnceValues(func() (string, error) {
		path := filepath.Join(Root(), "bin", name)
		return path, goBuild(Root(), nil, path, source)
	})
}

var (
	benchmark = program("benchmark", "./cmd/benchmark")
	h2spec    = program("h2spec", "github.com/summerwind/h2spec/cmd/h2spec")
)

// Benchmark builds etcd's load generator once, and returns its path.
func Benchmark() (string, error) { return benchmark() }

// H2spec builds the HTTP/2 conformance tester once, and returns its path.
func H2spec() (string, error) { return h2spec() }

func loadTools() (*Tools, error) {
	bin, err := buildEtcd()
	if err != nil {
		return nil, err
	}
	t := &Tools{
		Etcd:    filepath.Join(bin, "etcd"),
		Etcdctl: filepath.Join(bin, "etcdctl"),
		Etcdutl: filepath.Join(bin, "etcdutl"),
		Ours:    os.Getenv("QUORATE_BIN"),
	}
	if t.Ours == "" {
		t.Ours = filepath.Join(Root(), "..", "target", "release", "quorate")
	}
	// Some tests run the binary in another directory.
	if t.Ours, err = filepath.Abs(t.Ours); err != nil {
		return nil, err
	}
	if _, err := os.Stat(t.Ours); err != nil {
		return nil, errors.Join(
			errors.New("build it first (cargo build --release) or name it in QUORATE_BIN"), err)
	}
	return t, nil
}

// other builds the tools of another etcd release once. Each release has its own Go module, because one build cannot
// contain two versions of a module. The modules use the same versions of gRPC, protobuf and other large dependencies,
// so that these are compiled only once.
func other(release, module string) func() (string, error) {
	return sync.OnceValues(func() (string, error) {
		bin := filepath.Join(Root(), "bin", release)
		return filepath.Join(bin, "etcd"), buildReference(module, bin)
	})
}

var etcd38, etcd36, etcd35 = other("3.8", "etcd38"), other("3.6", "etcd36"), other("3.5", "etcd35")

// Etcd38 builds the newest preview of 3.8 once, and returns etcd's path.
func Etcd38() (string, error) { return etcd38() }

// Etcd36 builds etcd and etcdutl of the newest 3.6 release once, and returns etcd's path.
func Etcd36() (string, error) { return etcd36() }

// Etcd35 builds etcd, etcdctl and etcdutl of the newest 3.5 release once, and returns etcd's path.
func Etcd35() (string, error) { return etcd35() }

// Etcdctl runs the real etcdctl against a member.
func (m *Member) Etcdctl(args ...string) (string, error) {
	t, err := LoadTools()
	if err != nil {
		return "", err
	}
	args = append([]string{"--endpoints=" + m.Endpoint()}, args...)
	if m.Root != "" {
		args = append([]string{"--user=root:" + m.Root}, args...)
	}
	cmd := exec.Command(t.Etcdctl, args...)
	cmd.Env = CleanEnv()
	out, err := cmd.CombinedOutput()
	if err != nil {
		return string(out), fmt.Errorf("etcdctl %s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return string(out), nil
}
