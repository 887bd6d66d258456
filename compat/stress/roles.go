package stress

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"quorate/compat/harness"
)

const statusInterval = 400 * time.Millisecond

// roles has the newest term and leader that the members have reported. Asking at the start of a
// condition would delay it whenever a member does not answer.
type roles struct {
	mu    sync.Mutex
	term  uint64
	ledIn map[*harness.Member]uint64 // the last term in which each member was the leader
}

func (r *run) observeRole(m *harness.Member) {
	for ; r.ctx.Err() == nil; sleep(r.ctx, statusInterval) {
		status, err := m.Status()
		if err != nil {
			continue
		}
		r.roles.mu.Lock()
		r.roles.term = max(r.roles.term, status.RaftTerm)
		if status.Leader == status.Header.MemberId {
			r.roles.ledIn[m] = status.RaftTerm
		}
		r.roles.mu.Unlock()
	}
}

func (r *run) term() uint64 {
	r.roles.mu.Lock()
	defer r.roles.mu.Unlock()
	return r.roles.term
}

// byRole lists the members with the most recent leader first.
func (r *run) byRole() []*harness.Member {
	r.roles.mu.Lock()
	defer r.roles.mu.Unlock()
	return slices.SortedStableFunc(slices.Values(r.Members), func(a, b *harness.Member) int {
		return cmp.Compare(r.roles.ledIn[b], r.roles.ledIn[a])
	})
}

func (r *run) resolve(t target) []*harness.Member {
	switch members := r.byRole(); t {
	case onLeader:
		return members[:1]
	case onFollower:
		return members[1:2]
	default:
		return members
	}
}

func (r *run) onEach(t target, action func(*harness.Member)) {
	members := r.resolve(t)
	inParallel(len(members), func(i int) { action(members[i]) })
}

func (r *run) routeTo(m *harness.Member) route { return r.routes[slices.Index(r.Members, m)] }

// routesTo includes the shared route, and with it the proxy, if all members are the target.
func (r *run) routesTo(t target) []route {
	if t == onAll {
		return r.routes
	}
	return []route{r.routeTo(r.resolve(t)[0])}
}
