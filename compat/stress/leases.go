package stress

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const (
	leaseSeconds  = 9
	renewInterval = leaseSeconds * time.Second / 3
	// etcd's proxy renews at its own pace, and may respond one interval late.
	renewTimeout    = renewInterval + time.Second
	holdersPerRoute = 4
	contendInterval = 3 * time.Second
	// A client that gives up loses its place in the queue, and on a slow machine would never win.
	contendTimeout = 30 * time.Second
	// Long leases outlive the run, so that the members have leases to compare at its end.
	longLeaseSeconds = 30 * 24 * 3600
)

const (
	roamerSeconds  = 3
	roamerInterval = 250 * time.Millisecond
	roamerTimeout  = time.Second
	roamerStay     = 8 * time.Second
	roamerHoldMax  = 15 * time.Second
)

var errSessionEnded = errors.New("the lease expired, or no keepalive was answered within its TTL")

func (r *run) startLeaseClients(via route) {
	if via.name == proxyName && (r.settings.tokens != "" || r.settings.tls) {
		return // etcd's proxy answers no renewals with these settings, so there is no baseline
	}
	for i := range holdersPerRoute {
		p := r.newProbe("lease holder", via)
		// Spread the renewals evenly, so that a fault meets leases of every age.
		position := time.Duration(i*len(r.routes) + via.id)
		offset := renewInterval * position / time.Duration(holdersPerRoute*len(r.routes))
		r.background.Go(func() {
			sleep(r.ctx, untilRenewal(time.Now(), offset))
			r.holdLease(via, p, offset)
		})
	}
	for _, c := range []contest{{"lock", lockGap, acquireLock}, {"election", campaignGap, winCampaign}} {
		p := r.newProbe(c.name+" client", via)
		r.background.Go(func() {
			for sleep(r.ctx, retryInterval) {
				r.contendInSession(via, p, c)
			}
		})
	}
}

// untilRenewal returns the time until the next renewal of a holder, which renews at a fixed offset in each interval.
// Counting from the previous renewal would give all leases the same age after an outage. The next fault would then expire
// all of them or none.
func untilRenewal(now time.Time, offset time.Duration) time.Duration {
	return now.Add(-offset).Truncate(renewInterval).Add(offset + renewInterval).Sub(now)
}

// holdLease renews a lease for ever and retries after errors. Unlike a session, it gives a lease up
// only when the server reports that the lease is gone.
func (r *run) holdLease(via route, p *probe, offset time.Duration) {
	stream := renewalStream{via: via}
	for ; r.ctx.Err() == nil; sleep(r.ctx, retryInterval) {
		lease, err := r.grantWithKey(via, leaseSeconds)
		p.failed(err)
		for pause := retryInterval; err == nil && sleep(r.ctx, pause); {
			begun := r.now()
			cause := r.renew(&stream, lease, renewTimeout)
			p.failed(cause)
			if pause = retryInterval; cause == nil {
				p.served(begun)
				pause = untilRenewal(r.start.Add(begun), offset) - (r.now() - begun)
			} else if errors.Is(cause, rpctypes.ErrLeaseNotFound) {
				r.tally().count(leasesLost, fmt.Errorf("on %s", via.name))
				break
			}
		}
	}
}

// startRoamers starts the clients that renew at changing members. One moves on after each renewal. The others take
// turns at the members, so that a deposed leader always has a client that no other leader hears from.
func (r *run) startRoamers() {
	for i, via := range r.routes[:len(r.Members)] {
		r.background.Go(func() { r.watchLeaseKeys(via) })
		r.background.Go(func() { r.roam(func() int { return i + int(r.now()/roamerStay) }) })
	}
	turn := 0
	r.background.Go(func() { r.roam(func() int { turn++; return turn }) })
}

// roam holds one short lease after another, at the members that next selects. It abandons each lease after a random
// time, or when the confirmed TTL has passed. Only a lease that expires can show whether it expires too early.
func (r *run) roam(next func() int) {
	streams := make([]renewalStream, len(r.Members))
	for i := range streams {
		streams[i].via = r.routes[i]
	}
	for ; r.ctx.Err() == nil; sleep(r.ctx, retryInterval) {
		lease, err := r.grantWithKey(r.routes[next()%len(r.Members)], roamerSeconds)
		for end := r.now() + randomDelay(roamerHoldMax); err == nil && r.now() < end && sleep(r.ctx, roamerInterval); {
			cause := r.renew(&streams[next()%len(r.Members)], lease, roamerTimeout)
			if cause != nil && r.now() > r.leases.deadline(lease) {
				r.tally().count(sessionsEnded, fmt.Errorf("at changing members: %w", cause))
				break
			}
		}
	}
}

// A renewalStream stays open until it fails, because with users each new stream starts with a login, which waits for
// the disks.
type renewalStream struct {
	via    route
	open   pb.Lease_LeaseKeepAliveClient // nil before the first renewal and after an error
	cancel context.CancelFunc
}

