package stress

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"quorate/compat/harness"
)

const (
	statusInterval = 400 * time.Millisecond
	// failoverTime is how long etcd may take to replace a killed leader, and the test to observe that.
	failoverTime = 3 * time.Second
)

// roles has the newest term and leader that the members have reported. Asking at the start of a
// condition would delay it whenever a member does not answer.
type roles struct {
	mu    sync.Mutex
	term  uint64
	ledIn map[*harness.Member]uint64 // the last term in which each member was the leader

	// The roles are fixed while a killed leader is replaced, and during a loss of the quorum. Otherwise a further fault
	// would hit a different member on the product that elects sooner.
	fixed  []*harness.Member
	fixes  int          // the number of faults that keep the roles fixed
	fixing sync.RWMutex // locked until the second member of a loss of the quorum is known

	// stopped is the leader that received the latest planned stop. It does not count as "a follower": etcd still leads
	// for seconds after the signal, so only on Quorate would a follower's fault hit a member that is starting.
	stopped atomic.Pointer[harness.Member]
}

// fix makes byRole return members until release is called. If the roles are already fixed, they stay as they are, unless
// override is set.
func (roles *roles) fix(members []*harness.Member, override bool) (release func()) {
	roles.mu.Lock()
	defer roles.mu.Unlock()
	if roles.fixes++; roles.fixes == 1 || override {
		roles.fixed = members
	}
	return func() {
		roles.mu.Lock()
		defer roles.mu.Unlock()
		roles.fixes--
	}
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

// countTransfers counts the elections that a leader has asked for. Both products log the raft message that starts
// them. The number is only reported: no limit depends on it.
func (r *run) countTransfers() (count int) {
	for _, m := range r.Members {
		count += strings.Count(m.Log(), "received MsgTimeoutNow")
	}
	return count
}

// byRole lists the members for a condition, with the leader first.
func (r *run) byRole() []*harness.Member {
	r.roles.fixing.RLock()
	defer r.roles.fixing.RUnlock()
	members := r.byLastLeadership()
	r.roles.mu.Lock()
	defer r.roles.mu.Unlock()
	if r.roles.fixes > 0 {
		return slices.Clone(r.roles.fixed)
	}
	if members[1] == r.roles.stopped.Load() {
		members[1], members[2] = members[2], members[1]
	}
	return members
}

// noteKill fixes the roles for failoverTime if the leader is about to be killed.
func (r *run) noteKill(m *harness.Member) {
	if members := r.byLastLeadership(); members[0] == m {
		time.AfterFunc(failoverTime, r.roles.fix(members, false))
	}
}

// byLastLeadership lists the members with the most recent leader first.
func (r *run) byLastLeadership() []*harness.Member {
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
