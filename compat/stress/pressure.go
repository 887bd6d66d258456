package stress

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"quorate/compat/harness"
)

// Each function here applies a condition that clients or operators cause, and returns when it is over.

const (
	// burstTimeout leaves a busy machine the time to answer every request of a burst.
	burstTimeout       = time.Minute
	compactionInterval = 1500 * time.Millisecond
	fillTimeout        = 45 * time.Second
	fillAttemptTimeout = time.Second
	fillerBytes        = 1 << 20
	stalledEvents      = 16
	stalledEventBytes  = 16 << 10
	cancellationWaves  = 3
	cancellationDelay  = 100 * time.Millisecond
)

// compact removes all history that a watcher has recorded.
func (r *run) compact(ctx context.Context, options ...clientv3.CompactOption) error {
	revision, err := r.completeHistory(ctx)
	if err != nil {
		return err
	}
	raiseTo(&r.compacted, revision)
	_, err = r.admin.Compact(ctx, revision, options...)
	return ignore(err, rpctypes.ErrCompacted)
}

func compactions(r *run, c condition) {
	ctx, cancel := context.WithTimeout(r.ctx, c.duration)
	defer cancel()
	for sleep(ctx, compactionInterval) {
		_ = r.compact(ctx) // may fail because of another condition
	}
}

// exceedQuota overwrites one key until the alarm rejects a regular write. A rejection of the large put itself does not
// show that the alarm was committed.
func (r *run) exceedQuota() {
	// Other conditions may delay the writes or free space, so the time is limited.
	ctx, cancel := context.WithTimeout(r.ctx, fillTimeout)
	defer cancel()
	filler := strings.Repeat("f", fillerBytes)
	for before := r.writesOverQuota.Load(); r.writesOverQuota.Load() == before && sleep(ctx, pollInterval); {
		attempt, cancel := context.WithTimeout(ctx, fillAttemptTimeout)
		_, _ = r.admin.Put(attempt, "filler", filler)
		cancel()
	}
}

// fullQuota exceeds the quota. After the duration it follows etcd's procedure for operators: compact, defragment, disarm.
func fullQuota(r *run, c condition) {
	r.exceedQuota()
	sleep(r.ctx, c.duration)
	// During a change of members, the procedure reaches only the machines that run. It is completed afterwards.
	for !r.membership.TryLock() {
		r.clearQuota(func(_ string, step func(context.Context) error) {
			ctx, cancel := context.WithTimeout(r.ctx, requestTimeout)
			defer cancel()
			_ = step(ctx)
		})
		if !sleep(r.ctx, compactionInterval) {
			return
		}
	}
	defer r.membership.Unlock()
	r.clearQuota(r.insist)
}

// clearQuota passes each step of the procedure to take.
func (r *run) clearQuota(take func(action string, step func(context.Context) error)) {
	take("compacting", func(ctx context.Context) error { return r.compact(ctx, clientv3.WithCompactPhysical()) })
	for _, m := range r.Members {
		take("defragmenting "+m.Name, func(ctx context.Context) error { return r.defragment(ctx, m) })
	}
	take("disarming the alarm", r.disarm)
}

// disarm fails if the alarm returns. An etcd member with a slow disk may still be sending proposals to raise the alarm, and
// never disarms it by itself. A write through that member is ordered after those proposals.
func (r *run) disarm(ctx context.Context) error {
	if _, err := r.admin.AlarmDisarm(ctx, &clientv3.AlarmMember{}); err != nil {
		return err
	}
	for _, m := range r.Members {
		if _, err := r.routeTo(m).Put(ctx, "filler", ""); err != nil {
			return err
		}
	}
	_, err := r.admin.Put(ctx, "filler", "")
	return err
}

// defragment fails if the member still has the filler's history, whose removal may take a moment.
func (r *run) defragment(ctx context.Context, m *harness.Member) error {
	if _, err := r.admin.Defragment(ctx, r.urls[m]); err != nil {
		return err
	}
	status, err := m.Status()
	var permanent int64
	if r.settings.bulk {
		permanent = bulkStoredBytes
	}
	if err == nil && status.DbSizeInUse > (permanent+r.quota())/2 {
		return fmt.Errorf("%s still uses %d bytes after a compaction", m.Name, status.DbSizeInUse)
	}
	return err
}

// burst sends requests at once over the connections of the regular clients.
func (r *run) burst(c condition, request func(context.Context, route, int) error) {
	ctx, cancel := context.WithTimeout(r.ctx, burstTimeout)
	defer cancel()
	routes := r.routesTo(c.target)
	inParallel(c.amount, func(i int) {
		r.tally().count(failedBurst, request(ctx, routes[i%len(routes)], i))
	})
}