// renew sends one renewal, and records the response in the ledger.
func (r *run) renew(s *renewalStream, lease clientv3.LeaseID, timeout time.Duration) (err error) {
	var ctx context.Context
	if s.open == nil {
		ctx, s.cancel = context.WithCancel(r.ctx)
	}
	timer := time.AfterFunc(timeout, s.cancel)
	defer func() {
		if !timer.Stop() || err != nil {
			s.cancel()
			s.open = nil
		}
	}()
	if s.open == nil {
		if s.open, err = pb.NewLeaseClient(s.via.ActiveConnection()).LeaseKeepAlive(ctx); err != nil {
			return err
		}
		timer.Reset(timeout)
	}
	sent := r.now()
	if err := s.open.Send(&pb.LeaseKeepAliveRequest{ID: int64(lease)}); err != nil {
		return err
	}
	response, err := s.open.Recv()
	if err != nil {
		return err
	}
	renewal := &span{sent, r.now()}
	if response.TTL <= 0 {
		r.leases.end(lease, renewal.to, s.via.name+" did not find it", renewal)
		return rpctypes.ErrLeaseNotFound
	}
	r.leases.confirm(lease, sent, response.TTL, s.via.name, renewal)
	return nil
}

func (r *run) grant(via route, seconds int64) (clientv3.LeaseID, error) {
	ctx, cancel := context.WithTimeout(r.ctx, requestTimeout)
	defer cancel()
	sent := r.now()
	response, err := via.Grant(ctx, seconds)
	if err != nil {
		return clientv3.NoLease, err
	}
	r.leases.confirm(response.ID, sent, response.TTL, via.name, nil)
	return response.ID, nil
}

// A contest is a lock or an election. Both queue their sessions as keys under the contest's name.
type contest struct {
	name string
	gap  measure
	// win returns a comparison that holds for as long as the winner's key exists.
	win func(context.Context, *concurrency.Session, string) (clientv3.Cmp, error)
}

func acquireLock(ctx context.Context, session *concurrency.Session, name string) (clientv3.Cmp, error) {
	mutex := concurrency.NewMutex(session, name)
	err := mutex.Lock(ctx)
	return mutex.IsOwner(), err
}

func winCampaign(ctx context.Context, session *concurrency.Session, name string) (clientv3.Cmp, error) {
	election := concurrency.NewElection(session, name)
	err := election.Campaign(ctx, "candidate")
	return clientv3.Compare(clientv3.CreateRevision(election.Key()), "=", election.Rev()), err
}

// contendInSession opens a session, and wins and releases the contest until the session ends.
func (r *run) contendInSession(via route, p *probe, c contest) {
	lease, err := r.grant(via, leaseSeconds)
	if err != nil {
		p.failed(err)
		return
	}
	// Revoke the lease, or the key of an ended session would block the other contenders for another TTL.
	defer retry(r.ctx, func(ctx context.Context) error {
		_, err := via.Revoke(ctx, lease)
		return ignore(err, rpctypes.ErrLeaseNotFound)
	})
	session, err := concurrency.NewSession(via.Client, concurrency.WithLease(lease))
	if err != nil {
		return
	}
	defer session.Orphan()
	key := fmt.Sprintf("%s/%x", c.name, lease)
	for session.Ctx().Err() == nil {
		ctx, cancel := context.WithTimeout(session.Ctx(), contendTimeout)
		isOwner, err := c.win(ctx, session, c.name)
		won := r.now()
		if err == nil {
			err = r.checkWinner(ctx, via, c, isOwner)
		}
		cancel()
		p.failed(err)
		pause := retryInterval
		if err == nil {
			p.served(won)
			r.progress(c.gap)
			pause = contendInterval
		}
		// Delete the key even after an error, because it may have been created.
		_ = retry(session.Ctx(), func(ctx context.Context) error {
			_, err := via.Delete(ctx, key)
			return err
		})
		sleep(session.Ctx(), pause)
	}
	if r.ctx.Err() == nil {
		r.tally().count(sessionsEnded, errSessionEnded)
	}
}

// checkWinner requires that the winner's key, unless it has expired, is the oldest of the contest.
// Only one key can be the oldest, so this is mutual exclusion.
func (r *run) checkWinner(ctx context.Context, via route, c contest, isOwner clientv3.Cmp) error {
	response, err := via.Txn(ctx).If(isOwner).
		Then(clientv3.OpGet(c.name+"/", clientv3.WithFirstCreate()...)).Commit()
	if err != nil {
		return err
	}
	if !response.Succeeded {
		return errSessionEnded
	}
	oldest := response.Responses[0].GetResponseRange().Kvs
	if len(oldest) != 1 || !bytes.Equal(oldest[0].Key, isOwner.KeyBytes()) {
		r.violations.Errorf("%s has won the %s before %v", isOwner.KeyBytes(), c.name, oldest)
	}
	return nil
}

func ignore(err, expected error) error {
	if errors.Is(err, expected) {
		return nil
	}
	return err
}
