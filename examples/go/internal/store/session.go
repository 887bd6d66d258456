package store

import (
	"context"
	"errors"
	"fmt"
	"log"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// restartPause is the time between two sessions of Forever.
const restartPause = time.Second

// ErrLost means that the lease, or a key that depended on it, can no longer be relied on.
var ErrLost = errors.New("the lease is lost")

// A Session is a lease that is renewed in the background.
type Session struct {
	// Ctx ends when only a quarter of the TTL is certain to be left, counted from when the last
	// confirmed renewal was sent, or when the program is stopping. Do all work under this context.
	Ctx   context.Context
	Lease clientv3.LeaseID

	client *clientv3.Client
	end    func()
}

// NewSession grants a lease of a number of seconds. It is renewed until Close, also after the end of
// ctx, because the work may need longer than the TTL to stop.
func NewSession(ctx context.Context, client *clientv3.Client, seconds int64) (*Session, error) {
	var sent time.Time
	lease, err := Retry(ctx, func(ctx context.Context) (*clientv3.LeaseGrantResponse, error) {
		sent = time.Now()
		return client.Grant(ctx, seconds)
	})
	if err != nil {
		return nil, err
	}
	working, endWork := context.WithCancelCause(ctx)
	renewing, endRenewals := context.WithCancel(context.WithoutCancel(ctx))
	s := &Session{Ctx: working, Lease: lease.ID, client: client, end: func() { endWork(ErrLost); endRenewals() }}
	ttl := time.Duration(lease.TTL) * time.Second
	deadline := time.AfterFunc(time.Until(sent.Add(ttl*3/4)), s.end)
	go func() {
		for pauseAfter(renewing, s.renew(renewing, ttl, deadline)) == nil {
		}
		s.end()
	}()
	return s, nil
}

// Forever repeats work with a new session whenever it returns or fails, until a refusal or the end of ctx.
func Forever(ctx context.Context, client *clientv3.Client, seconds int64, work func(*Session) error) error {
	for ; ctx.Err() == nil; Sleep(ctx, restartPause) {
		session, err := NewSession(ctx, client, seconds)
		if err == nil {
			err = Try(func() error { return work(session) })
			session.Close()
		}
		if errors.Is(err, ErrRefused) {
			return err
		} else if err != nil && ctx.Err() == nil {
			log.Printf("starting again with a new lease after %q", err)
		}
	}
	return nil
}

// renew renews the lease on one stream, until that fails. The client's KeepAlive does not tell when
// a renewal was sent, and KeepAliveOnce logs in for every call.
func (s *Session) renew(ctx context.Context, ttl time.Duration, deadline *time.Timer) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// Leave a silent member while there is still time to try another.
	silence := time.AfterFunc(ttl/4, cancel)
	stream, err := pb.NewLeaseClient(s.client.ActiveConnection()).LeaseKeepAlive(ctx)
	if err != nil {
		return err
	}
	for {
		sent := time.Now()
		if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(s.Lease)}); err != nil {
			return err
		}
		response, err := stream.Recv()
		if err != nil {
			return err
		}
		if response.TTL <= 0 {
			return ErrLost
		}
		deadline.Reset(time.Until(sent.Add(ttl * 3 / 4)))
		silence.Reset(ttl / 2) // the pause, and as long again for the next answer
		Sleep(ctx, ttl/4)
	}
}

// Close revokes the lease, which deletes its keys. If that fails, the lease expires by itself.
func (s *Session) Close() {
	s.end()
	ctx, cancel := Briefly()
	defer cancel()
	_, _ = s.client.Revoke(ctx, s.Lease)
}

// Briefly returns a context for cleaning up after the end of a session.
func Briefly() (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), callTimeout)
}

// Get reads keys, until it gets an answer or the session ends.
func (s *Session) Get(key string, options ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	response, err := Do(s.Ctx, s.client, clientv3.OpGet(key, options...))
	return response.Get(), err
}

// Txn runs a transaction that is safe to repeat, and returns whether its conditions held.
func (s *Session) Txn(conditions []clientv3.Cmp, then ...clientv3.Op) (bool, error) {
	response, err := Do(s.Ctx, s.client, clientv3.OpTxn(conditions, then, nil))
	return err == nil && response.Txn().Succeeded, err
}

// Wait returns when keys may have changed after a revision. The caller reads them again.
func (s *Session) Wait(after int64, key string, options ...clientv3.OpOption) error {
	return watch(s.Ctx, s.client, after, func([]*clientv3.Event) bool { return false }, key, options...)
}

// A Lock is the oldest key under a prefix. It is held until its session ends.
type Lock struct {
	// Revision is the create revision of the key. Each holder has a higher one than the last.
	Revision int64

	key     string
	session *Session
}

// Acquire adds a leased key under the prefix, and waits until it is the oldest.
func (s *Session) Acquire(prefix, value string) (*Lock, error) {
	key := fmt.Sprintf("%s%x", prefix, s.Lease)
	if _, err := s.Txn(nil, clientv3.OpPut(key, value, clientv3.WithLease(s.Lease))); err != nil {
		return nil, err
	}
	byAge := clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortAscend)
	for {
		all, err := s.Get(prefix, clientv3.WithPrefix(), clientv3.WithKeysOnly(), byAge)
		if err != nil {
			return nil, err
		}
		place := slices.IndexFunc(all.Kvs, func(kv *mvccpb.KeyValue) bool { return string(kv.Key) == key })
		if place < 0 {
			return nil, ErrLost
		} else if place == 0 {
			return &Lock{Revision: all.Kvs[0].CreateRevision, key: key, session: s}, nil
		}
		// A release wakes only the next in line.
		if err := s.Wait(all.Header.Revision, string(all.Kvs[place-1].Key)); err != nil {
			return nil, err
		}
	}
}

// Put is a fenced write: the store applies it only while the lock's key exists, however late the
// request arrives. After an error the lock is lost, and an earlier attempt may have been applied.
func (l *Lock) Put(key, value string) error {
	held := clientv3.Compare(clientv3.CreateRevision(l.key), "=", l.Revision)
	isHeld, err := l.session.Txn([]clientv3.Cmp{held}, clientv3.OpPut(key, value))
	if err == nil && !isHeld {
		return ErrLost
	}
	return err
}
