//go:build soak

package stress

import (
	"context"
	"fmt"
	"os"
	"slices"
	"testing"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

var upgraded = settings{tokens: "simple", tls: true, autoJoin: true, backup: true}

// A replica takes one place, and the learner that replaces a voter the other.
const twoLearners = "--max-learners=2"

func TestUpgradeWithUsersBackupAndAutoJoin(t *testing.T) {
	startRun(t, deploy(t, harness.Released, upgraded)).upgrade(t, "three members")
}

// TestUpgradeWithReplicaCanGoBack has users, TLS, a backup, a replica and --auto-join. It goes back before the last member
// is upgraded, and then upgrades all members.
func TestUpgradeWithReplicaCanGoBack(t *testing.T) {
	r := startRun(t, deploy(t, harness.Released, upgraded, twoLearners))
	r.addReplica(t)
	r.upgradeAndGoBack(t)
	r.upgrade(t, "three voters and a replica")
}

func TestUpgradeOfRestoredCluster(t *testing.T) {
	d := deploy(t, harness.Released, upgraded, twoLearners)
	d.restoreFromBackup(t)
	r := startRun(t, d)
	r.addReplica(t)
	r.upgrade(t, "three restored voters and a replica")
	requireMarker(t, d)
}

func TestUpgradeOfForcedCluster(t *testing.T) {
	d := deploy(t, harness.Released, upgraded, twoLearners)
	d.forceAndRegrow(t)
	r := startRun(t, d)
	r.addReplica(t)
	r.upgrade(t, "three voters that have grown from a forced one, and a replica,")
	requireMarker(t, d)
}

// upgradeOrder lists the members in the order of an upgrade, which ends with the leader.
func (r *run) upgradeOrder() []*harness.Member {
	order := r.byRole()
	if r.replica != nil {
		// The replica meets an upgraded voter as an older member, and an older leader as an upgraded one.
		order = slices.Insert(order, len(order)-1, r.replica)
	}
	slices.Reverse(order)
	return order
}

// install restarts one member after another with the binary of a product, and waits for the clients in between.
func (r *run) install(t *testing.T, product harness.Kind, members ...*harness.Member) {
	r.program = fixture.OwnTools(t).Ours
	if product == harness.Released {
		r.program = expect.ResultOf(harness.ReleasedBinary())(t)
	}
	isInstalled := func(m *harness.Member) bool {
		running, err := os.Stat(fmt.Sprintf("/proc/%d/exe", m.Pid()))
		return err == nil && os.SameFile(running, expect.ResultOf(os.Stat(r.program))(t))
	}
	for _, m := range members {
		if r.isBroken() {
			return
		}
		wasInstalled := isInstalled(m)
		_, err := harness.AttachDisk(m, r.program)
		must(t, err)
		m.Kind = product
		terminate(r, m)()
		r.awaitService(fmt.Sprintf("the change of %s to %s", m.Name, product))
		if !r.isBroken() && (wasInstalled || !isInstalled(m)) {
			t.Fatalf("%s has not changed to %s", m.Name, product)
		}
	}
}

// upgradeAndGoBack upgrades all members but the last, and then returns them to the last release. In between, an upgraded
// member leads, so that the last release has to continue a log and a backup that this build has written.
func (r *run) upgradeAndGoBack(t *testing.T) {
	r.awaitService("the start")
	order := r.upgradeOrder()
	order = order[:len(order)-1]
	r.install(t, harness.Ours, order...)
	if !r.isBroken() {
		r.MoveLeader(order[0])
		r.awaitService("the transfer to an upgraded member")
		r.awaitBackup(t, order[0])
	}
	slices.Reverse(order)
	r.install(t, harness.Released, order...)
	if !r.isBroken() {
		r.awaitBackup(t, r.WaitLeader())
		t.Logf("evidence: all members but the last were upgraded, led the cluster, and went back to %s under load",
			harness.ReleasedCommit)
	}
}

// awaitBackup waits until the leader reports that its present revision can be restored.
func (r *run) awaitBackup(t *testing.T, leader *harness.Member) {
	revision := expect.ResultOf(leader.Status())(t).Header.Revision
	mustEventually(t, func(ctx context.Context) error {
		_, err := timelineWith(ctx, leader, revision)
		return err
	})
}

// upgrade replaces the binary of one member after another. The clients and their safety checks run throughout, and the
// backup must be verifiable at the end.
func (r *run) upgrade(t *testing.T, what string) {
	r.awaitService("the start")
	r.install(t, harness.Ours, r.upgradeOrder()...)
	// Replacing a member needs the join records of the last release.
	lostVolume(r, condition{target: onFollower})
	r.awaitService("the loss of a volume")
	r.finish()
	if r.replica != nil && !r.isBroken() {
		if !expect.ResultOf(r.replica.Status())(t).IsLearner {
			t.Error("the replica has become a voter")
		}
		r.Members = append(r.Members, r.replica) // its data is compared too
	}
	r.report(t)
	t.Logf("evidence: %s of %s with TLS, users, a backup and --auto-join were upgraded, and one then "+
		"replaced itself; %d operations were checked", what, harness.ReleasedCommit, len(r.history.operations))
}

// addReplica starts the spare machine as a replica, with a writer, a reader and watchers of its own.
func (r *run) addReplica(t *testing.T) {
	r.replica = r.spare
	r.replica.Flags = append(r.replica.Flags, "--replica")
	r.switchOn(r.replica)
	via := route{id: len(r.routes), name: r.replica.Name}
	mustEventually(t, func(context.Context) error { return r.replica.WaitReady(requestTimeout) })
	mustEventually(t, func(context.Context) (err error) {
		via.Client, err = r.connect(r.ctx, appUser, r.urlsOf(r.replica))
		return err
	})
	r.every(writeInterval, "writer", via, failedWrites, func(ctx context.Context) error { return r.write(ctx, via) })
	r.every(readInterval, "reader", via, failedReads, func(ctx context.Context) error { return r.read(ctx, via) })
	r.startWatchers(via)
}

const marker = "before the recovery"

// putMarker completes a new deployment, and returns a revision at which every member has the marker.
func (d *deployment) putMarker(t *testing.T) int64 {
	d.complete(t)
	client := d.Client()
	defer client.Close()
	mustEventually(t, func(ctx context.Context) error {
		_, err := client.Put(ctx, marker, "")
		return err
	})
	return d.Settle()
}

// forceAndRegrow deletes the data of all members but the first, and forces that one. The others then add themselves.
func (d *deployment) forceAndRegrow(t *testing.T) {
	d.putMarker(t)
	survivor, others := d.Members[0], d.Members[1:]
	for _, m := range others {
		m.Kill()
		must(t, os.RemoveAll(m.Dir))
	}
	for _, flags := range [][]string{append(slices.Clone(survivor.Flags), "--force-new-cluster"), survivor.Flags} {
		harness.MustStop(t, survivor)
		survivor.Flags = flags
		d.Start(survivor)
	}
	// They join as learners, which refuse the read that Start waits for.
	for _, m := range others {
		must(t, m.Spawn())
	}
	mustEventually(t, func(context.Context) error {
		for _, m := range others {
			if status, err := m.Status(); err != nil || status.IsLearner {
				return fmt.Errorf("%s is no voter yet (%v)", m.Name, err)
			}
		}
		return nil
	})
	requireMarker(t, d)
}

// restoreFromBackup deletes all data of a new deployment, and restores it as docs/tasks/recovery.md describes.
func (d *deployment) restoreFromBackup(t *testing.T) {
	revision := d.putMarker(t)
	mustEventually(t, func(ctx context.Context) error {
		_, err := timelineWith(ctx, d.Members[0], revision)
		return err
	})
	for _, m := range d.Members {
		m.Kill()
		must(t, os.RemoveAll(m.Dir))
		m.Flags = append(m.Flags, "--restore-from="+d.store.URL())
	}
	d.Start(d.Members...)
	d.firstRevision = d.Settle()
	if d.firstRevision <= revision {
		t.Fatalf("the restore has not raised the revision above %d", revision)
	}
	for _, m := range d.Members {
		harness.MustStop(t, m)
		m.Flags = m.Flags[:len(m.Flags)-1]
		d.Start(m)
	}
	requireMarker(t, d)
}

func requireMarker(t *testing.T, d *deployment) {
	client := d.Client()
	defer client.Close()
	mustEventually(t, func(ctx context.Context) error {
		response, err := client.Get(ctx, marker)
		if err == nil && response.Count != 1 {
			t.Fatalf("the key %q is lost", marker)
		}
		return err
	})
}
