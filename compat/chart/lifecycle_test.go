//go:build chart

package chart

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"slices"
	"strings"
	"syscall"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// release is an installed chart with a writer. Its methods are the events in a cluster's life.
type release struct {
	*cluster
	writer *writer
	values []string
	ids    []uint64 // the member IDs by ordinal
}

// quick shortens the pauses that only cost time in a test. A learner is promoted after 10 election timeouts.
var quick = []string{"minReadySeconds=0", "extraArgs={--election-timeout=500}"}

// install starts the pods in the given order, and checks that those that come early wait.
func install(t *testing.T, order []int, values ...string) *release {
	r := &release{cluster: newCluster(t), values: append(slices.Clone(values), fmt.Sprint("replicaCount=", len(order)))}
	t.Logf("the pods start in the order %v", order)
	r.apply(render(t, ours(r.values...)))
	for _, ordinal := range order {
		for _, early := range r.pods {
			spec := early.container()
			eventually(t, early.name+" is alive while it waits", func() error {
				return errors.Join(early.probe(spec.StartupProbe), early.probe(spec.LivenessProbe))
			})
			if early.probe(spec.ReadinessProbe) == nil {
				t.Fatalf("%s is ready before all pods have started", early.name)
			}
		}
		r.createPod(ordinal)
	}
	r.writer = r.startWriter()
	if slices.Contains(values, "auth.existingSecret="+rootSecret) {
		// No job has run yet.
		r.awaitReady()
		r.requireAuthentication()
	}
	r.helm("install", ours(r.values...))
	r.ids = r.writer.check("the first start")
	return r
}

// check requires that no write is lost, and that exactly the pod `replaced` has a new ID. -1 means no pod.
func (r *release) check(after string, replaced int) {
	r.t.Helper()
	ids := r.writer.check(after)
	for ordinal := range min(len(ids), len(r.ids)) {
		if isNew := ids[ordinal] != r.ids[ordinal]; isNew != (ordinal == replaced) {
			r.t.Fatalf("after %s, the member IDs went from %x to %x", after, r.ids, ids)
		}
	}
	r.ids = ids
}

func (r *release) loseVolume(ordinal int) {
	r.deletePod(ordinal, syscall.SIGKILL)
	r.deleteClaim(ordinal)
	r.reconcile()
	r.check(fmt.Sprint("the loss of volume ", ordinal), ordinal)
}

func (r *release) killAll() {
	for ordinal := range r.pods {
		r.deletePod(ordinal, syscall.SIGKILL)
	}
	r.reconcile()
	r.check("all pods were killed", -1)
}

// scale changes the number of members by an upgrade, which must not restart the pods that stay.
func (r *release) scale(replicas int) {
	first := r.pods[0]
	r.values = append(r.values, fmt.Sprint("replicaCount=", replicas))
	r.helm("upgrade", ours(r.values...))
	if r.pods[0] != first {
		r.t.Fatal("scaling restarted the pods")
	}
	r.check(fmt.Sprint("scaling to ", replicas), -1)
}

func (r *release) rollOut() {
	first := r.pods[0]
	r.values = append(r.values, fmt.Sprint("image.tag=build", podCount.Load()))
	r.helm("upgrade", ours(r.values...))
	if r.pods[0] == first {
		r.t.Fatal("a new image did not restart the pods")
	}
	r.check("a rolling upgrade", -1)
}

// moveLeader makes a pod the leader.
func (r *release) moveLeader(ordinal int) {
	eventually(r.t, "the leader has moved", func() error {
		var all error
		for _, p := range r.pods {
			err := r.writer.request(p, func(ctx context.Context, client *clientv3.Client) error {
				_, err := client.MoveLeader(ctx, r.ids[ordinal])
				return err
			})
			if err == nil {
				return nil
			}
			all = errors.Join(all, err)
		}
		return all
	})
}

func (r *release) requireAuthentication() {
	client, err := r.writer.connect(r.pods[0], "", "")
	must(r.t, err)
	defer client.Close()
	// A certificate without a common name identifies no user.
	_, err = client.Get(r.t.Context(), "key")
	if !errors.Is(err, rpctypes.ErrUserEmpty) && !errors.Is(err, rpctypes.ErrPermissionDenied) {
		r.t.Fatalf("a read without a login returned %v", err)
	}
}

// requireFailure checks that a hook fails for the given reason.
func (r *release) requireFailure(event, reason string, values ...string) {
	r.t.Helper()
	text, err := r.runHooks(render(r.t, ours(slices.Concat(r.values, values)...)), event)
	if err == nil || !strings.Contains(text, reason) {
		r.t.Fatalf("the hook %s returned %v, want an error about %q:\n%s", event, err, reason, text)
	}
}

func TestRecoveryWithTLSAndPassword(t *testing.T) {
	t.Parallel()
	r := install(t, rand.Perm(3), slices.Concat(quick, secure)...)
	r.requireAuthentication()
	r.loseVolume(rand.Intn(3))
	r.killAll()
	r.rollOut()

	r.secrets[rootSecret]["password"] = []byte("not the password")
	r.requireFailure("post-upgrade", "authentication failed")
}

func TestScaling(t *testing.T) {
	t.Parallel()
	r := install(t, rand.Perm(3), quick...)
	r.scale(5)
	r.moveLeader(4)
	r.scale(3)
}

func TestShrinkingNeverCostsTheQuorum(t *testing.T) {
	t.Parallel()
	r := install(t, rand.Perm(3), quick...)
	r.deletePod(1, syscall.SIGKILL)
	eventually(t, "two members elect a leader", func() error {
		return r.writer.put(r.pods[0], fmt.Sprint(keyPrefix, "random", rand.Int()))
	})
	r.requireFailure("pre-upgrade", "would cost the quorum", "replicaCount=2", "jobs.wait=10s")
	r.reconcile()
	r.check("a refused upgrade", -1)
}

func TestRollbackStopsAtARestore(t *testing.T) {
	t.Parallel()
	r := install(t, []int{0}, quick...)
	before, restored := render(t, ours(r.values...)), render(t, ours(append(r.values, "restore.id=a")...))
	_, err := r.runHooks(before, "pre-rollback")
	must(t, err)
	r.apply(restored)
	_, err = r.runHooks(restored, "pre-rollback")
	must(t, err)
	r.requireFailure("pre-rollback", "a-restore-has-replaced-the-data")
}