func listBurst(r *run, c condition) {
	r.burst(c, func(ctx context.Context, via route, _ int) error { return r.list(ctx, via.Client, 0) })
}

func writeBurst(r *run, c condition) {
	r.burst(c, func(ctx context.Context, via route, i int) error {
		_, err := via.Put(ctx, fmt.Sprint("burst/", i%100), "value")
		return err
	})
}

// massCancellation cancels lists, watches and writes in progress. The regular clients, which share
// the connections, show whether the cancellations left damage.
func massCancellation(r *run, c condition) {
	routes := r.routesTo(c.target)
	for range cancellationWaves {
		ctx, cancel := context.WithCancel(r.ctx)
		time.AfterFunc(cancellationDelay, cancel)
		inParallel(c.amount, func(i int) {
			switch via := routes[i/3%len(routes)]; i % 3 {
			case 0:
				_ = r.list(ctx, via.Client, 0)
			case 1:
				for range via.Watch(ctx, "burst/", clientv3.WithPrefix()) {
				}
			default:
				_, _ = via.Put(ctx, fmt.Sprint("burst/", i%100), "cancelled")
			}
		})
		sleep(r.ctx, time.Second)
	}
}

// A stallingConn does not read while its gate is locked.
type stallingConn struct {
	net.Conn
	gate *sync.RWMutex
}

func (c stallingConn) Read(buffer []byte) (int, error) {
	c.gate.RLock()
	c.gate.RUnlock()
	return c.Conn.Read(buffer)
}

// stalledClient asks for lists and events, and stops reading its socket. When it reads again, it
// must receive all of them.
func stalledClient(r *run, c condition) {
	r.onEach(c.target, func(m *harness.Member) {
		ctx, cancel := context.WithTimeout(r.ctx, c.duration+burstTimeout)
		defer cancel()
		var gate sync.RWMutex
		dialer := grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
			return stallingConn{conn, &gate}, err
		})
		client, err := r.connect(ctx, appUser, r.urlsOf(m), dialer)
		if err != nil {
			// Another condition has taken the member away, or has made it a learner of etcd, which rejects the login.
			for range c.amount {
				r.tally().count(failedBurst, err)
			}
			return
		}
		key := "stalled/" + m.Name
		events := client.Watch(ctx, key, clientv3.WithCreatedNotify())
		<-events
		gate.Lock()
		time.AfterFunc(c.duration, gate.Unlock)
		var lists sync.WaitGroup
		for range c.amount {
			lists.Go(func() { r.tally().count(failedBurst, r.list(ctx, client, 0)) })
		}
		r.tally().count(watchesCanceled, awaitRevision(events, r.writeEvents(ctx, key, c.duration)))
		lists.Wait()
	})
}

// writeEvents overwrites a key for at most the duration, and returns the last revision written.
func (r *run) writeEvents(ctx context.Context, key string, duration time.Duration) (last int64) {
	ctx, cancel := context.WithTimeout(ctx, duration)
	defer cancel()
	for range stalledEvents {
		if response, err := r.admin.Put(ctx, key, strings.Repeat("e", stalledEventBytes)); err == nil {
			last = response.Header.Revision
		}
	}
	return last
}

func awaitRevision(events clientv3.WatchChan, revision int64) error {
	for received := int64(0); received < revision; {
		response, isOpen := <-events
		if !isOpen {
			return errWatchClosed
		}
		if err := response.Err(); err != nil {
			return err
		}
		for _, e := range response.Events {
			received = e.Kv.ModRevision
		}
	}
	return nil
}

// changeUsers changes another user and role, and a permission that the clients' role does not need.
func changeUsers(r *run, c condition) {
	ctx, cancel := context.WithTimeout(r.ctx, c.duration)
	defer cancel()
	const guest, unused = "guest", "~unused"
	read := clientv3.PermissionType(clientv3.PermRead)
	changes := []func() (any, error){
		func() (any, error) { return r.admin.UserAdd(ctx, guest, password) },
		func() (any, error) { return r.admin.RoleAdd(ctx, guest) },
		func() (any, error) { return r.admin.RoleGrantPermission(ctx, appUser, unused, "", read) },
		func() (any, error) { return r.admin.UserGrantRole(ctx, guest, guest) },
		func() (any, error) { return r.admin.UserChangePassword(ctx, guest, "changed") },
		func() (any, error) { return r.admin.RoleRevokePermission(ctx, appUser, unused, "") },
		func() (any, error) { return r.admin.RoleDelete(ctx, guest) },
		func() (any, error) { return r.admin.UserDelete(ctx, guest) },
	}
	for i := 0; sleep(ctx, retryInterval); i++ {
		_, _ = changes[i%len(changes)]() // may fail because of another condition
	}
}
