package harness

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"time"
)

// Stalled is a sync duration longer than any test.
const Stalled = 24 * time.Hour

var diskLauncher = sync.OnceValues(func() (string, error) {
	launcher := filepath.Join(Root(), "bin", "slowdisk")
	if err := os.MkdirAll(filepath.Dir(launcher), 0o755); err != nil {
		return "", err
	}
	// Another test process may be running the launcher, so replace it in one step.
	built := fmt.Sprintf("%s.%d", launcher, os.Getpid())
	source := filepath.Join(Root(), "harness", "slowdisk", "launcher.c")
	if out, err := exec.Command("cc", "-pthread", "-o", built, source).CombinedOutput(); err != nil {
		return "", fmt.Errorf("compiling %s, which needs a C compiler: %w\n%s", source, err, out)
	}
	return launcher, os.Rename(built, launcher)
})

// Disk controls how long the syncs of one member take, and what a power loss discards, for etcd and Quorate alike.
type Disk struct {
	control string // the file with the duration of a sync
	data    string // the member's data directory
	synced  string // the directory with the synced contents of its files; see TrackSyncs
}

// AttachDisk makes a member that is not started yet run program on a controlled disk.
func AttachDisk(m *Member, program string) (*Disk, error) {
	launcher, err := diskLauncher()
	if err != nil {
		return nil, err
	}
	disk := &Disk{control: m.Dir + ".sync-ms", data: m.Dir, synced: m.Dir + ".synced"}
	m.Bin = launcher
	m.Env = append(m.Env, "SLOW_DISK_PROGRAM="+program, "SLOW_DISK_FILE="+disk.control, "SLOW_DISK_SYNCED="+disk.synced)
	return disk, nil
}

// SetSyncTime applies to later syncs and to those in progress.
func (d *Disk) SetSyncTime(delay time.Duration) error {
	return os.WriteFile(d.control, strconv.AppendInt(nil, delay.Milliseconds(), 10), 0o600)
}
