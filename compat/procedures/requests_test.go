package procedures

import (
	"context"
	"errors"
	"io"
	"os"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

const (
	// patience is how long the operator waits for a member. It covers the five seconds in which etcd refuses to change its
	// members, followed by the ten election timeouts after which a member with --auto-join promotes itself.
	patience = 15 * time.Second
	// shortPatience is for requests to a member for which the operator has already waited.
	shortPatience  = 3 * time.Second
	attemptTimeout = 1500 * time.Millisecond
	pollInterval   = 200 * time.Millisecond
)

var errNotRunning = errors.New("the member does not run")

// insist repeats a request until it succeeds, the time is over, or the member has exited for good.
func (m *machine) insist(limit time.Duration, request func(context.Context) error) error {
	for deadline := time.Now().Add(limit); m.isActive(); time.Sleep(pollInterval) {
		ctx, cancel := context.WithTimeout(m.service, attemptTimeout)
		err := request(ctx)
		cancel()
		if err == nil || time.Now().After(deadline) {
			return err
		}
	}
	return errNotRunning
}

func (m *machine) put(key string) error {
	return m.insist(shortPatience, func(ctx context.Context) error {
		_, err := pb.NewKVClient(m.connection).Put(ctx, &pb.PutRequest{Key: []byte(key)})
		return err
	})
}

// keys returns all keys in order, by a linearizable read.
func (m *machine) keys(limit time.Duration) (keys []string, err error) {
	err = m.insist(limit, func(ctx context.Context) error {
		all, err := pb.NewKVClient(m.connection).Range(ctx, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
		for _, pair := range all.GetKvs() {
			keys = append(keys, string(pair.Key))
		}
		return err
	})
	return keys, err
}

// setMember adds or removes the member with a peer URL, unless the cluster already is as wanted.
func (m *machine) setMember(url string, isWanted bool) error {
	if _, err := m.keys(shortPatience); err != nil {
		return err
	}
	return m.insist(patience, func(ctx context.Context) error {
		cluster := pb.NewClusterClient(m.connection)
		list, err := cluster.MemberList(ctx, &pb.MemberListRequest{Linearizable: true})
		if err != nil {
			return err
		}
		at := slices.IndexFunc(list.Members, func(it *pb.Member) bool { return slices.Contains(it.PeerURLs, url) })
		if isWanted && at < 0 {
			_, err = cluster.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{url}})
		} else if !isWanted && at >= 0 {
			_, err = cluster.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: list.Members[at].ID})
		}
		return err
	})
}

// saveSnapshot replaces the file only by a complete snapshot.
func (m *machine) saveSnapshot(path string) error {
	return m.insist(shortPatience, func(ctx context.Context) error {
		stream, err := pb.NewMaintenanceClient(m.connection).Snapshot(ctx, &pb.SnapshotRequest{})
		var content []byte
		for err == nil {
			var part *pb.SnapshotResponse
			part, err = stream.Recv()
			content = append(content, part.GetBlob()...)
		}
		if err != io.EOF {
			return err
		}
		return os.WriteFile(path, content, 0o644)
	})
}
