package harness

import (
	"context"
	"strings"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

// rootLogin authenticates every call on a connection as root, when authentication is enabled.
type rootLogin struct {
	password string

	mu    sync.Mutex
	token string
}

func (l *rootLogin) options() []grpc.DialOption {
	return []grpc.DialOption{grpc.WithUnaryInterceptor(l.unary), grpc.WithStreamInterceptor(l.stream)}
}

// context adds root's token to ctx. If fresh is set, it logs in again first.
func (l *rootLogin) context(ctx context.Context, conn *grpc.ClientConn, fresh bool) (context.Context, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.token == "" || fresh {
		p, err := pb.NewAuthClient(conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: "root", Password: l.password})
		if err != nil && strings.Contains(err.Error(), "authentication is not enabled") {
			return ctx, nil
		}
		if err != nil {
			return nil, err
		}
		l.token = p.Token
	}
	return metadata.AppendToOutgoingContext(ctx, "token", l.token), nil
}

func outdated(err error) bool {
	if err == nil {
		return false
	}
	for _, text := range []string{"user name is empty", "invalid auth token", "revision of auth store is old"} {
		if strings.Contains(err.Error(), text) {
			return true
		}
	}
	return false
}

func (l *rootLogin) unary(ctx context.Context, method string, q, p any, conn *grpc.ClientConn,
	invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	if md, _ := metadata.FromOutgoingContext(ctx); len(md["token"]) > 0 || strings.HasSuffix(method, "/Authenticate") {
		return invoke(ctx, method, q, p, conn, options...)
	}
	var err error
	for attempt := range 3 {
		var with context.Context
		if with, err = l.context(ctx, conn, attempt > 0); err != nil {
			return err
		}
		if err = invoke(with, method, q, p, conn, options...); !outdated(err) {
			return err
		}
	}
	return err
}

func (l *rootLogin) stream(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string,
	open grpc.Streamer, options ...grpc.CallOption) (grpc.ClientStream, error) {
	with, err := l.context(ctx, conn, true)
	if err != nil {
		return nil, err
	}
	return open(with, desc, conn, method, options...)
}
