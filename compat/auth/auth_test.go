package auth

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	electionpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	lockpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"quorate/compat/harness"
	"quorate/compat/internal/apicase"
	"quorate/compat/internal/fixture"
)

// anonymousMethods lists the methods that need no authentication.
var anonymousMethods = map[string]bool{"AuthStatus": true, "Authenticate": true, "Check": true, "List": true, "Watch/Health": true}

// eachMethod visits every method of every service, with a request that is valid apart from its missing credentials.
func eachMethod(t *testing.T, visit func(name string, method protoreflect.MethodDescriptor, request proto.Message)) {
	t.Helper()
	filled := map[string]proto.Message{
		"Range": &pb.RangeRequest{Key: []byte("a")}, "RangeStream": &pb.RangeRequest{Key: []byte("a")},
		"Put": &pb.PutRequest{Key: []byte("a")}, "DeleteRange": &pb.DeleteRangeRequest{Key: []byte("a")},
		"MemberAdd": &pb.MemberAddRequest{PeerURLs: []string{"http://127.0.0.1:1"}},
		"Proclaim":  &electionpb.ProclaimRequest{Leader: &electionpb.LeaderKey{Name: []byte("a"), Key: []byte("a/1"), Lease: 1}},
		"Resign":    &electionpb.ResignRequest{Leader: &electionpb.LeaderKey{Name: []byte("a"), Key: []byte("a/1"), Lease: 1}},
		"Unlock":    &lockpb.UnlockRequest{Key: []byte("a/1")},
		"Watch": &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{
			CreateRequest: &pb.WatchCreateRequest{Key: []byte("a")}}},
	}
	count := 0
	for _, file := range []protoreflect.FileDescriptor{
		pb.File_rpc_proto, lockpb.File_v3lock_proto, electionpb.File_v3election_proto, healthpb.File_grpc_health_v1_health_proto,
	} {
		for i := range file.Services().Len() {
			service := file.Services().Get(i)
			for j := range service.Methods().Len() {
				method := service.Methods().Get(j)
				name := string(method.Name())
				request, ok := filled[name]
				if service.Name() == "Health" {
					name, ok = strings.Replace(name, "Watch", "Watch/Health", 1), false
				}
				if !ok {
					request = dynamicpb.NewMessage(method.Input())
				}
				visit(name, method, request)
				count++
			}
		}
	}
	if count < 50 {
		t.Errorf("only %d methods", count)
	}
}

// TestAnonymousCallsAreRejected calls every method of every service anonymously. Each method must reject the call,
// unless it needs no authentication, and each must write an audit line. A new method that lacks either fails this test.
func TestAnonymousCallsAreRejected(t *testing.T) {
	harness.Parallel(t)
	audit := filepath.Join(t.TempDir(), "audit.log")
	m := harness.Launch(t, harness.Ours, append([]string{"--audit-log-path=" + audit}, fixture.CheapBcrypt...)...)
	c := apicase.NewCaller(t, m)
	c.Guarded()
	eachMethod(t, func(name string, method protoreflect.MethodDescriptor, request proto.Message) {
		said := c.Ask(method, request)
		refused := strings.Contains(said, "user name is empty")
		if refused == anonymousMethods[name] {
			t.Errorf("%s: %s", method.FullName(), said)
		}
		path := string(method.Parent().FullName()) + "/" + string(method.Name())
		want := map[bool]string{true: "user name is empty", false: `"code":`}[refused]
		auditLine(t, audit, path, want)
	})
}

// auditLine waits for an audit line about a method that contains the wanted text.
func auditLine(t *testing.T, file, path, want string) {
	t.Helper()
	for deadline := time.Now().Add(20 * time.Second); time.Now().Before(deadline); time.Sleep(5 * time.Millisecond) {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(string(text)) {
			if strings.Contains(line, `"method":"`+path+`"`) && strings.Contains(line, want) {
				return
			}
		}
	}
	t.Errorf("the audit log has no line for %s that contains %s", path, want)
}
