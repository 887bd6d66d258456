package stress

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"quorate/compat/linear"
)

// Each operation of the history stays within one group of keys, so that the groups can be searched separately.
const (
	groupKeys = 4
	// Operations use a few groups, so that they meet. During an outage they spill over into further groups, because the
	// time of the search grows exponentially with the number of concurrent operations in a group.
	busyGroups         = 3
	groupOperationsMax = 6
	// groupLifetime bounds the length of a group's history.
	groupLifetime = 2 * time.Minute
)

// groups counts the operations in progress in each group.
type groups struct {
	mu     sync.Mutex
	active map[string]int
}

func (g *groups) enter(now time.Duration) (group string, leave func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.active == nil {
		g.active = map[string]int{}
	}
	for i := rand.Intn(busyGroups); group == "" || g.active[group] == groupOperationsMax; i++ {
		group = fmt.Sprintf("%s%d.%d/", linear.Prefix, now/groupLifetime, i)
	}
	g.active[group]++
	return group, func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.active[group]--
	}
}

// write sends a put, a deletion or a transaction.
func (r *run) write(ctx context.Context, via route) error {
	err := r.record(ctx, via, true, generator.write)
	if err == nil {
		r.progress(writeGap)
	}
	if errors.Is(err, rpctypes.ErrNoSpace) {
		r.writesOverQuota.Add(1)
	}
	return err
}

// read sends a read of a key or a range, or a transaction without writes.
func (r *run) read(ctx context.Context, via route) error {
	return r.record(ctx, via, false, generator.read)
}

// record sends an operation, and adds it to the history. After any error, the outcome of a write is unknown.
func (r *run) record(ctx context.Context, via route, mayWrite bool, draw func(generator) linear.Txn) (err error) {
	group, leave := r.groups.enter(r.now())
	defer leave()
	o := linear.Operation{Client: via.id, Kind: 't', Key: group, Txn: draw(generator{r, group}), Call: r.now()}
	o.Result, o.Revision, err = linear.Send(ctx, via, o.Txn)
	if o.Back = r.now(); err != nil {
		o.Back = linear.Forever
	} else {
		r.cases.addOperation(o)
	}
	if err == nil || mayWrite {
		r.history.addOperation(o)
	}
	return err
}

// A generator draws requests for one group.
type generator struct {
	run   *run
	group string
}

func (g generator) key(i int) string { return fmt.Sprint(g.group, i) }

func oneIn(n int) bool { return rand.Intn(n) == 0 }

// keys draws one key or a range among the keys from first up to end.
func (g generator) keys(first, end int) (key, rangeEnd string) {
	from := first + rand.Intn(end-first)
	switch rand.Intn(3) {
	case 0:
		return g.key(from), ""
	case 1:
		return g.key(from), g.key(from + 1 + rand.Intn(end-from))
	default:
		return g.key(first), g.key(end)
	}
}

// put writes a unique value, which starts with the current time.
func (g generator) put(i int) linear.Request {
	value := fmt.Sprintf("%d %d", g.run.now(), g.run.writes.Add(1))
	return linear.Request{Kind: linear.Put, Key: g.key(i), Value: value, PrevKV: oneIn(2)}
}

func (g generator) delete(first, end int) linear.Request {
	request := linear.Request{Kind: linear.Delete, PrevKV: oneIn(2)}
	request.Key, request.End = g.keys(first, end)
	return request
}

func (g generator) get() linear.Request {
	request := linear.Request{Kind: linear.Get, Limit: rand.Int63n(groupKeys),
		CountOnly: oneIn(5), KeysOnly: oneIn(5), Descending: oneIn(4)}
	request.Key, request.End = g.keys(0, groupKeys)
	return request
}

// comparisons compares with what the watchers last saw, so that both branches are taken.
func (g generator) comparisons() (all []linear.Compare) {
	for range 1 + rand.Intn(2) {
		c := linear.Compare{
			Target:   []linear.Target{linear.Value, linear.Version, linear.Created, linear.Modified}[rand.Intn(4)],
			Relation: []string{"=", "=", "=", "!=", "<", ">"}[rand.Intn(6)],
		}
		if c.Key, c.End = g.keys(0, groupKeys); !oneIn(3) {
			c.End = ""
		}
		switch last := g.run.history.lastEvent(c.Key); {
		case c.Target == linear.Value:
			c.Value = last.Value
		case c.Target == linear.Version:
			c.Number = last.Version
		case !last.Deleted:
			c.Number = last.Revision
		}
		all = append(all, c)
	}
	return all
}

// branch writes to both halves of the group, and may read in between. The API rejects a second write to a key.
func (g generator) branch() (requests []linear.Request) {
	const half = groupKeys / 2
	for _, first := range []int{0, half} {
		if oneIn(4) {
			requests = append(requests, g.delete(first, first+half))
		} else {
			requests = append(requests, g.put(first+rand.Intn(half)))
		}
		if oneIn(3) {
			requests = append(requests, g.get())
		}
	}
	rand.Shuffle(len(requests), func(i, j int) { requests[i], requests[j] = requests[j], requests[i] })
	return requests
}

func (g generator) write() linear.Txn {
	switch n := rand.Intn(20); {
	case n < 9:
		return linear.Txn{Then: []linear.Request{g.put(rand.Intn(groupKeys))}}
	case n < 12:
		return linear.Txn{Then: []linear.Request{g.delete(0, groupKeys)}}
	case n < 15:
		return linear.Txn{If: g.comparisons(), Then: g.branch(), Else: []linear.Request{g.get()}}
	default:
		return linear.Txn{If: g.comparisons(), Then: g.branch(), Else: g.branch()}
	}
}

func (g generator) read() linear.Txn {
	if oneIn(5) {
		return linear.Txn{If: g.comparisons(), Then: []linear.Request{g.get(), g.get()}, Else: []linear.Request{g.get()}}
	}
	return linear.Txn{Then: []linear.Request{g.get()}}
}
