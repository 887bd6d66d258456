package monitoring

import (
	"context"
	"net"
	"os/exec"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"quorate/compat/harness"
	"quorate/compat/internal/expect"
	"quorate/compat/internal/fixture"
)

// A refusingMember says that it leads, but denies the permission to test that. The etcd releases of the harness let any
// user do so.
type refusingMember struct {
	pb.UnimplementedClusterServer
	pb.UnimplementedMaintenanceServer
	url string
}

func (m *refusingMember) MemberList(context.Context, *pb.MemberListRequest) (*pb.MemberListResponse, error) {
	return &pb.MemberListResponse{Members: []*pb.Member{{ID: 1, Name: "m1", ClientURLs: []string{m.url}}}}, nil
}

func (*refusingMember) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	return &pb.StatusResponse{Header: &pb.ResponseHeader{MemberId: 1}, Leader: 1, RaftTerm: 2}, nil
}

func (*refusingMember) Alarm(context.Context, *pb.AlarmRequest) (*pb.AlarmResponse, error) {
	return nil, rpctypes.ErrGRPCPermissionDenied
}

// TestClusterStatusSucceedsOnlyAfterACommit checks the released exit codes.
func TestClusterStatusSucceedsOnlyAfterACommit(t *testing.T) {
	harness.Parallel(t)
	binary, member := fixture.OwnTools(t).Ours, harness.Launch(t, harness.Ours).Endpoint()
	listener := expect.ResultOf(net.Listen("tcp", fixture.LocalAddress(harness.FreePort())))(t)
	server, refusing := grpc.NewServer(), &refusingMember{url: "http://" + listener.Addr().String()}
	pb.RegisterClusterServer(server, refusing)
	pb.RegisterMaintenanceServer(server, refusing)
	go func() { _ = server.Serve(listener) }()
	defer server.Stop()
	for _, c := range []struct {
		endpoint, timeout, part string
		code                    int
	}{
		{member, "1m", "has a quorum", 0},
		{refusing.url, "1m", "permission denied", 1},
		{fixture.StartProxy(t, binary, []string{member}).Address, "1m", "", 1},
		{fixture.LocalAddress(harness.FreePort()), "100ms", "cannot read the member list", 2},
	} {
		cmd := exec.CommandContext(t.Context(), binary, "ctl", "cluster", "status", "--endpoints="+c.endpoint,
			"--dial-timeout="+c.timeout, "--command-timeout="+c.timeout)
		cmd.Env = harness.CleanEnv()
		out, _ := cmd.CombinedOutput()
		if cmd.ProcessState.ExitCode() != c.code || !strings.Contains(string(out), c.part) ||
			strings.Contains(string(out), "has a quorum") != (c.code == 0) {
			t.Errorf("expected %v, got %s:\n%s", c, cmd.ProcessState, out)
		}
	}
}
