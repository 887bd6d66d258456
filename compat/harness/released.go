package harness

import (
	"fmt"
	"os"
	"path/filepath"
	"sync"
)

// ReleasedCommit is the last release of Quorate, 1.3.0. Running clusters upgrade only from it.
const ReleasedCommit = "3a0c3170"

// ReleasedBinary is the binary of that release: the one that COMPAT_RELEASED names, or else one that is built
// once from the history of this repository.
var ReleasedBinary = sync.OnceValues(buildReleased)

func buildReleased() (string, error) {
	if named := os.Getenv("COMPAT_RELEASED"); named != "" {
		return named, nil
	}
	defer lock("released")()
	repository := filepath.Dir(Root())
	source := filepath.Join(repository, "target", "released", ReleasedCommit)
	if err := os.MkdirAll(source, 0o755); err != nil {
		return "", err
	}
	archive, target := source+".tar", filepath.Join(source, "target")
	if err := run(repository, "git", "archive", "--output", archive, ReleasedCommit); err != nil {
		return "", fmt.Errorf("fetch the whole history, or name a binary in COMPAT_RELEASED: %w", err)
	}
	if err := run(source, "tar", "--extract", "--file", archive); err != nil {
		return "", err
	}
	// Under `cargo xtask`, the variable would replace the toolchain that the release pins with ours.
	err := run(source, "env", "-u", "RUSTUP_TOOLCHAIN", "cargo", "build", "--release", "--locked", "--target-dir", target)
	return filepath.Join(target, "release", "quorate"), err
}
