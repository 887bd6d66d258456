package monitoring

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/observe"
)

// attachDisk lets a member sync, on a disk of its own.
func (d *doctorCase) attachDisk(m *harness.Member) *harness.Disk {
	m.Flags = append(m.Flags, "--unsafe-no-fsync=false")
	return fixture.AttachDisk(d.t, m)
}

func doctorDiskSpeed(d *doctorCase) {
	d.prepare(3)
	disk := d.attachDisk(d.Members[2])
	d.MoveLeader(d.start())
	d.must(disk.SetSyncTime(250 * time.Millisecond))
	d.finds("disk-slow", "disk of m3")
	// A console never writes, so it needs a client to see the disk.
	client := d.ClientOf(d.Members[0])
	go func() {
		for ticks := time.Tick(300 * time.Millisecond); d.t.Context().Err() == nil; <-ticks {
			_, _ = client.Put(d.t.Context(), "key", "value")
		}
	}()
	d.follow(d.allFind("disk-slow", "disk of m3", "move-leader"))
	d.must(disk.SetSyncTime(harness.Stalled))
	d.allFind("disk-stalled", "disk of m3")
	d.must(disk.SetSyncTime(0))
}

func doctorDiskSpace(d *doctorCase) {
	d.prepare(1)
	disk := fixture.SmallDisk(d.t, 300)
	d.Members[0].Dir = filepath.Join(disk, "member.etcd")
	d.t.Cleanup(d.start().Kill)
	d.allFind("disk-space", "data directory")
	d.must(syscall.Mount("tmpfs", disk, "tmpfs", syscall.MS_REMOUNT, "size=8g"))
}

// fill overwrites some keys until the cluster rejects that.
func (d *doctorCase) fill(prefix string, keys, valueBytes int) {
	client := d.ClientOf(d.Members[0])
	fixture.MustPut(d.t, client, "/other/key", "value")
	var puts []clientv3.Op
	for i := range keys {
		puts = append(puts, clientv3.OpPut(fmt.Sprint(prefix, i), strings.Repeat("SECRET", valueBytes/6)))
	}
	var err error
	for err == nil {
		_, err = client.Txn(d.t.Context()).Then(puts...).Commit()
	}
	if !strings.Contains(err.Error(), "space exceeded") {
		d.t.Fatal(err)
	}
}

// doctorNoSpace leaves so many revisions that a compaction takes a while.
func doctorNoSpace(d *doctorCase) {
	d.prepare(3, "--quota-backend-bytes=8000000")
	if d.kind == harness.Real {
		d.Members[2].Flags = append(d.Members[2].Flags, "--compaction-sleep-interval=200ms")
	}
	d.start()
	d.fill("/app/nodes/", 128, 250)
	d.follow(d.allFind("no-space", `"/app/nodes/"`))
	fixture.MustPut(d.t, d.Client(), "after", "1")
}

// doctorFullOfHistory rewrites one key until the cluster rejects that.
func doctorFullOfHistory(d *doctorCase) {
	d.prepare(3, "--quota-backend-bytes=2000000")
	d.start()
	d.fill("/hoard/", 1, 30_000)
	d.printed(`"/hoard/0"`, "doctor")
	d.cures("no-space", "quota")
	fixture.MustPut(d.t, d.Client(), "after", "1")
}

// doctorFullOfKeys must not be told to give up its history before it has deleted keys.
func doctorFullOfKeys(d *doctorCase) {
	d.prepare(1, "--quota-backend-bytes=2000000")
	d.start()
	client, value := d.Client(), strings.Repeat("x", 30_000)
	for i := 0; ; i++ {
		if _, err := client.Put(d.t.Context(), fmt.Sprint("/large/", i), value); err != nil {
			break
		}
	}
	if text := d.printed("The current keys fill it", "doctor"); strings.Contains(text, "compaction") {
		d.t.Errorf("doctor advises a compaction:\n%s", text)
	}
	if out := d.follow(finding[string]{Remedy: d.finds("no-space").Remedy[:1]}); !strings.Contains(out, "/") {
		d.t.Errorf("the command lists no keys: %s", out)
	}
	expect.Succeeds(d.t)(client.Delete(d.t.Context(), "/large/", clientv3.WithPrefix()))
	d.cures("no-space", "quota")
	fixture.MustPut(d.t, client, "after", "1")
}

