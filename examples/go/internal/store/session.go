package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// ErrLost means that the lease, or a key that depended on it, can no longer be relied on.
var ErrLost = errors.New("the lease is lost")

// A Session is a lease that is renewed in the background.
type Session struct {
	// Ctx ends at the session's own deadline: the time at which the last confirmed renewal was
	// sent, plus the TTL. The lease cannot expire earlier. Do all work under this context.
	Ctx   context.Context
	Lease clientv3.LeaseID

	client *clientv3.Client
	cancel context.CancelFunc
}

// NewSession grants a lease of LEASE_TTL seconds. It fails only when ctx ends.
func NewSession(ctx context.Context, client *clientv3.Client) (*Session, error) {
	seconds, err := strconv.ParseInt(cmp.Or(os.Getenv("LEASE_TTL"), "10"), 10, 32)
	if err != nil || seconds < 1 {
		log.Fatal("set LEASE_TTL to a positive number of seconds")
	}
	var sent time.Time
	lease, err := Retry(ctx, func(ctx context.Context) (*clientv3.LeaseGrantResponse, error) {
		sent = time.Now()
		return client.Grant(ctx, seconds)
	})
	if err != nil {
		return nil, err
	}
	s := &Session{Lease: lease.ID, client: client}
	s.Ctx, s.cancel = context.WithCancel(ctx)
	ttl := time.Duration(lease.TTL) * time.Second
	deadline := time.AfterFunc(time.Until(sent.Add(ttl)), s.cancel)
	go func() {
		for pauseAfter(s.Ctx, s.renew(ttl, deadline)) {
		}
	}()
	return s, nil
}

// renew renews the lease on one stream, until that fails. The client's KeepAlive does not tell when
// a renewal was sent, and KeepAliveOnce logs in for every call.
func (s *Session) renew(ttl time.Duration, deadline *time.Timer) error {
	ctx, cancel := context.WithCancel(s.Ctx)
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
			s.cancel()
			return ErrLost
		}
		deadline.Reset(time.Until(sent.Add(ttl)))
		silence.Reset(ttl / 2) // the pause, and as long again for the next answer
		Sleep(ctx, ttl/4)
	}
}

// Close revokes the lease, which deletes its keys. If that fails, the lease expires by itself.
func (s *Session) Close() {
	s.cancel()
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	_, _ = s.client.Revoke(ctx, s.Lease)
}

// Txn runs a transaction that is safe to repeat, until it gets an answer or the session ends.
func (s *Session) Txn(conditions []clientv3.Cmp, then, otherwise []clientv3.Op) (*clientv3.TxnResponse, error) {
	return Retry(s.Ctx, func(ctx context.Context) (*clientv3.TxnResponse, error) {
		response, err := s.client.Txn(ctx).If(conditions...).Then(then...).Else(otherwise...).Commit()
		if errors.Is(err, rpctypes.ErrLeaseNotFound) {
			s.cancel()
		}
		return response, err
	})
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
	name := fmt.Sprintf("%x", s.Lease)
	put := clientv3.OpPut(prefix+name, value, clientv3.WithLease(s.Lease))
	if _, err := s.Txn(nil, []clientv3.Op{put}, nil); err != nil {
		return nil, err
	}
	for keys := range Follow(s.Ctx, s.client, prefix) {
		own := keys[name]
		if own == nil {
			break
		}
		oldest := own.CreateRevision
		for _, other := range keys {
			oldest = min(oldest, other.CreateRevision)
		}
		if oldest == own.CreateRevision {
			return &Lock{Revision: oldest, key: prefix + name, session: s}, nil
		}
	}
	return nil, ErrLost
}

// Put is a fenced write: the store applies it only while the lock's key exists, however late the
// request arrives. After an error the lock is lost, and an earlier attempt may have been applied.
func (l *Lock) Put(key, value string) error {
	held := clientv3.Compare(clientv3.CreateRevision(l.key), "=", l.Revision)
	response, err := l.session.Txn([]clientv3.Cmp{held}, []clientv3.Op{clientv3.OpPut(key, value)}, nil)
	if err == nil && !response.Succeeded {
		return ErrLost
	}
	return err
}
