package harness

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math/rand"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// sectorBytes is the unit that a disk writes completely or not at all.
const sectorBytes = 512

// TrackSyncs makes the disk remember what each file contained at its last sync. All earlier writes count as synced, as
// if the kernel had written them back. Each sync then reads its whole file, so track only while a power loss may come.
func (d *Disk) TrackSyncs() error {
	if err := os.Mkdir(d.synced, 0o700); err != nil {
		return err
	}
	release, err := d.HoldSyncs()
	if err != nil {
		return err
	}
	defer release()
	// The member may rename a file during a pass, so the passes are repeated until one finds nothing new.
	for copied, before := map[string]bool{}, -1; len(copied) > before; {
		before = len(copied)
		err := d.eachFile(func(file *os.File, copyPath string) error {
			if copied[copyPath] {
				return nil
			}
			copied[copyPath] = true
			data, size, err := readData(file)
			if err != nil {
				return err
			}
			return errors.Join(os.WriteFile(copyPath, data, 0o600), os.Truncate(copyPath, size))
		})
		if errors.Is(err, fs.ErrNotExist) {
			before = -1
		} else if err != nil {
			return err
		}
	}
	return nil
}

// StopTracking undoes TrackSyncs.
func (d *Disk) StopTracking() error {
	release, err := d.HoldSyncs()
	if err != nil {
		return err
	}
	defer release()
	return os.RemoveAll(d.synced)
}

// HoldSyncs keeps the syncs of a tracked disk from completing until release is called.
func (d *Disk) HoldSyncs() (release func(), err error) {
	directory, err := os.Open(d.synced)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(directory.Fd()), unix.LOCK_EX); err != nil {
		return nil, errors.Join(err, directory.Close())
	}
	return func() {
		// A new child process may still hold a copy of the descriptor, so closing is not enough.
		_ = unix.Flock(int(directory.Fd()), unix.LOCK_UN)
		directory.Close()
	}, nil
}

// LoseUnsynced takes each file of the data directory back to its last sync, and returns the number of sectors that have
// changed. A file that was never synced becomes empty. With tear, each unsynced sector survives at random instead, and
// files keep their sizes. Changes of directories always survive. The process must have exited, and syncs must be held.
func (d *Disk) LoseUnsynced(tear *rand.Rand) (lost int, err error) {
	err = d.eachFile(func(file *os.File, copyPath string) error {
		duplicate, err := os.OpenFile(copyPath, os.O_RDWR|os.O_CREATE, 0o600)
		if err != nil {
			return err
		}
		defer duplicate.Close()
		sectors, err := revert(file, duplicate, tear)
		lost += sectors
		return err
	})
	return lost, err
}

// revert leaves a file and its synced copy equal, because whatever survives a power loss is on the disk.
func revert(file, duplicate *os.File, tear *rand.Rand) (lost int, err error) {
	live, liveSize, liveErr := readData(file)
	synced, size, syncedErr := readData(duplicate)
	if err := errors.Join(liveErr, syncedErr); err != nil {
		return 0, err
	}
	if tear != nil {
		size = liveSize
	}
	end := max(len(live), len(synced))
	live, synced = append(live, make([]byte, end-len(live))...), append(synced, make([]byte, end-len(synced))...)
	for at := 0; at < end && err == nil; at += sectorBytes {
		written, old := live[at:min(end, at+sectorBytes)], synced[at:min(end, at+sectorBytes)]
		switch {
		case bytes.Equal(written, old):
		case tear != nil && tear.Intn(2) == 0:
			_, err = duplicate.WriteAt(written, int64(at))
		default:
			_, err = file.WriteAt(old, int64(at))
			lost++
		}
	}
	return lost, errors.Join(err, file.Truncate(size), duplicate.Truncate(size))
}

// eachFile visits the regular files of the data directory, each with the path that slowdisk/launcher.c gives its copy.
func (d *Disk) eachFile(visit func(file *os.File, copyPath string) error) error {
	if _, err := os.Stat(d.data); errors.Is(err, fs.ErrNotExist) {
		return nil // the member has not started yet
	}
	return filepath.WalkDir(d.data, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		file, err := os.OpenFile(path, os.O_RDWR, 0)
		if err != nil {
			return err
		}
		defer file.Close()
		var info unix.Statx_t
		if err := unix.Statx(int(file.Fd()), "", unix.AT_EMPTY_PATH, unix.STATX_INO|unix.STATX_BTIME, &info); err != nil {
			return err
		}
		if info.Mask&unix.STATX_BTIME == 0 {
			return fmt.Errorf("the file system of %s does not record when a file was created; set TMPDIR", path)
		}
		return visit(file, filepath.Join(d.synced, fmt.Sprintf("%d-%d-%d", info.Ino, info.Btime.Sec, info.Btime.Nsec)))
	})
}

// readData returns the contents of a file without its final hole, and its size.
func readData(file *os.File) (data []byte, size int64, err error) {
	fd := int(file.Fd())
	_ = unix.Fadvise(fd, 0, 0, unix.FADV_RANDOM) // reading ahead would turn preallocated space into data
	var end int64
	for {
		next, err := unix.Seek(fd, end, unix.SEEK_DATA)
		if err == nil {
			next, err = unix.Seek(fd, next, unix.SEEK_HOLE)
		}
		if errors.Is(err, unix.ENXIO) {
			break
		} else if err != nil {
			return nil, 0, err
		}
		end = next
	}
	data = make([]byte, end)
	count, err := unix.Pread(fd, data, 0)
	if err != nil {
		return nil, 0, err
	}
	info, err := file.Stat()
	if err != nil {
		return nil, 0, err
	}
	return data[:count], info.Size(), nil
}