// doctorFullLearner has an etcd learner, whose file would raise the alarm again.
func doctorFullLearner(d *doctorCase) {
	d.prepare(1, "--quota-backend-bytes=2000000")
	voter := d.start()
	learner := d.Join(harness.Real, true)
	d.fill("/app/", 8, 2500)
	if d.command(fixture.OwnTools(d.t).Ours, "ctl", d.flags[0], "compaction", "--if-needed", "999999").Run() == nil {
		d.t.Error("--if-needed hides that a revision does not exist")
	}
	steps := d.allFind("no-space", "learner m2", "utl defrag --data-dir").Remedy
	byHand := slices.IndexFunc(steps, mentions("utl defrag"))
	d.follow(finding[string]{Remedy: steps[:byHand]})
	fixture.WaitForMessage(d.t, learner, "finished scheduled compaction")
	harness.MustStop(d.t, learner)
	d.quorate("utl", "defrag", "--data-dir", learner.Dir)
	d.must(learner.StartMember(true))
	d.follow(finding[string]{Remedy: steps[byHand+1:]})
	fixture.MustPut(d.t, d.ClientOf(voter), "after", "1")
}

// doctorQuota fills the database first with history, and then with keys that have to be deleted.
func doctorQuota(d *doctorCase) {
	d.prepare(1, "--quota-backend-bytes=8000000")
	d.start()
	client, value := d.Client(), strings.Repeat("x", 40_000)
	for range 115 {
		fixture.MustPut(d.t, client, "/small/key", value)
	}
	d.allFind("compaction", "never been compacted")
	d.cures("compaction", "fragmented")
	d.awaitHealth()
	for i := 0; expect.ResultOf(d.Members[0].Status())(d.t).DbSizeInUse < 6_450_000; i++ {
		fixture.MustPut(d.t, client, fmt.Sprint("/large/", i), value)
		// A hash commits the database, so that its size is current.
		expect.Succeeds(d.t)(pb.NewMaintenanceClient(client.ActiveConnection()).Hash(d.t.Context(), &pb.HashRequest{}))
	}
	d.finds("quota", `"/large/"`)
	d.printed("not measured", "cluster", "status")
	expect.Succeeds(d.t)(client.Delete(d.t.Context(), "/large/", clientv3.WithPrefix()))
	d.cures("quota", "fragmented")
}

func doctorSlowWatcher(d *doctorCase) {
	d.prepare(1)
	m := d.start()
	conn := expect.ResultOf(m.Dial(grpc.WithInitialWindowSize(1 << 16)))(d.t)
	defer conn.Close()
	expect.Succeeds(d.t)(fixture.WatchFrom(d.t.Context(), conn, &pb.WatchCreateRequest{Key: []byte("key")}))
	client := d.Client()
	expect.Eventually(d.t, "the watcher falls behind", func() bool {
		for range 200 {
			fixture.MustPut(d.t, client, "key", strings.Repeat("x", 20_000))
		}
		return observe.Scrape(m)["etcd_debugging_mvcc_slow_watcher_total"] > 0
	})
	d.allFind("slow-watchers", "1 of 1")
}

// restore starts each member from its own snapshot, at that snapshot's revision.
func (d *doctorCase) restore(files ...string) {
	for i, m := range d.Members {
		m.Kill()
		m.Dir += ".restored"
		d.quorate("utl", "snapshot", "restore", files[i], "--data-dir", m.Dir, "--name", m.Name,
			"--initial-cluster", m.Initial, "--initial-advertise-peer-urls", m.PeerURL(), "--bump-revision=0")
	}
	if d.kind == harness.Ours && files[0] != files[len(files)-1] {
		foundWithEtcd(d.Cluster)
	}
	d.Start(d.Members...)
}

// findsDivergence expects the finding everywhere only on Quorate, whose members compare their data themselves.
func (d *doctorCase) findsDivergence(parts ...string) finding[string] {
	if d.kind == harness.Ours {
		return d.allFind("diverged", parts...)
	}
	return d.finds("diverged", parts...)
}

// doctorDiverged gives the leader other data than the two followers.
func doctorDiverged(d *doctorCase, values ...string) {
	d.prepare(3)
	common := snapshotOf(d.t, "a", "b")
	d.restore(common, common, snapshotOf(d.t, values...))
	var found finding[string]
	expect.Eventually(d.t, "doctor sees m3 as the leader", func() bool {
		d.MoveLeader(d.Members[2])
		found = d.findsDivergence("data of m3 differs", "has the hash", "member remove")
		return strings.Contains(fmt.Sprint(found), "move-leader")
	})
	d.replace(found, d.Members[2])
}

