package stress

import (
	"context"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
)

const (
	// slowDisksLeadTime lets the leader measure the slow disks before the target stalls.
	slowDisksLeadTime = 3 * time.Second
	// stallLeadTime lets a write reach the stalled target, which then cannot catch up.
	stallLeadTime = 500 * time.Millisecond
	// moveLeaderTimeout is etcdctl's default timeout.
	moveLeaderTimeout = 5 * time.Second
	// abandonTime lets the last transfer time out, so that it cannot succeed when the disks recover.
	abandonTime = 4 * time.Second
)

// moveLeaderToStalled slows all disks, stalls that of a follower, and keeps asking the leader to transfer to it.
func moveLeaderToStalled(r *run, c condition) {
	members := r.byRole()
	leader, target := members[0], members[1]
	connected, disconnect := context.WithCancel(r.ctx)
	defer disconnect()
	var operator *clientv3.Client
	var targetID uint64
	r.insist("preparing the transfer to "+target.Name, func(context.Context) error {
		status, err := target.Status()
		if err != nil {
			return err
		}
		targetID = status.Header.MemberId
		operator, err = r.connect(connected, rootUser, r.urlsOf(leader))
		return err
	})
	if operator == nil {
		return // insist has reported it
	}
	setSyncTime := func(delay time.Duration, members ...*harness.Member) {
		for _, m := range members {
			r.mustSucceed("changing the speed of a disk", r.disks[m].SetSyncTime(delay))
		}
	}
	setSyncTime(c.milliseconds(), members...)
	defer setSyncTime(0, members...)
	sleep(r.ctx, slowDisksLeadTime)
	setSyncTime(harness.Stalled, target)
	sleep(r.ctx, stallLeadTime)

	retrying, stop := context.WithTimeout(r.ctx, c.duration)
	defer stop()
	for ; retrying.Err() == nil; sleep(retrying, retryInterval) {
		ctx, cancel := context.WithTimeout(retrying, moveLeaderTimeout)
		_, _ = operator.MoveLeader(ctx, targetID) // the clients measure what the failed transfer costs
		cancel()
	}
	sleep(r.ctx, abandonTime)
}
