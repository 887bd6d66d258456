package storage

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/cli"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// TestDatabaseOutgrowsTheFreeSpace fills most of a volume with the database. XFS refuses to reserve a range that is
// larger than the free space, even if the file already has most of it.
func TestDatabaseOutgrowsTheFreeSpace(t *testing.T) {
	harness.Parallel(t)
	volume := fixture.Volume(t, loopFileSystem(), 300)
	m := harness.Prepare(t, harness.Ours, "--wal-dir="+t.TempDir())
	t.Cleanup(m.Kill)
	m.Dir = filepath.Join(volume, "member.etcd")
	fixture.LeaveFree(t, volume, 90)
	harness.MustStart(t, m)
	keySet{1000, 50_000}.write(t, m, 0)
	harness.MustStop(t, m)
	if size, free := expect.ResultOf(os.Stat(harness.DBFile(m.Dir)))(t).Size(), fixture.FreeBytes(t, volume); size < free {
		t.Fatalf("the database has only %d bytes, and %d are free", size, free)
	}
	harness.MustStart(t, m)
	keySet{100, 50_000}.write(t, m, 0)
	harness.MustStop(t, m)
}

// TestFinishedWALFileTakesOnlyItsSize fills one WAL file. XFS reserves spare blocks behind a file that a write extends.
func TestFinishedWALFileTakesOnlyItsSize(t *testing.T) {
	harness.Parallel(t)
	volume := fixture.Volume(t, loopFileSystem(), 2000)
	m := harness.Prepare(t, harness.Ours)
	t.Cleanup(m.Kill)
	m.Dir = filepath.Join(volume, "member.etcd")
	harness.MustStart(t, m)
	keySet{1400, 50_000}.write(t, m, 0)
	harness.MustStop(t, m)
	files := expect.ResultOf(filepath.Glob(harness.WALDir(m.Dir) + "/*.wal"))(t)
	if len(files) < 2 {
		t.Fatalf("no WAL file is finished: %v", files)
	}
	first := expect.ResultOf(os.Stat(files[0]))(t)
	if used := first.Sys().(*syscall.Stat_t).Blocks * 512; used > first.Size()+1<<20 {
		t.Errorf("a WAL file of %d bytes takes %d", first.Size(), used)
	}
}

// TestCommandsWriteToOrdinaryVolumes runs each command that creates files at the top of a volume of its own.
func TestCommandsWriteToOrdinaryVolumes(t *testing.T) {
	harness.Parallel(t)
	source := harness.Launch(t, harness.Ours)
	fixture.MustPut(t, fixture.Client(t, source), "saved", "value")
	for name, mount := range map[string]func(*testing.T) string{
		"freshly formatted": func(t *testing.T) string { return fixture.Volume(t, "ext4", 2000) },
		"without a size":    fixture.VolumeWithoutSize,
		"without chmod":     fixture.Share,
	} {
		t.Run(name, func(t *testing.T) { useVolumes(t, source, mount, name == "without chmod") })
	}
}

func useVolumes(t *testing.T, source *harness.Member, mount func(*testing.T) string, isPublic bool) {
	tool := cli.Utl{Tool: []string{fixture.OwnTools(t).Ours}, Dir: t.TempDir()}
	writesSecrets := func(args ...string) {
		t.Helper()
		_, stderr, code := tool.Run(args...)
		if code != 0 || strings.Contains(stderr, "holds secrets") != isPublic {
			t.Fatalf("%v: exit %d, %s", args, code, stderr)
		}
	}
	serves := func(dir string, flags ...string) *harness.Member {
		t.Helper()
		m := harness.Prepare(t, harness.Ours, flags...)
		t.Cleanup(m.Kill)
		m.Dir = dir
		harness.MustStart(t, m)
		fixture.MustPut(t, fixture.Client(t, m), "new", "value")
		return m
	}
	hasSavedKey := func(m *harness.Member) {
		t.Helper()
		if len(fixture.MustGet(t, fixture.Client(t, m), "saved").Kvs) != 1 {
			t.Errorf("%s lacks the saved key", m.Dir)
		}
		harness.MustStop(t, m)
	}

	files, endpoint := mount(t), "--endpoints="+source.Endpoint()
	snapshot := filepath.Join(files, "all.db")
	writesSecrets("ctl", endpoint, "snapshot", "save", snapshot)
	writesSecrets("ctl", endpoint, "snapshot", "save", "--prefix=s", filepath.Join(files, "some.db"))
	writesSecrets("ctl", endpoint, "export", "s", filepath.Join(files, "keys.jsonl"))
	writesSecrets("cert", "init", "--dir", mount(t), "a=127.0.0.1")

	restored, log := mount(t), mount(t)
	writesSecrets("utl", "snapshot", "restore", snapshot, "--data-dir", restored, "--wal-dir", log)
	if _, stderr, code := tool.Run("utl", "defrag", "--data-dir", restored); code != 0 {
		t.Fatalf("defrag: exit %d, %s", code, stderr)
	}
	hasSavedKey(serves(restored, "--wal-dir="+log))
	writesSecrets("utl", "rescue", restored, "--source-wal-dirs", log, "--snapshot-file", filepath.Join(files, "rescued.db"))
	hasSavedKey(serves(mount(t), "--wal-dir="+mount(t), "--restore-from="+snapshot))

	location := "file://" + mount(t)
	m := serves(mount(t), "--wal-dir="+mount(t), "--backup-to="+location)
	fixture.WaitLogged(t, m, "uploaded a base")
	harness.MustStop(t, m)
	for warning, isDue := range map[string]bool{"can read the data": isPublic, "can read the files": isPublic, "almost full": false} {
		if strings.Contains(m.Log(), warning) != isDue {
			t.Errorf("whether the member warns of %q: want %v", warning, isDue)
		}
	}
	writesSecrets("backup", "restore", "--backup-from", location, "--data-dir", mount(t))
}