func doctorNoMajority(d *doctorCase) {
	d.prepare(2)
	d.restore(snapshotOf(d.t, "a"), snapshotOf(d.t, "b"))
	d.follow(d.findsDivergence("data of m1, m2 differs", "--restore-from"))
	d.restoreFirstSaved()
}

func doctorCorruptAlarm(d *doctorCase) {
	d.prepare(3)
	m := d.start()
	alarm := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: d.MustID(m), Alarm: pb.AlarmType_CORRUPT}
	maintenance := pb.NewMaintenanceClient(d.ClientOf(d.Members[0]).ActiveConnection())
	expect.Succeeds(d.t)(maintenance.Alarm(d.t.Context(), alarm))
	d.finds("corrupt", "No voter's data differs")
	d.cures("corrupt")
	d.awaitHealth()
	// Now no hash can show that the member is intact.
	m.Kill()
	expect.Succeeds(d.t)(maintenance.Alarm(d.t.Context(), alarm))
	d.replace(d.finds("corrupt", "Replace m3"), m)
	d.awaitHealth()
	expect.Succeeds(d.t)(maintenance.Alarm(d.t.Context(), alarm))
	d.follow(d.finds("corrupt", "No voter's data differs"))
}

func doctorBackupOutage(d *doctorCase) {
	store := fixture.WriteFile(d.t, filepath.Join(d.t.TempDir(), "store"), "not a directory")
	d.prepare(1, "--backup-to=file://"+store+"/backup")
	d.start()
	d.allFind("backup-failing", "ot a directory")
	d.must(os.Remove(store))
}

func doctorLateBackup(d *doctorCase) {
	d.prepare(1, "--backup-to=file://"+d.t.TempDir(), "--backup-interval=1h")
	m := d.start()
	client, polls := d.Client(), time.Tick(time.Second)
	// One wait lasts a minute at most.
	for _, seconds := range []float64{30, 60} {
		expect.Eventually(d.t, "the backup falls behind", func() bool {
			<-polls
			fixture.MustPut(d.t, client, "key", "value")
			return observe.Scrape(m)["quorate_backup_lag_seconds"] > seconds
		})
	}
	d.allFind("backup-behind", "--backup-interval")
	harness.MustStop(d.t, m)
	m.Flags = append(m.Flags, "--backup-interval=1s")
	d.Start(m)
	awaitBackupGauge(d.t, m, "quorate_backup_restorable_revision")
}

// doctorUnverifiedBackup backdates the note of a verification. The member does not verify again for five minutes.
func doctorUnverifiedBackup(d *doctorCase) {
	store := d.t.TempDir()
	d.prepare(1, "--backup-to=file://"+store, "--backup-verify-interval=1h", "--backup-retention=6s")
	awaitBackupGauge(d.t, d.start(), "quorate_backup_verified_timestamp_seconds")
	note := expect.ResultOf(filepath.Glob(filepath.Join(store, "notes", "*", "verified-t*")))(d.t)[0]
	d.must(os.Rename(note, fmt.Sprint(filepath.Dir(note), "/verified-t", time.Now().Add(-5*time.Hour).UnixMilli())))
	d.allFind("backup-unverified", "5 hours", "backup verify --backup-from")
	d.quorate("backup", "verify", "--backup-from=file://"+store)
}

func doctorBackupDamage(d *doctorCase) {
	store := d.t.TempDir()
	d.prepare(1, "--backup-to=file://"+store)
	m := d.start()
	awaitBackupGauge(d.t, m, "quorate_backup_restorable_revision")
	m.Kill()
	d.must(os.Truncate(expect.ResultOf(filepath.Glob(filepath.Join(store, "*", "base", "*.db")))(d.t)[0], 1000))
	m.Flags = append(m.Flags, "--backup-verify-interval=1h", "--backup-retention=6s")
	d.Start(m)
	d.follow(d.allFind("backup-damaged", "backup verify --backup-from"))
	polls := time.Tick(time.Second)
	expect.Eventually(d.t, "a verification succeeds", func() bool {
		<-polls
		return d.command(fixture.OwnTools(d.t).Ours, "backup", "verify", "--backup-from=file://"+store).Run() == nil
	})
}
