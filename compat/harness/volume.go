package harness

import (
	"errors"
	"fmt"
	"os"
	"syscall"
)

// FileSystem is the file system on which the tests keep their files, or "" for that of the temporary directory.
func FileSystem() string { return os.Getenv("COMPAT_FILE_SYSTEM") }

// MountVolume formats a sparse image, and mounts it on dir. Unmounting it frees the image.
func MountVolume(dir, fileSystem string, megabytes int) error {
	image, err := os.CreateTemp("", "volume")
	if err != nil {
		return err
	}
	defer os.Remove(image.Name())
	if err := errors.Join(image.Truncate(int64(megabytes)<<20), image.Close()); err != nil {
		return err
	}
	if err := run("", "mkfs."+fileSystem, "-q", image.Name()); err != nil {
		return err
	}
	return run("", "mount", "-o", "loop", image.Name(), dir)
}

// useFileSystem moves the temporary directory to a volume with FileSystem. The result removes that volume.
func useFileSystem() (remove func() error, err error) {
	if FileSystem() == "" {
		return func() error { return nil }, nil
	}
	dir, err := os.MkdirTemp("", FileSystem())
	if err != nil {
		return nil, err
	}
	if err := MountVolume(dir, FileSystem(), 16_000); err != nil {
		return nil, fmt.Errorf("COMPAT_FILE_SYSTEM: %w", errors.Join(err, os.Remove(dir)))
	}
	remove = func() error { return errors.Join(syscall.Unmount(dir, syscall.MNT_DETACH), os.Remove(dir)) }
	return remove, os.Setenv("TMPDIR", dir)
}
