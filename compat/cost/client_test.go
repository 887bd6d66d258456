package cost

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"quorate/compat/harness"
)

// servedMethods reads the server's table of methods, and returns the path for each name.
func servedMethods(t *testing.T) map[string]string {
	source, err := os.ReadFile(filepath.Join(harness.Root(), "../crates/core/proto/src/generated/methods.rs"))
	check(t, err)
	paths := map[string]string{}
	for _, match := range regexp.MustCompile(`"(/\S+)" => Some\(Self::(\w+)\)`).FindAllStringSubmatch(string(source), -1) {
		paths[match[2]] = match[1]
	}
	return paths
}

// client calls methods by name, as one user.
type client struct {
	t     *testing.T
	conn  *grpc.ClientConn
	paths map[string]string
	token string
}

func (c client) context() (context.Context, context.CancelFunc) {
	ctx := c.t.Context()
	if c.token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "token", c.token)
	}
	return context.WithCancel(ctx)
}

func (c client) try(method string, request, response proto.Message) error {
	ctx, cancel := c.context()
	defer cancel()
	if err := c.conn.Invoke(ctx, c.paths[method], request, response); err != nil {
		return fmt.Errorf("%s: %w", method, err)
	}
	return nil
}

// call makes a unary call that must succeed.
func (c client) call(method string, request proto.Message) {
	check(c.t, c.try(method, request, &emptypb.Empty{}))
}

// callEach makes a call for each number in [from, to), in parallel.
func (c client) callEach(method string, from, to int, request func(int) proto.Message) {
	const callers = 64
	var group sync.WaitGroup
	var errs [callers]error
	for caller := range callers {
		group.Go(func() {
			for i := from + caller; i < to && errs[caller] == nil; i += callers {
				errs[caller] = c.try(method, request(i), &emptypb.Empty{})
			}
		})
	}
	group.Wait()
	for _, err := range errs {
		check(c.t, err)
	}
}

func (c client) as(user string) client {
	var response pb.AuthenticateResponse
	c.token = ""
	check(c.t, c.try("Authenticate", login(user), &response))
	c.token = response.Token
	return c
}

type stream struct {
	grpc.ClientStream
	t     *testing.T
	close func()
}

func (c client) open(method string) stream {
	ctx, cancel := c.context()
	opened, err := c.conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, c.paths[method])
	check(c.t, err)
	return stream{opened, c.t, cancel}
}

// start opens a stream with a single request, and waits for the first response.
func (c client) start(method string, request proto.Message) stream {
	s := c.open(method)
	check(c.t, s.SendMsg(request))
	check(c.t, s.CloseSend())
	check(c.t, s.RecvMsg(&emptypb.Empty{}))
	return s
}

func (s stream) readToEnd() {
	defer s.close()
	for {
		err := s.RecvMsg(&emptypb.Empty{})
		if err == io.EOF {
			return
		}
		check(s.t, err)
	}
}

// watch sends a watch request for each number in [from, to). It waits for their responses, and for a number of events.
func (s stream) watch(from, to, events int, request func(int) *pb.WatchRequest) {
	var sender sync.WaitGroup
	sender.Go(func() {
		// The receiver reports a broken stream.
		for i := from; i < to && s.SendMsg(request(i)) == nil; i++ {
		}
	})
	for responses := to - from; responses > 0 || events > 0; {
		var response pb.WatchResponse
		check(s.t, s.RecvMsg(&response))
		if response.CancelReason != "" || response.CompactRevision != 0 {
			s.t.Fatalf("a watcher has failed: %v", &response)
		}
		if events -= len(response.Events); len(response.Events) == 0 {
			responses--
		}
	}
	sender.Wait()
}
