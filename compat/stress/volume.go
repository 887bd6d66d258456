package stress

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"quorate/compat/harness"
)

// probation is how long the operator of etcd watches a learner before promoting it. Quorate waits
// equally long. A learner refuses most requests, so a shorter wait would distort the comparison.
const probation = 10 * time.Second

// enableAutoJoin makes the members found their cluster and replace themselves without an operator.
func (d *deployment) enableAutoJoin(t testing.TB) {
	d.joinsItself = true
	flags := []string{"--auto-join"}
	if d.settings.tokens != "" {
		file := filepath.Join(t.TempDir(), "password")
		must(t, os.WriteFile(file, []byte(password), 0o600))
		flags = append(flags, "--auto-join-password-file="+file)
	}
	for _, m := range d.Members {
		m.Flags = append(m.Flags, flags...)
	}
}

// lostVolume kills a member and deletes its data. The condition is over when the cluster is back at
// full strength.
func lostVolume(r *run, c condition) {
	m := r.resolve(c.target)[0]
	var former uint64
	r.insist("finding the ID of "+m.Name, func(context.Context) (err error) {
		former, err = m.ID()
		return err
	})
	restart := kill(r, m)
	r.mustSucceed("deleting the data of "+m.Name, os.RemoveAll(m.Dir))
	sleep(r.ctx, c.duration)
	if r.joinsItself {
		restart()
	} else {
		r.replaceAsOperator(m, former, restart)
	}
	r.insist("returning to full strength", func(ctx context.Context) error {
		return r.checkFullStrength(ctx, m, former)
	})
}

// replaceAsOperator removes the former member, adds a learner, starts it and promotes it. Each step
// first looks at the membership, because an attempt may have succeeded without a response.
func (r *run) replaceAsOperator(m *harness.Member, former uint64, start func()) {
	r.insist("adding "+m.Name+" as a learner", func(ctx context.Context) error {
		entry, err := r.entryOf(ctx, m)
		if err != nil || entry != nil && entry.ID != former {
			return err
		}
		if entry != nil {
			if _, err := r.admin.MemberRemove(ctx, former); err != nil {
				return err
			}
		}
		_, err = r.admin.MemberAddAsLearner(ctx, []string{m.AdvertisedPeerURL()})
		return err
	})
	m.Existing = true
	start()
	r.insist("starting the learner "+m.Name, func(ctx context.Context) error {
		// etcd exits if it cannot fetch the new membership from a peer.
		if !m.Running() {
			r.mustSucceed("restarting "+m.Name, m.Spawn())
		}
		return checkAnswers(ctx, m)
	})
	sleep(r.ctx, probation)
	r.insist("promoting "+m.Name, func(ctx context.Context) error {
		entry, err := r.entryOf(ctx, m)
		if err == nil && entry != nil && entry.IsLearner {
			_, err = r.admin.MemberPromote(ctx, entry.ID)
		}
		return err
	})
}

// checkAnswers requires that a learner responds on its client port. A rejection counts as a response.
// The member list cannot show this, because it may list etcd's learner as started about 7 s before
// the learner serves clients.
func checkAnswers(ctx context.Context, m *harness.Member) error {
	conn, err := m.Plain()
	if err != nil {
		return err
	}
	_, err = healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{})
	return ignore(err, rpctypes.ErrGRPCNotSupportedForLearner)
}

// entryOf returns the entry with the peer URL of m, or nil if the cluster has none.
func (r *run) entryOf(ctx context.Context, m *harness.Member) (*pb.Member, error) {
	list, err := r.admin.MemberList(ctx)
	if err != nil {
		return nil, err
	}
	for _, entry := range list.Members {
		if slices.Contains(entry.PeerURLs, m.AdvertisedPeerURL()) {
			return entry, nil
		}
	}
	return nil, nil
}

// checkFullStrength requires that all members except a replica vote, and that m is one of them under a new ID.
func (r *run) checkFullStrength(ctx context.Context, m *harness.Member, former uint64) error {
	status, err := m.Status()
	if err != nil {
		return err
	}
	id := status.Header.MemberId
	if id == former {
		r.mustSucceed("replacing "+m.Name, fmt.Errorf("it has kept the ID %x without its data", id))
		return nil
	}
	list, err := r.admin.MemberList(ctx)
	if err != nil {
		return err
	}
	list.Members = slices.DeleteFunc(list.Members, func(entry *pb.Member) bool {
		return r.replica != nil && entry.Name == r.replica.Name
	})
	isListed := slices.ContainsFunc(list.Members, func(entry *pb.Member) bool { return entry.ID == id })
	hasLearner := status.IsLearner || slices.ContainsFunc(list.Members, (*pb.Member).GetIsLearner)
	if len(list.Members) != len(r.Members) || !isListed || hasLearner {
		return fmt.Errorf("%s has the ID %x, and the members are %v", m.Name, id, list.Members)
	}
	return nil
}
