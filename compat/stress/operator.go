package stress

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"os"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
)

const (
	// etcdQuorumWait is how long a quorum with an etcd member is left alone before the other members return.
	etcdQuorumWait = 10 * time.Second
	spareInterval  = 100 * time.Millisecond
)

// An operator changes the members one at a time, as docs/tasks/membership.md describes.
type operator struct {
	*run
	random    *rand.Rand
	tear      *rand.Rand
	cutsPower bool // all machines lose power as soon as a change is answered

	voters  []*harness.Member
	learner *harness.Member
	// These two may exit, and are then started again: a new member that has not responded yet, because it cannot fetch
	// the members from a peer, and a member that has learned of its removal before the operator.
	joining, leaving *harness.Member
}

// operate returns the condition that runs a script.
func operate(script func(*operator, condition), cutsPower bool) func(*run, condition) {
	return func(r *run, c condition) {
		r.membership.Lock()
		defer r.membership.Unlock()
		ctx, cancel := context.WithCancel(r.ctx)
		defer cancel()
		r.requests.Go(func() { r.useSpare(ctx) })
		script(&operator{run: r, random: c.random(), tear: c.tear(), cutsPower: cutsPower, voters: slices.Clone(r.Members)}, c)
	}
}

// useSpare reads and writes through the spare machine, which has no regular clients and may be the only member.
func (r *run) useSpare(ctx context.Context) {
	via := route{id: len(r.routes), name: r.spare.Name}
	for sleep(ctx, spareInterval) {
		if via.Client == nil && r.spare.Running() {
			via.Client, _ = r.connect(ctx, appUser, r.urlsOf(r.spare))
		} else if r.spare.Running() {
			attempt, cancel := context.WithTimeout(ctx, harness.CallMax)
			_, _ = r.write(attempt, via), r.read(attempt, via) // only the history counts
			if _, err := via.Put(attempt, "spare", ""); err == nil {
				r.sparePuts.Add(1)
			}
			cancel()
		}
	}
}

func (o *operator) members() []*harness.Member {
	if o.learner == nil {
		return o.voters
	}
	return append(slices.Clone(o.voters), o.learner)
}

// join adds an empty machine as a voter, or as a learner that it then promotes.
func (o *operator) join(m *harness.Member, asLearner bool) {
	if o.isBroken() {
		return
	}
	add, name := clientv3.Cluster.MemberAdd, addedVoter
	if asLearner {
		add, name = clientv3.Cluster.MemberAddAsLearner, addedLearner
	}
	// A member with --auto-join would add itself. It gets its usual command line back for later starts.
	defer func(initial string, existing bool, flags []string) {
		m.Initial, m.Existing, m.Flags = initial, existing, flags
	}(m.Initial, m.Existing, m.Flags)
	m.Initial, m.Existing = initialCluster(append(slices.Clone(o.voters), m)), true
	m.Flags = slices.DeleteFunc(slices.Clone(m.Flags), func(flag string) bool { return strings.HasPrefix(flag, "--auto-join") })

	isAcknowledged := o.ask("adding "+m.Name, rpctypes.ErrPeerURLExist, func(ctx context.Context, c *clientv3.Client) error {
		_, err := add(c, ctx, []string{m.AdvertisedPeerURL()})
		if err != nil && !errors.Is(err, rpctypes.ErrUnhealthy) {
			o.joining = m // the change may have taken effect, and then the quorum may need the new member
		}
		return err
	})
	if o.joining = m; asLearner {
		o.learner = m
	} else {
		o.voters = append(o.voters, m)
	}
	o.conclude(name, isAcknowledged)
	o.tend(o.members())
	o.persist("starting "+m.Name, func(ctx context.Context) error { return checkAnswers(ctx, m) })
	o.joining = nil
	if asLearner {
		o.promote(m)
	}
}

func (o *operator) promote(m *harness.Member) {
	id := o.idOf(m)
	isAcknowledged := o.ask("promoting "+m.Name, rpctypes.ErrMemberNotLearner, func(ctx context.Context, c *clientv3.Client) error {
		_, err := c.MemberPromote(ctx, id)
		return err
	})
	o.voters, o.learner = append(o.voters, m), nil
	o.conclude(promoted, isAcknowledged)
}

// remove removes a voter, and deletes its data.
func (o *operator) remove(m *harness.Member) {
	if o.isBroken() {
		return
	}
	id, name := o.idOf(m), removedFollower
	if o.find(onLeader) == m {
		name = removedLeader
	}
	o.leaving = m
	// The manual lets the operator rely on "member not found" as on a success.
	o.ask("removing "+m.Name, rpctypes.ErrMemberNotFound, func(ctx context.Context, c *clientv3.Client) error {
		_, err := c.MemberRemove(ctx, id)
		return err
	})
	o.voters = without(o.voters, m)
	o.conclude(name, true)
	if len(o.voters) == 1 && !o.isBroken() {
		o.cases.add(shrankToOne, 1)
	}
}

func (o *operator) idOf(m *harness.Member) (id uint64) {
	o.ask("finding the ID of "+m.Name, nil, func(ctx context.Context, c *clientv3.Client) error {
		list, err := c.MemberList(ctx)
		if err != nil {
			return err
		}
		for _, entry := range list.Members {
			if slices.Contains(entry.PeerURLs, m.AdvertisedPeerURL()) {
				id = entry.ID
				return nil
			}
		}
		return fmt.Errorf("the members are %v", list.Members)
	})
	return id
}

