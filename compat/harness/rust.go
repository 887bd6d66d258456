package harness

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
)

// RustExample is the path of an example of one of our crates.
func RustExample(name string) (string, error) {
	dir, err := rustExamples()
	return filepath.Join(dir, name), err
}

// They are built as cargo's tests build them, together and not optimized: for the features that one crate
// alone asks for, all that it needs would be compiled a second time.
var rustExamples = sync.OnceValues(func() (string, error) {
	if built := os.Getenv("COMPAT_RUST_EXAMPLES"); built != "" {
		return built, nil
	}
	build := exec.Command("cargo", "build", "--quiet", "--workspace", "--examples")
	build.Dir = filepath.Join(Root(), "..")
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("building examples: %w\n%s", err, out)
	}
	target := os.Getenv("CARGO_TARGET_DIR")
	if target == "" {
		target = filepath.Join(build.Dir, "target")
	}
	return filepath.Join(target, "debug", "examples"), nil
})
