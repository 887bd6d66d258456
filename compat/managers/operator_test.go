package managers

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/compat/harness"
)

// TestReplayOfEtcdOperator scales a cluster from one member to three and back, as etcd-io/etcd-operator does.
func TestReplayOfEtcdOperator(t *testing.T) {
	harness.Parallel(t)
	replay(t, func(t *testing.T, kind harness.Kind) {
		o := operator{site: &site{t: t, kind: kind}}
		first := o.node("etcd-0")
		o.startPod(first, "new", first.Name+"="+first.peerURL)
		for len(o.pods) < 3 {
			pod := o.node(fmt.Sprint("etcd-", len(o.pods)))
			id, initial := o.addLearner(first, pod)
			if status := o.startPod(pod, "existing", initial); !status.IsLearner || status.Header.MemberId != id {
				t.Fatalf("the operator would not find the learner %x in %v", id, status)
			}
			o.promote(first, id)
			o.expectCluster(o.pods...)
		}
		for len(o.pods) > 1 {
			last := o.pods[len(o.pods)-1]
			o.pods = o.pods[:len(o.pods)-1]
			o.remove(first.client, o.awaitHealth(last).Header.MemberId)
			o.expectExit(last)
			o.expectCluster(o.pods...)
		}
		if status := o.awaitHealth(first); status.Leader != status.Header.MemberId {
			t.Errorf("the operator would find no leader in %v", status)
		}
	})
}

type operator struct {
	*site
	pods []*node
}

// startPod returns the member's status once all pods are healthy.
func (o *operator) startPod(n *node, state, initial string) (status *clientv3.StatusResponse) {
	n.Env = []string{"ETCD_INITIAL_CLUSTER_STATE=" + state, "ETCD_INITIAL_CLUSTER=" + initial, "ETCD_DATA_DIR=" + n.Dir}
	o.spawn(n, "--name="+n.Name, "--listen-peer-urls="+n.peerURL, "--listen-client-urls="+n.clientURL,
		"--initial-advertise-peer-urls="+n.peerURL, "--advertise-client-urls="+n.clientURL)
	o.pods = append(o.pods, n)
	for _, pod := range o.pods {
		status = o.awaitHealth(pod)
	}
	return status
}

// awaitHealth repeats the operator's check, which a learner must pass too: a serializable read, and a status without errors.
func (o *operator) awaitHealth(n *node) (status *clientv3.StatusResponse) {
	o.retry(n.Name+" is healthy", func(ctx context.Context) (err error) {
		if _, err = n.client.Get(ctx, "health", clientv3.WithSerializable()); err != nil {
			return err
		}
		if status, err = n.client.Status(ctx, n.clientURL); err == nil && len(status.Errors) > 0 {
			return errors.New(strings.Join(status.Errors, ", "))
		}
		return err
	})
	return status
}