// ask sends a request to one voter after another, until it succeeds or fails with done, which says that an earlier attempt
// has taken effect. It reports whether the request has succeeded.
func (o *operator) ask(action string, done error, request func(context.Context, *clientv3.Client) error) (succeeded bool) {
	turn := rand.Intn(len(o.voters)) // the number of attempts varies, and must not change the draws of the script
	o.persist(action, func(ctx context.Context) error {
		turn++
		client, err := o.connect(ctx, rootUser, o.urlsOf(o.voters[turn%len(o.voters)]))
		if err == nil {
			err = request(ctx, client)
		}
		succeeded = err == nil
		return ignore(err, done)
	})
	return succeeded
}

// persist retries a step, and looks after the processes whenever it fails.
func (o *operator) persist(action string, step func(context.Context) error) {
	o.insist(action, func(ctx context.Context) error {
		err := step(ctx)
		if err != nil {
			o.tend(append(slices.Clone(o.members()), o.joining, o.leaving))
		}
		return err
	})
}

// tend starts those of the machines that are off or were allowed to exit. Any other exit is a violation.
func (o *operator) tend(machines []*harness.Member) {
	for _, m := range machines {
		switch {
		case m == nil || m.Running():
		case m == o.joining || m == o.leaving || o.switchedOff[m] != nil:
			o.switchOn(m)
		default:
			o.checkProcess(m)
		}
	}
}

// conclude follows the answer to a change. It returns when all voters serve with the new list of members.
func (o *operator) conclude(change occurrence, isAcknowledged bool) {
	if o.isBroken() {
		return
	}
	// docs/guarantees.md, "With etcd members", promise 11: a quorum with an etcd member may also need the old voters.
	isPromised := isQuorate(o.Members[0].Kind) && !o.settings.mixed
	if o.cutsPower {
		for _, m := range without(o.members(), o.joining) {
			o.checkProcess(m) // the restart would hide that a process has ended
		}
		o.cutPower(o.machines(), 0, o.tear)
	}
	if isPromised {
		o.discardLeaving()
	}
	quorum := shuffled(o.random, o.voters)[:len(o.voters)/2+1]
	// Promise 11 says nothing about the new voters alone until the change is acknowledged.
	if o.cutsPower && isAcknowledged {
		step := func(ctx context.Context) error {
			o.tend(quorum)
			return o.checkVoters(ctx, quorum)
		}
		var err error
		if isPromised {
			o.insist(fmt.Sprintf("serving with only %s of the voters %s, after %q and a power loss",
				names(quorum), names(o.voters), change), step)
		} else {
			ctx, cancel := context.WithTimeout(o.ctx, etcdQuorumWait)
			err = retry(ctx, step)
			cancel()
		}
		if err != nil {
			o.cases.add(quorumNeededOthers, 1)
		} else if !o.isBroken() {
			o.cases.add(servedAloneAfter(change), 1)
		}
	}
	o.tend(o.members())
	o.persist(fmt.Sprintf("serving with the voters %s after %q", names(o.voters), change), func(ctx context.Context) error {
		return o.checkVoters(ctx, o.voters)
	})
	o.discardLeaving()
	if !o.isBroken() {
		o.cases.add(change, 1)
	}
}

func (o *operator) discardLeaving() {
	if m := o.leaving; m != nil && !o.isBroken() {
		o.leaving = nil
		o.switchOff(m)
		o.mustSucceed("deleting the data of "+m.Name, os.RemoveAll(m.Dir))
	}
}

// checkVoters requires that each of the voters commits a request, and lists the members that the operator expects.
func (o *operator) checkVoters(ctx context.Context, voters []*harness.Member) error {
	describe := func(url string, isLearner bool) string { return fmt.Sprintf("%s learner=%v", url, isLearner) }
	var expected []string
	for _, m := range o.members() {
		expected = append(expected, describe(m.AdvertisedPeerURL(), m == o.learner))
	}
	slices.Sort(expected)
	for _, m := range voters {
		list, err := o.commitAndList(ctx, m)
		if err != nil {
			return fmt.Errorf("%s: %w", m.Name, err)
		}
		var found []string
		for _, entry := range list {
			found = append(found, describe(strings.Join(entry.PeerURLs, ","), entry.IsLearner))
		}
		if slices.Sort(found); !slices.Equal(found, expected) {
			o.mustSucceed("changing the members", fmt.Errorf("%s lists %q instead of %q", m.Name, found, expected))
		}
	}
	return nil
}

func (o *operator) commitAndList(ctx context.Context, m *harness.Member) ([]*pb.Member, error) {
	client, err := o.connect(ctx, rootUser, o.urlsOf(m))
	if err != nil {
		return nil, err
	}
	// Unlike a put, a deletion is allowed while the quota is exceeded.
	if _, err := client.Delete(ctx, "absent"); err != nil {
		return nil, err
	}
	list, err := client.MemberList(ctx)
	if err != nil {
		return nil, err
	}
	return list.Members, nil
}

func names(members []*harness.Member) (names []string) {
	for _, m := range members {
		names = append(names, m.Name)
	}
	return names
}
