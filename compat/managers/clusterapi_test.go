package managers

import (
	"context"
	"net"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
	"quorate/compat/internal/testcert"
)

// TestReplayOfClusterAPI replaces the only machine of a control plane, as a rollout of KubeadmControlPlane does.
func TestReplayOfClusterAPI(t *testing.T) {
	harness.Parallel(t)
	replay(t, func(t *testing.T, kind harness.Kind) {
		c := controlPlane{&site{t: t, kind: kind, files: testcert.NewDir(t)}}
		old, next := c.node("control-plane-x7k2p"), c.node("ip-10-0-0-5.ec2.internal")
		c.startPod(old, "--initial-cluster="+old.Name+"="+old.peerURL)
		c.expectCluster(old)
		c.inspect(old, 1)

		id, initial := c.addLearner(old, next)
		c.startPod(next, "--initial-cluster="+initial, "--initial-cluster-state=existing")
		c.promote(old, id)
		c.expectCluster(old, next)
		before, after := c.inspect(old, 2), c.inspect(next, 2)
		if before.Header.ClusterId != after.Header.ClusterId {
			t.Fatalf("the members report different clusters: %v and %v", before.Header, after.Header)
		}

		if before.Leader != id {
			expect.Succeeds(t)(c.forward(old).MoveLeader(c.context(), id))
		}
		c.remove(c.forward(next), before.Header.MemberId)
		c.expectExit(old)
		c.expectCluster(next)
		c.inspect(next, 1)
	})
}

type controlPlane struct{ *site }

// startPod starts a member with kubeadm's flags.
func (c controlPlane) startPod(n *node, flags ...string) {
	c.spawn(n, append(append(c.tlsFlags(), flags...), "--name="+n.Name, "--data-dir="+n.Dir,
		"--listen-client-urls="+n.clientURL, "--advertise-client-urls="+n.clientURL,
		"--listen-peer-urls="+n.peerURL, "--initial-advertise-peer-urls="+n.peerURL,
		"--listen-metrics-urls="+fixture.LocalURL("http", harness.FreePort()),
		"--feature-gates=InitialCorruptCheck=true", "--snapshot-count=10000", "--watch-progress-notify-interval=5s")...)
}

// forward connects as the controller does through a forwarded port. The endpoint is the pod's name, which thus becomes
// the TLS server name and the HTTP/2 authority. The controller does not verify the server's certificate.
func (c controlPlane) forward(n *node) *clientv3.Client {
	config := c.files.Config("good")
	config.ServerName, config.InsecureSkipVerify = "", true
	dial := func(ctx context.Context, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", n.Endpoint())
	}
	return c.connect(clientv3.Config{
		Endpoints: []string{"etcd-" + n.Name}, TLS: config, DialOptions: []grpc.DialOption{grpc.WithContextDialer(dial)},
	})
}

// inspect sends the requests from which the controller derives a machine's health, and returns the member's status.
func (c controlPlane) inspect(n *node, members int) *clientv3.StatusResponse {
	client := c.forward(n)
	status := expect.ResultOf(client.Status(c.context(), client.Endpoints()[0]))(c.t)
	list := expect.ResultOf(client.MemberList(c.context()))(c.t)
	alarms := expect.ResultOf(client.AlarmList(c.context()))(c.t)
	if status.Leader == 0 || len(status.Errors) > 0 || len(list.Members) != members || len(alarms.Alarms) > 0 {
		c.t.Fatalf("%s is not a healthy member among %d:\n%v\n%v\n%v", n.Name, members, status, list, alarms)
	}
	return status
}
