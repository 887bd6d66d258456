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

// The examples are built as `cargo test` builds them: all together, and unoptimized. Building one crate alone would
// select other features, and compile its dependencies a second time.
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
