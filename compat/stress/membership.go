package stress

import (
	"context"
	"errors"
	"slices"
	"time"

	"quorate/compat/harness"
)

// Each script here changes the members, and ends with the original machines as the only voters.

// aloneTime is how long the last member serves alone.
const aloneTime = 2 * time.Second

func addLearner(o *operator, _ condition) {
	o.join(o.spare, true)
	o.remove(o.spare)
}

func addVoter(o *operator, _ condition) {
	o.join(o.spare, false)
	o.remove(o.spare)
}

// replaceMember removes the target and adds its machine again, empty. The spare machine may be a voter meanwhile.
func replaceMember(o *operator, c condition) {
	if o.random.Intn(2) == 0 || len(o.voters) == 1 {
		o.join(o.spare, o.random.Intn(2) == 0)
		defer o.remove(o.spare)
	}
	m := o.find(c.target)
	if m == o.spare {
		m = o.voters[0]
	}
	o.remove(m)
	o.join(m, o.random.Intn(2) == 0)
}

func shrinkAndGrow(o *operator, _ condition) {
	var removed []*harness.Member
	for len(o.voters) > 1 && !o.isBroken() {
		m := o.find(pick(o.random, oneMember))
		// docs/guarantees.md, "With etcd members", promises 2 and 11: neither holds while a cluster with an etcd member
		// goes from two voters to one or back. So that member leaves first, and returns last.
		if o.settings.mixed && len(removed) == 0 {
			m = o.Members[len(o.Members)-1]
		}
		o.remove(m)
		removed = append(removed, m)
	}
	sleep(o.ctx, aloneTime)
	for _, m := range slices.Backward(removed) {
		o.join(m, o.random.Intn(2) == 0)
	}
}

// find returns the voter that leads now, or another one.
func (o *operator) find(t target) *harness.Member {
	leader := o.voters[0]
	o.insist("finding the leader", func(context.Context) error {
		found := harness.FindLeader(o.voters)
		if found == nil {
			return errors.New("no voter leads")
		}
		leader = found
		return nil
	})
	if t == onLeader {
		return leader
	}
	return pick(o.random, without(o.voters, leader))
}

func without(members []*harness.Member, m *harness.Member) []*harness.Member {
	return slices.DeleteFunc(slices.Clone(members), func(other *harness.Member) bool { return other == m })
}
