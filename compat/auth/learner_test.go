package auth

import (
	"os/exec"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

func isLearnerRejection(err error) bool {
	return rpctypes.Error(err) == rpctypes.Error(rpctypes.ErrGRPCNotSupportedForLearner)
}

// TestLearnerHealth asks a learner for its gRPC health. etcd rejects the calls. Quorate answers them, but attracts no
// load balancer before its promotion.
func TestLearnerHealth(t *testing.T) {
	harness.Parallel(t)
	const serving, notServing = healthpb.HealthCheckResponse_SERVING, healthpb.HealthCheckResponse_NOT_SERVING
	c := harness.LaunchCluster(t, false, []harness.Kind{harness.Ours}, "--max-learners=2", "--strict-reconfig-check=false")
	theirs, ours := apicase.NewCaller(t, c.Join(harness.Real, true)), apicase.NewCaller(t, c.Join(harness.Ours, true))
	server := &healthpb.HealthCheckRequest{}
	if _, err := healthpb.NewHealthClient(theirs.Conn).Check(theirs.Ctx, server); !isLearnerRejection(err) {
		t.Errorf("etcd's learner: %v", err)
	}

	health := healthpb.NewHealthClient(ours.Conn)
	expectHealth := func(what string, got *healthpb.HealthCheckResponse, want healthpb.HealthCheckResponse_ServingStatus) {
		t.Helper()
		if got.GetStatus() != want {
			t.Errorf("%s: %v, want %v", what, got, want)
		}
	}
	expectHealth("check", expect.ResultOf(health.Check(ours.Ctx, server))(t), notServing)
	expectHealth("liveness", expect.ResultOf(health.Check(ours.Ctx, &healthpb.HealthCheckRequest{Service: "liveness"}))(t), serving)
	expectHealth("list", expect.ResultOf(health.List(ours.Ctx, &healthpb.HealthListRequest{}))(t).Statuses[""], notServing)
	stream := expect.ResultOf(health.Watch(ours.Ctx, server))(t)
	expectHealth("watch", expect.ResultOf(stream.Recv())(t), notServing)
	c.Promote(ours.M)
	expectHealth("watch after the promotion", expect.ResultOf(stream.Recv())(t), serving)
	expectHealth("check after the promotion", expect.ResultOf(health.Check(ours.Ctx, server))(t), serving)
}

// TestLearnerLogin logs in at a learner of either product in a cluster that etcd leads.
func TestLearnerLogin(t *testing.T) {
	harness.Parallel(t)
	flags := append(slices.Clone(fixture.CheapBcrypt), "--max-learners=2", "--strict-reconfig-check=false")
	c := harness.LaunchCluster(t, true, []harness.Kind{harness.Real}, flags...)
	voter, theirs, ours := c.Members[0], c.Join(harness.Real, true), c.Join(harness.Ours, true)
	root, learner := apicase.NewCaller(t, voter), apicase.NewCaller(t, ours)
	root.Guarded("role grant r rw a")
	tools := expect.ResultOf(harness.LoadTools())(t)
	status := func(tool []string, m *harness.Member, user string) string {
		args := slices.Concat(tool[1:], []string{"--endpoints", m.Endpoint(), "--user", user, "endpoint", "status", "-w", "json"})
		command := exec.Command(tool[0], args...)
		command.Env = harness.CleanEnv()
		out, _ := command.CombinedOutput() // the output shows a failure
		return string(out)
	}
	for _, tool := range [][]string{{tools.Etcdctl}, {tools.Ours, "ctl"}} {
		if out := status(tool, theirs, "root:root!"); !strings.Contains(out, "not supported for learner") {
			t.Errorf("%v at etcd's learner: %s", tool, out)
		}
		expect.Eventually(t, "the learner reports its status", func() bool {
			return strings.Contains(status(tool, ours, "root:root!"), `"isLearner":true`)
		})
		expect.Eventually(t, "the learner rejects a wrong password", func() bool {
			return strings.Contains(status(tool, ours, "root:wrong"), "authentication failed")
		})
	}

	logIn := func() (*pb.AuthenticateResponse, error) {
		return pb.NewAuthClient(learner.Conn).Authenticate(learner.Ctx, &pb.AuthenticateRequest{Name: "ann", Password: "ann!"})
	}
	var token string
	expect.Eventually(t, "ann logs in", func() bool {
		response, _ := logIn()
		token = response.GetToken()
		return token != ""
	})
	ann := fixture.WithToken(learner.Ctx, token)
	// etcd rejects a simple token until it has applied the login, which the learner may do first. A later login at the
	// voter waits for that.
	expect.ResultOf(pb.NewAuthClient(root.Conn).Authenticate(root.Ctx, &pb.AuthenticateRequest{Name: "root", Password: "root!"}))(t)
	expect.ResultOf(root.KV.Put(ann, &pb.PutRequest{Key: []byte("a")}))(t)
	if _, err := learner.KV.Put(ann, &pb.PutRequest{Key: []byte("a")}); !isLearnerRejection(err) {
		t.Errorf("a put at the learner: %v", err)
	}
	if _, err := learner.KV.Range(ann, &pb.RangeRequest{Key: []byte("b"), Serializable: true}); rpctypes.Error(err) != rpctypes.ErrPermissionDenied {
		t.Errorf("a read without permission: %v", err)
	}
	if _, err := learner.Maint.Status(learner.Ctx, &pb.StatusRequest{}); rpctypes.Error(err) != rpctypes.ErrUserEmpty {
		t.Errorf("the status without a user: %v", err)
	}

	// A learner that is cut off sends clients on to their other endpoints, as etcd's does.
	c.Net.Isolate(ours, harness.Link{Hold: true})
	if _, err := logIn(); !isLearnerRejection(err) {
		t.Errorf("a login at a learner that is cut off: %v", err)
	}
	client := expect.ResultOf(clientv3.New(clientv3.Config{Endpoints: []string{ours.Endpoint(), voter.Endpoint()},
		Username: "ann", Password: "ann!", Context: root.Ctx, Logger: zap.NewNop()}))(t)
	defer client.Close()
	for range 4 {
		expect.ResultOf(client.Authenticate(root.Ctx, "ann", "ann!"))(t)
		expect.ResultOf(client.Put(root.Ctx, "a", "v"))(t)
	}
}
