package harness

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"sync"
)

// ReleasedCommit is a release of Quorate from which clusters must be able to upgrade. The default is the last one.
var ReleasedCommit = cmp.Or(os.Getenv("COMPAT_RELEASED_COMMIT"), "1381e69e")

// ReleasedBinary is the binary of that release: the one that COMPAT_RELEASED names, or else one that is built
// once from the history of this repository.
var ReleasedBinary = sync.OnceValues(func() (string, error) { return BinaryOf(ReleasedCommit, "COMPAT_RELEASED") })

// BinaryOf builds Quorate as it was at a commit, unless the variable names a binary.
func BinaryOf(commit, variable string) (string, error) {
	if named := os.Getenv(variable); named != "" {
		return named, nil
	}
	defer lock("released")()
	repository := filepath.Dir(Root())
	source := filepath.Join(repository, "target", "released", commit)
	if err := os.MkdirAll(source, 0o755); err != nil {
		return "", err
	}
	archive, target := source+".tar", filepath.Join(source, "target")
	if err := run(repository, "git", "archive", "--output", archive, commit); err != nil {
		return "", fmt.Errorf("fetch the whole history, or name a binary in %s: %w", variable, err)
	}
	if err := run(source, "tar", "--extract", "--file", archive); err != nil {
		return "", err
	}
	err := run(source, "cargo", "build", "--release", "--locked", "--target-dir", target)
	return filepath.Join(target, "release", "quorate"), err
}
